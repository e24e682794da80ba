//! `CertificateService`: renewal, CA rotation and adoption.

use http::uri::PathAndQuery;
use proto::raftsman_v1::{
    AdoptRequest, AdoptResponse, AllowReadmissionRequest, AllowReadmissionResponse, CertificateCheckRequest,
    CertificateCheckResponse, CertificateConfigureRequest, CertificateConfigureResponse, CertificateListRequest,
    CertificateListResponse, CertificateRenewRequest, CertificateRenewResponse, RotateCaRequest, RotateCaResponse,
};

use crate::client::Client;
use crate::error::Error;

// All methods but RotateCa are idempotent, so they are tried on every server.
impl Client {
    /// `certificate` is the caller's own, in PEM, or empty.
    pub async fn check_certificate(&self, certificate: &str) -> Result<CertificateCheckResponse, Error> {
        let request = CertificateCheckRequest { certificate: certificate.to_owned() };
        self.read(PathAndQuery::from_static("/raftsman.v1.CertificateService/Check"), request).await
    }

    pub async fn renew_certificate(&self, request: CertificateRenewRequest) -> Result<CertificateRenewResponse, Error> {
        self.read(PathAndQuery::from_static("/raftsman.v1.CertificateService/Renew"), request).await
    }

    pub async fn readmit(&self, request: CertificateRenewRequest) -> Result<CertificateRenewResponse, Error> {
        self.read(PathAndQuery::from_static("/raftsman.v1.CertificateService/Readmit"), request).await
    }

    pub async fn list_certificates(&self) -> Result<CertificateListResponse, Error> {
        self.read(PathAndQuery::from_static("/raftsman.v1.CertificateService/List"), CertificateListRequest {}).await
    }

    pub async fn configure_certificates(
        &self,
        request: CertificateConfigureRequest,
    ) -> Result<CertificateConfigureResponse, Error> {
        self.read(PathAndQuery::from_static("/raftsman.v1.CertificateService/Configure"), request).await
    }

    pub async fn allow_readmission(&self, request: AllowReadmissionRequest) -> Result<AllowReadmissionResponse, Error> {
        self.read(PathAndQuery::from_static("/raftsman.v1.CertificateService/AllowReadmission"), request).await
    }

    pub async fn rotate_ca(&self, request: RotateCaRequest) -> Result<RotateCaResponse, Error> {
        self.call(PathAndQuery::from_static("/raftsman.v1.CertificateService/RotateCa"), request).await
    }

    pub async fn adopt(&self, request: AdoptRequest) -> Result<AdoptResponse, Error> {
        self.read(PathAndQuery::from_static("/raftsman.v1.CertificateService/Adopt"), request).await
    }
}
