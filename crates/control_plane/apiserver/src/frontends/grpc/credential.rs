//! `CredentialService`. The rules are in `credentials/`.

use proto::raftsman_v1 as pb;
use proto::raftsman_v1::credential_service_server::CredentialService;
use tonic::{Request, Response, Status};

use crate::frontends::grpc_status::grpc;
use crate::services::credentials::Credentials;

pub(super) struct Service(pub Credentials);

#[tonic::async_trait]
impl CredentialService for Service {
    async fn list(
        &self,
        request: Request<pb::ListCredentialsRequest>,
    ) -> Result<Response<pb::ListCredentialsResponse>, Status> {
        let credentials = self.0.list(request.get_ref()).await.map_err(grpc)?;
        Ok(Response::new(pb::ListCredentialsResponse { credentials }))
    }

    async fn revoke(
        &self,
        request: Request<pb::RevokeCredentialsRequest>,
    ) -> Result<Response<pb::RevokeCredentialsResponse>, Status> {
        let credentials = self.0.revoke(request.get_ref()).await.map_err(grpc)?;
        Ok(Response::new(pb::RevokeCredentialsResponse { credentials }))
    }

    async fn get_provider(&self, _: Request<pb::GetProviderRequest>) -> Result<Response<pb::IdentityProvider>, Status> {
        let provider = self.0.authenticator.require_provider().map_err(grpc)?;
        let (client, device) = (provider.config.published(), provider.config.device.clone().unwrap_or_default());
        Ok(Response::new(pb::IdentityProvider {
            issuer: client.issuer,
            client_id: client.client_id,
            client_secret: client.client_secret.unwrap_or_default(),
            ca: client.ca,
            extra_scopes: client.extra_scopes,
            omit_default_scopes: client.omit_default_scopes,
            auth_params: client.auth_params.into_iter().collect(),
            groups_claim: client.groups_claim,
            device_client_id: device.client_id,
            device_client_secret: device.client_secret.unwrap_or_default(),
        }))
    }
}
