//! The cluster's health findings, for callers who may run `raftsman status`.

use api::findings::Kind;
use apiserver_core::auth::{Attributes, Deed, OWN_GROUP};

use super::call::Call;
use super::contract::responses;

responses!(
    pub(super) struct Finding {
        kind: String,
        error: bool,
        message: String,
    }
);

pub(super) fn visible(call: &Call) -> Option<Vec<Finding>> {
    let may = |verb, resource| {
        let request = Attributes::Resource(Deed::cluster_wide(verb, OWN_GROUP, resource));
        call.registry().authorizer.authorize(&call.ctx.identity, &request).is_ok()
    };
    if !may("get", "clusterstatus") {
        return None;
    }
    let sees_certificates = may("list", "certificates");
    let mut visible = Vec::new();
    for finding in call.sources.findings.latest()?.iter() {
        if sees_certificates || !matches!(finding.kind, Kind::CertificateExpired | Kind::CertificateExpiring) {
            let kind = finding.kind.name().to_owned();
            visible.push(Finding { kind, error: finding.is_error(), message: finding.message.clone() });
        }
    }
    Some(visible)
}
