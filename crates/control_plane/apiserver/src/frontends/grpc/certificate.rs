//! `CertificateService`. The rules are in `certificates/`.

use proto::raftsman_v1::certificate_service_server::CertificateService;
use proto::raftsman_v1::{
    AdoptRequest, AdoptResponse, AllowReadmissionRequest, AllowReadmissionResponse, CertificateCheckRequest,
    CertificateCheckResponse, CertificateConfigureRequest, CertificateConfigureResponse, CertificateListRequest,
    CertificateListResponse, CertificateRenewRequest, CertificateRenewResponse, RotateCaRequest, RotateCaResponse,
};
use tonic::{Request, Response, Status};

use super::context;
use crate::frontends::grpc_status::grpc;
use crate::services::certificates::{Manager, adoption, list, readmission, renewal, rotation, settings};

pub(super) struct Service(pub Manager);

#[tonic::async_trait]
impl CertificateService for Service {
    async fn check(
        &self,
        request: Request<CertificateCheckRequest>,
    ) -> Result<Response<CertificateCheckResponse>, Status> {
        let ctx = context(request.extensions());
        renewal::check(&self.0, &ctx, &request.get_ref().certificate).await.map(Response::new).map_err(grpc)
    }

    async fn renew(
        &self,
        request: Request<CertificateRenewRequest>,
    ) -> Result<Response<CertificateRenewResponse>, Status> {
        renewal::renew(&self.0, &context(request.extensions()), request.get_ref()).map(Response::new).map_err(grpc)
    }

    async fn readmit(
        &self,
        request: Request<CertificateRenewRequest>,
    ) -> Result<Response<CertificateRenewResponse>, Status> {
        readmission::readmit(&self.0, request.get_ref()).await.map(Response::new).map_err(grpc)
    }

    async fn list(&self, _: Request<CertificateListRequest>) -> Result<Response<CertificateListResponse>, Status> {
        Ok(Response::new(list::list(&self.0)))
    }

    async fn configure(
        &self,
        request: Request<CertificateConfigureRequest>,
    ) -> Result<Response<CertificateConfigureResponse>, Status> {
        settings::configure(&self.0, request.get_ref()).await.map_err(grpc)?;
        Ok(Response::new(CertificateConfigureResponse {}))
    }

    async fn allow_readmission(
        &self,
        request: Request<AllowReadmissionRequest>,
    ) -> Result<Response<AllowReadmissionResponse>, Status> {
        let until = readmission::allow(&self.0, request.into_inner()).await.map_err(grpc)?;
        Ok(Response::new(AllowReadmissionResponse { until }))
    }

    async fn rotate_ca(&self, request: Request<RotateCaRequest>) -> Result<Response<RotateCaResponse>, Status> {
        rotation::start(&self.0, request.into_inner()).await.map(Response::new).map_err(grpc)
    }

    async fn adopt(&self, request: Request<AdoptRequest>) -> Result<Response<AdoptResponse>, Status> {
        let started = adoption::start(&self.0, request.into_inner()).await.map_err(grpc)?;
        Ok(Response::new(AdoptResponse { started }))
    }
}
