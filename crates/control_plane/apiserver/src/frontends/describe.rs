//! Describes a request of either frontend for fairness and the audit log.

use apiserver_core::auth::request_info::{RequestInfo, is_rpc};
use apiserver_core::auth::{Attributes, Deed, OWN_GROUP};
use http::{Method, Uri};

pub(crate) fn describe(method: &Method, uri: &Uri) -> RequestInfo {
    if !is_rpc(uri) {
        return crate::frontends::rest::describe(method, uri);
    }
    // These are not authorized as what they do: they bring their own proof, or are authorized object by object.
    let own = |verb, resource| Attributes::Resource(Deed::cluster_wide(verb, OWN_GROUP, resource));
    let chunks =
        |verb| Attributes::Resource(Deed { subresource: "chunks", ..Deed::cluster_wide(verb, OWN_GROUP, "files") });
    RequestInfo::from(&match uri.path().trim_start_matches("/raftsman.v1.") {
        "JoinService/JoinNode" => own("create", "nodejoins"),
        "JoinService/JoinServer" => own("create", "serverjoins"),
        "CertificateService/Renew" => own("create", "certificaterenewals"),
        "CertificateService/Readmit" => own("create", "readmissions"),
        "ManifestService/Apply" => own("create", "manifests"),
        "FileService/Put" => chunks("create"),
        "FileService/Read" => chunks("get"),
        _ => crate::frontends::grpc::methods::asked(uri.path()),
    })
}
