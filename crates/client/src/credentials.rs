//! `CredentialService`, and who the caller is.

use http::uri::PathAndQuery;
use proto::authentication_v1::{SelfSubjectReview, UserInfo};
use proto::raftsman_v1 as pb;

use crate::client::Client;
use crate::error::Error;

impl Client {
    /// The valid credentials of every type.
    pub async fn list_credentials(&self, request: pb::ListCredentialsRequest) -> Result<Vec<pb::Credential>, Error> {
        let path = PathAndQuery::from_static("/raftsman.v1.CredentialService/List");
        self.read(path, request).await.map(|response: pb::ListCredentialsResponse| response.credentials)
    }

    /// Returns what was revoked.
    pub async fn revoke_credentials(
        &self,
        request: pb::RevokeCredentialsRequest,
    ) -> Result<Vec<pb::Credential>, Error> {
        let path = PathAndQuery::from_static("/raftsman.v1.CredentialService/Revoke");
        self.call(path, request).await.map(|response: pb::RevokeCredentialsResponse| response.credentials)
    }

    /// Where users sign in. It needs no credential.
    pub async fn identity_provider(&self) -> Result<pb::IdentityProvider, Error> {
        self.read(PathAndQuery::from_static("/raftsman.v1.CredentialService/GetProvider"), pb::GetProviderRequest {})
            .await
    }

    /// The user that the server takes the caller for.
    pub async fn whoami(&self) -> Result<UserInfo, Error> {
        let path = PathAndQuery::from_static("/raftsman.v1.ReviewService/SelfSubjectReview");
        let review: SelfSubjectReview = self.read(path, SelfSubjectReview::default()).await?;
        Ok(review.status.and_then(|status| status.user_info).unwrap_or_default())
    }
}
