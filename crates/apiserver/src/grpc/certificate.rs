//! `CertificateService`. The rules are in `certificates/`.

use std::sync::Arc;

use proto::raftsman_v1 as pb;
use tonic::{Request, Response, Status};

use crate::registry::Registry;

#[allow(dead_code)] // SKELETON
pub(super) struct Service(pub Arc<Registry>);

#[tonic::async_trait]
impl pb::certificate_service_server::CertificateService for Service {
    async fn check(
        &self,
        _request: Request<pb::CertificateCheckRequest>,
    ) -> Result<Response<pb::CertificateCheckResponse>, Status> {
        Err(Status::unimplemented("")) // SKELETON
    }

    async fn renew(
        &self,
        _request: Request<pb::CertificateRenewRequest>,
    ) -> Result<Response<pb::CertificateRenewResponse>, Status> {
        Err(Status::unimplemented("")) // SKELETON
    }

    async fn readmit(
        &self,
        _request: Request<pb::CertificateRenewRequest>,
    ) -> Result<Response<pb::CertificateRenewResponse>, Status> {
        Err(Status::unimplemented("")) // SKELETON
    }

    async fn list(
        &self,
        _request: Request<pb::CertificateListRequest>,
    ) -> Result<Response<pb::CertificateListResponse>, Status> {
        Err(Status::unimplemented("")) // SKELETON
    }

    async fn configure(
        &self,
        _request: Request<pb::CertificateConfigureRequest>,
    ) -> Result<Response<pb::CertificateConfigureResponse>, Status> {
        Err(Status::unimplemented("")) // SKELETON
    }

    async fn allow_readmission(
        &self,
        _request: Request<pb::AllowReadmissionRequest>,
    ) -> Result<Response<pb::AllowReadmissionResponse>, Status> {
        Err(Status::unimplemented("")) // SKELETON
    }

    async fn rotate_ca(
        &self,
        _request: Request<pb::RotateCaRequest>,
    ) -> Result<Response<pb::RotateCaResponse>, Status> {
        Err(Status::unimplemented("")) // SKELETON
    }

    async fn adopt(&self, _request: Request<pb::AdoptRequest>) -> Result<Response<pb::AdoptResponse>, Status> {
        Err(Status::unimplemented("")) // SKELETON
    }
}
