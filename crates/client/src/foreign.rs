//! Recognizes a server that speaks HTTP but not Raftsman's gRPC API, such as Kubernetes.

use crate::error::{Error, PLAIN_HTTP};

/// The error for a plain HTTP rejection of a gRPC request, if `status` is one.
///
/// This goes by tonic's text, which is the only place where it reports the HTTP status.
pub(crate) fn recognize(server: &str, status: &tonic::Status) -> Option<Error> {
    let message = status.message();
    let http_status = match message.strip_prefix("protocol error: ") {
        Some(rest) => rest.split_once("while receiving response with status: ")?.1,
        None => message.strip_prefix("grpc-status header missing, mapped from HTTP status code ")?,
    };
    // A 429 or a 5xx can come from a load balancer in front of Raftsman.
    let code = http_status.get(..3).filter(|code| ["200", "401", "403", "404", "405", "406", "415"].contains(code))?;
    Some(Error::Config(format!(
        "{server} is not a Raftsman API server: it returned HTTP {code} {PLAIN_HTTP}; if it runs release 0.1, \
         upgrade it for this command; if it is a Kubernetes cluster, select another cluster with --kubeconfig or --context"
    )))
}
