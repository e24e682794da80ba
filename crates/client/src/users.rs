//! Users' tokens and blocks, and the tenancy report.

use http::uri::PathAndQuery;
use proto::raftsman_v1 as pb;

use crate::client::Client;
use crate::error::Error;

impl Client {
    /// Creates a bearer token that works on every server.
    pub async fn create_user_token(
        &self,
        request: pb::CreateUserTokenRequest,
    ) -> Result<pb::CreateUserTokenResponse, Error> {
        self.call(PathAndQuery::from_static("/raftsman.v1.UserService/CreateToken"), request).await
    }

    /// The tokens that have not been revoked.
    pub async fn user_tokens(&self, request: pb::ListUserTokensRequest) -> Result<Vec<pb::UserToken>, Error> {
        let path = PathAndQuery::from_static("/raftsman.v1.UserService/ListTokens");
        let response: pb::ListUserTokensResponse = self.read(path, request).await?;
        Ok(response.tokens)
    }

    /// Revokes a user's tokens, or only the one with `id` if that is not empty. Returns those that were revoked.
    pub async fn revoke_user_tokens(&self, user: &str, id: &str) -> Result<Vec<pb::UserToken>, Error> {
        let path = PathAndQuery::from_static("/raftsman.v1.UserService/RevokeTokens");
        let request = pb::RevokeUserTokensRequest { user: user.to_owned(), id: id.to_owned() };
        let response: pb::RevokeUserTokensResponse = self.call(path, request).await?;
        Ok(response.tokens)
    }

    /// Blocks a user. Returns warnings about what the block does not end.
    pub async fn block_user(&self, request: pb::BlockUserRequest) -> Result<Vec<String>, Error> {
        let path = PathAndQuery::from_static("/raftsman.v1.UserService/Block");
        self.call(path, request).await.map(|response: pb::BlockUserResponse| response.warnings)
    }

    /// Lifts a block. Returns the IDs of the listed credentials that work again.
    pub async fn unblock_user(&self, user: &str) -> Result<Vec<String>, Error> {
        let path = PathAndQuery::from_static("/raftsman.v1.UserService/Unblock");
        let response: pb::UnblockUserResponse = self.call(path, pb::UnblockUserRequest { user: user.into() }).await?;
        Ok(response.credential_ids)
    }

    /// The blocked users.
    pub async fn user_blocks(&self) -> Result<Vec<pb::UserBlock>, Error> {
        let path = PathAndQuery::from_static("/raftsman.v1.UserService/ListBlocks");
        self.read(path, pb::ListUserBlocksRequest {}).await.map(|response: pb::ListUserBlocksResponse| response.blocks)
    }

    /// Where tenants are not separated: in `namespace`, or in the whole cluster if it is empty.
    pub async fn tenancy_warnings(&self, namespace: &str) -> Result<Vec<String>, Error> {
        let path = PathAndQuery::from_static("/raftsman.v1.UserService/Tenancy");
        let response: pb::TenancyResponse = self.read(path, pb::TenancyRequest { namespace: namespace.into() }).await?;
        Ok(response.warnings)
    }
}
