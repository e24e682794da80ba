//! What a call can end in: the API's answer, or no answer.

use std::sync::Arc;

use connection_error::{Cause, InvalidClientCertificate};
use prost::Message;
use proto::meta_v1::Status;
use tonic::Code;
use tonic::metadata::MetadataValue;

use crate::certificate::ClientCertificate;

/// The metadata in which a transport error carries the failures of the other servers that its call tried.
const ALSO_TRIED: &str = "raftsman-also-tried-bin";

/// Why a call failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The API server refused; `status` is Kubernetes' Status object, as REST clients get it.
    #[error("{}", .status.message)]
    Api { status: Box<Status> },
    /// No answer, or none of this API: whether a write happened is unknown.
    #[error("{server}: {status}", server = .server, status = describe(.status))]
    Transport { server: String, status: Box<tonic::Status> },
    /// The configuration can't lead to a connection.
    #[error("{0}")]
    Config(String),
    /// The request breaks a limit and was not sent.
    #[error("{0}")]
    Limit(String),
}

impl Error {
    /// Kubernetes' machine-readable reason (`NotFound`, `Conflict`, `AlreadyExists`, `Expired` ...); empty without an answer.
    pub fn reason(&self) -> &str {
        match self {
            Error::Api { status } => &status.reason,
            _ => "",
        }
    }

    /// Whether the server's Status has a cause with this reason.
    pub fn has_cause(&self, reason: &str) -> bool {
        matches!(self, Error::Api { status } if api::status::has_cause(status, reason))
    }

    /// What is wrong with the certificate of either side, if that is why the connection failed.
    pub fn certificate_defect(&self) -> Option<connection_error::Defect> {
        match self {
            Error::Transport { status, .. } => Cause::of(&**status).defect(),
            _ => None,
        }
    }

    pub fn is_not_found(&self) -> bool {
        self.reason() == "NotFound"
    }

    pub fn is_already_exists(&self) -> bool {
        self.reason() == "AlreadyExists"
    }

    pub fn is_conflict(&self) -> bool {
        self.reason() == "Conflict"
    }

    /// The revision that was asked for is compacted away, or the watch fell behind: list again.
    pub fn is_expired(&self) -> bool {
        matches!(self.reason(), "Expired" | "Gone")
    }

    pub fn is_unauthorized(&self) -> bool {
        matches!(self.reason(), "Unauthorized" | "Forbidden")
    }

    /// No server could be reached, or it went away during the call.
    pub fn is_unreachable(&self) -> bool {
        matches!(self, Error::Transport { .. })
    }

    /// Another server may be able to answer: this one could not be reached, or can't reach the store.
    pub fn is_servers_fault(&self) -> bool {
        match self {
            Error::Transport { status, .. } => {
                matches!(status.code(), Code::Unavailable | Code::Unknown | Code::DeadlineExceeded | Code::Cancelled)
            }
            Error::Api { status } => crate::commit::is_stores_fault(status),
            Error::Config(_) | Error::Limit(_) => false,
        }
    }

    /// The server has no quorum, and has not processed the request.
    pub fn is_no_quorum(&self) -> bool {
        matches!(self, Error::Api { status } if api::status::is_no_quorum(status))
    }

    /// The server could not get a response from the store. Like Kubernetes, it passes on only etcd's text.
    pub fn is_store_unavailable(&self) -> bool {
        matches!(self, Error::Api { status } if self.is_servers_fault() && status.message.contains(proto::etcd::PREFIX))
    }

    /// The request has had no effect, so another server may get it even if it is a write.
    pub(crate) fn is_unprocessed(&self) -> bool {
        self.is_unsent() || self.is_no_quorum()
    }

    /// No connection could be made, so nothing was sent.
    pub(crate) fn is_unsent(&self) -> bool {
        matches!(self, Error::Transport { status, .. } if connection_error::find::<tonic::ConnectError>(&**status).is_some())
    }

    /// No connection could be made, and not because of a certificate: the server is down or out of reach.
    pub fn is_absence(&self) -> bool {
        self.is_unsent() && matches!(self, Error::Transport { status, .. } if Cause::of(&**status).defect().is_none())
    }

    /// The error of a call whose last attempt failed with this one. A transport error names every server that was tried.
    pub(crate) fn after(self, mut attempts: Vec<Error>) -> Error {
        // That the last server is down says less than why an earlier one did not serve.
        let earlier = attempts.iter().position(|error| !error.is_absence()).unwrap_or(0);
        let leading = if self.is_absence() { earlier } else { attempts.len() };
        attempts.push(self);
        // A server that is cut off must not hide the error of one that has a quorum.
        let served = attempts.iter().position(|error| matches!(error, Error::Api { .. }) && !error.is_no_quorum());
        let mut error = attempts.remove(served.filter(|_| attempts[leading].is_no_quorum()).unwrap_or(leading));
        if let Error::Transport { status, .. } = &mut error {
            for other in attempts {
                status.metadata_mut().append_bin(ALSO_TRIED, MetadataValue::from_bytes(other.to_string().as_bytes()));
            }
        }
        error
    }

    /// Adds what is wrong with the client certificate, if anything, to the error of a connection that broke.
    pub(crate) fn explained_by(self, certificate: &ClientCertificate) -> Error {
        let problem = self.is_broken().then(|| certificate.problem()).flatten();
        self.with_cause(problem.map(InvalidClientCertificate))
    }

    /// A connection was made, but the call got no response.
    pub(crate) fn is_broken(&self) -> bool {
        self.is_unreachable() && !self.is_unsent()
    }

    /// Makes `cause` the source of a transport error that does not name it yet, and appends it to the text.
    pub(crate) fn with_cause(mut self, cause: Option<impl std::error::Error + Send + Sync + 'static>) -> Error {
        if let Error::Transport { status, .. } = &mut self
            && let Some(cause) = cause.filter(|cause| !describe(status).contains(&cause.to_string()))
        {
            let mut explained = tonic::Status::new(status.code(), format!("{}; {cause}", describe(status)));
            // The client's own check is more precise than the server's alert.
            match connection_error::find::<InvalidClientCertificate>(&**status) {
                Some(own) => explained.set_source(Arc::new(own.clone())),
                None => explained.set_source(Arc::new(cause)),
            };
            **status = explained;
        }
        self
    }

    pub(crate) fn timeout(server: &str) -> Error {
        let status = Box::new(tonic::Status::deadline_exceeded("request timed out"));
        Error::Transport { server: server.to_owned(), status }
    }

    pub(crate) fn from_grpc(server: &str, status: tonic::Status) -> Error {
        if let Some(status) = decode_details(status.details()) {
            return Error::Api { status: Box::new(status) };
        }
        if let Some(reason) = answered(status.code()) {
            let message = match status.code() {
                Code::Unimplemented => {
                    format!("{server} does not have this RPC; upgrade it to the release of this client")
                }
                _ => status.message().to_owned(),
            };
            let status = Status { reason: reason.into(), message, ..Default::default() };
            return Error::Api { status: Box::new(status) };
        }
        Error::Transport { server: server.to_owned(), status: Box::new(status) }
    }
}

/// The reason for a gRPC code that only a server gives. `None`: the code may also mean that no server answered.
fn answered(code: Code) -> Option<&'static str> {
    match code {
        Code::InvalidArgument => Some("BadRequest"),
        Code::NotFound => Some("NotFound"),
        Code::AlreadyExists => Some("AlreadyExists"),
        Code::PermissionDenied => Some("Forbidden"),
        Code::Unauthenticated => Some("Unauthorized"),
        Code::Aborted | Code::FailedPrecondition => Some("Conflict"),
        Code::OutOfRange => Some("Expired"),
        Code::Unimplemented => Some("MethodNotAllowed"),
        _ => None,
    }
}

fn describe(status: &tonic::Status) -> String {
    // tonic hides the reason of a failed connection ("transport error") in the chain of sources.
    let mut text = status.message().to_owned();
    for next in connection_error::chain(status).skip(1).map(ToString::to_string) {
        if !text.contains(&next) {
            text = format!("{text}: {next}");
        }
    }
    if text.is_empty() {
        text = status.code().to_string();
    }
    if Cause::of(status) == Cause::ServerCertificate(connection_error::Defect::BadSignature) {
        text += " (the server belongs to another cluster, as after a new `server --init`)";
    }
    let others = status.metadata().get_all_bin(ALSO_TRIED).into_iter().filter_map(|other| other.to_bytes().ok());
    others.fold(text, |text, other| format!("{text}; {}", String::from_utf8_lossy(&other)))
}

/// google.rpc.Status, the envelope of gRPC's error details.
#[derive(Clone, PartialEq, prost::Message)]
struct RpcStatus {
    #[prost(message, repeated, tag = "3")]
    details: Vec<Any>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Any {
    #[prost(string, tag = "1")]
    type_url: String,
    #[prost(bytes = "bytes", tag = "2")]
    value: bytes::Bytes,
}

pub(crate) fn decode_details(details: &[u8]) -> Option<Status> {
    let envelope = RpcStatus::decode(details).ok()?;
    let detail = envelope.details.into_iter().find(|detail| detail.type_url.ends_with(".meta.v1.Status"))?;
    Status::decode(detail.value).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_details(code: Code, status: &Status) -> tonic::Status {
        let detail = Any {
            type_url: "type.googleapis.com/k8s.io.apimachinery.pkg.apis.meta.v1.Status".into(),
            value: status.encode_to_vec().into(),
        };
        tonic::Status::with_details(code, &status.message, RpcStatus { details: vec![detail] }.encode_to_vec().into())
    }

    #[test]
    fn an_expired_token_is_known_by_its_cause() {
        let is_expired = |error: api::status::StatusError| {
            crate::reload::is_expired(&with_details(Code::Unauthenticated, error.status()))
        };
        assert!(is_expired(api::status::unauthorized().caused_by(api::status::TOKEN_EXPIRED)));
        assert!(!is_expired(api::status::failure(401, "Unauthorized", "the ID token has expired")));
        assert!(!is_expired(api::status::unauthorized()));
    }

    #[test]
    fn finds_the_status_object_among_the_details() {
        let status = Status { reason: "Conflict".into(), message: "stale".into(), ..Default::default() };
        let error = Error::from_grpc("x", with_details(Code::Aborted, &status));
        assert!(error.is_conflict());
        assert_eq!(error.to_string(), "stale");
    }

    #[test]
    fn a_refusal_without_details_is_an_answer() {
        let error = Error::from_grpc("x", tonic::Status::failed_precondition("not yours"));
        assert!(error.is_conflict() && !error.is_unreachable());
        assert_eq!(error.to_string(), "not yours");
    }

    #[test]
    fn a_missing_rpc_asks_for_an_upgrade() {
        let error = Error::from_grpc("https://a:1", tonic::Status::unimplemented(""));
        assert_eq!(error.to_string(), "https://a:1 does not have this RPC; upgrade it to the release of this client");
    }

    #[test]
    fn a_server_without_a_quorum_hides_no_other_error() {
        let api = |error: api::status::StatusError| Error::Api { status: error.status().clone().into() };
        let (cut_off, busy) = (|| api(api::status::no_quorum()), api(api::status::service_unavailable("busy")));
        let broken = || Error::from_grpc("x", tonic::Status::unavailable("reset"));
        assert_eq!(cut_off().after(vec![broken(), busy]).to_string(), "busy");
        assert!(cut_off().after(vec![broken(), cut_off()]).is_no_quorum());
    }

    #[test]
    fn a_certificate_error_leads_whatever_the_servers_are_called() {
        let unsent = |server: &str, error: std::io::Error| {
            Error::from_grpc(server, tonic::Status::from_error(tonic::ConnectError(error.into()).into()))
        };
        let down = || unsent("https://certificates:1", std::io::ErrorKind::ConnectionRefused.into());
        let untrusted = std::io::Error::other(rustls::Error::from(rustls::CertificateError::UnknownIssuer));
        let error = down().after(vec![down(), unsent("https://b:1", untrusted)]);
        assert!(matches!(&error, Error::Transport { server, .. } if server == "https://b:1"), "{error}");
    }

    #[test]
    fn the_clients_own_check_of_its_certificate_outranks_the_alert() {
        let broken = || Error::from_grpc("x", tonic::Status::unknown("broken pipe"));
        let alert = || Some(rustls::Error::AlertReceived(rustls::AlertDescription::CertificateExpired));
        let early = broken().with_cause(Some(InvalidClientCertificate(rustls::CertificateError::NotValidYet)));
        let errors = [broken(), early].map(|error| error.with_cause(alert()));
        assert_eq!(
            errors[1].to_string(),
            "x: broken pipe; invalid client certificate: NotValidYet; received fatal alert: CertificateExpired"
        );
        let causes = errors.map(|error| match error {
            Error::Transport { status, .. } => Cause::of(&*status),
            _ => Cause::Other,
        });
        let expected = [
            Cause::Rejected(connection_error::Defect::Expired),
            Cause::ClientCertificate(connection_error::Defect::NotYetValid),
        ];
        assert_eq!(causes, expected);
    }

    #[test]
    fn without_details_it_is_a_transport_error() {
        let error = Error::from_grpc("https://a:1", tonic::Status::unavailable("connection refused"));
        assert!(error.is_unreachable());
        assert_eq!(error.to_string(), "https://a:1: connection refused");
    }
}
