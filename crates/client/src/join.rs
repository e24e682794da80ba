//! Join tokens and the store's members.

use http::uri::PathAndQuery;
use proto::raftsman_v1::{
    CreateJoinTokenRequest, CreateJoinTokenResponse, JoinToken, ListJoinTokensRequest, ListJoinTokensResponse,
    ListMembersRequest, ListMembersResponse, RemoveMemberRequest, RemoveMemberResponse, RevokeJoinTokenRequest,
    RevokeJoinTokenResponse, StoreMember,
};

use crate::client::Client;
use crate::error::Error;

impl Client {
    pub async fn create_join_token(&self, request: CreateJoinTokenRequest) -> Result<CreateJoinTokenResponse, Error> {
        self.call(PathAndQuery::from_static("/raftsman.v1.JoinTokenService/Create"), request).await
    }

    pub async fn list_join_tokens(&self) -> Result<Vec<JoinToken>, Error> {
        let path = PathAndQuery::from_static("/raftsman.v1.JoinTokenService/List");
        let response: ListJoinTokensResponse = self.read(path, ListJoinTokensRequest {}).await?;
        Ok(response.tokens)
    }

    pub async fn revoke_join_token(&self, id: &str) -> Result<(), Error> {
        let path = PathAndQuery::from_static("/raftsman.v1.JoinTokenService/Revoke");
        let _: RevokeJoinTokenResponse = self.call(path, RevokeJoinTokenRequest { id: id.to_owned() }).await?;
        Ok(())
    }

    pub async fn list_members(&self) -> Result<Vec<StoreMember>, Error> {
        let path = PathAndQuery::from_static("/raftsman.v1.MemberService/List");
        let response: ListMembersResponse = self.read(path, ListMembersRequest {}).await?;
        Ok(response.members)
    }

    /// Removes the member with this name or hexadecimal ID, and returns it.
    pub async fn remove_member(&self, member: &str) -> Result<StoreMember, Error> {
        self.remove_member_with(RemoveMemberRequest { member: member.to_owned(), force: false }).await
    }

    /// Like [`Client::remove_member`], with options.
    pub async fn remove_member_with(&self, request: RemoveMemberRequest) -> Result<StoreMember, Error> {
        let path = PathAndQuery::from_static("/raftsman.v1.MemberService/Remove");
        let response: RemoveMemberResponse = self.write(path, request).await?;
        Ok(response.member.unwrap_or_default())
    }
}
