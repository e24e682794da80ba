//! ServiceAccounts.

use proto::core_v1::{ObjectReference, ServiceAccount, ServiceAccountList};
use serde_json::{Value, json};

use crate::columns::{AGE, NAME, age, column, name};
use crate::kind::{DeleteResponse, Kind, KindInfo, Objects, Right, Subresource};
use crate::meta::Object;
use crate::time::Instant;

impl Kind for ServiceAccount {
    const INFO: &'static KindInfo = &KindInfo {
        kind: "ServiceAccount",
        resource: "serviceaccounts",
        short_names: &["sa"],
        subresources: &[Subresource {
            name: "token",
            group_version: Some(("authentication.k8s.io", "v1")),
            kind: "TokenRequest",
            verbs: &["create"],
        }],
        columns: &[NAME, column("Secrets", "string", "Number of Secrets that the ServiceAccount references."), AGE],
        agents: &[Right { subresource: "token", verbs: &["create"], objects: Objects::OfNode }],
        delete_response: DeleteResponse::Stored,
        ..KindInfo::CORE
    };
    type List = ServiceAccountList;

    /// Secrets are named by their names alone.
    fn set_defaults(&mut self) {
        for secret in &mut self.secrets {
            *secret = ObjectReference { name: std::mem::take(&mut secret.name), ..Default::default() };
        }
    }

    fn cells(&self, now: Instant) -> Vec<Value> {
        vec![name(self.meta()), json!(self.secrets.len().to_string()), age(self.meta(), now)]
    }
}
