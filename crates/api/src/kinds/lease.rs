//! Leases.

use proto::coordination_v1::{Lease, LeaseList};
use serde_json::{Value, json};

use crate::columns::{AGE, NAME, age, column, name};
use crate::field::{Error, Errors, Path};
use crate::kind::{Kind, KindInfo, Objects, Right};
use crate::meta::Object;
use crate::time::Instant;
use crate::validate::non_negative;

impl Kind for Lease {
    const INFO: &'static KindInfo = &KindInfo {
        group: "coordination.k8s.io",
        kind: "Lease",
        resource: "leases",
        columns: &[NAME, column("Holder", "string", "Identity of the current holder of the Lease."), AGE],
        agents: &[Right {
            subresource: "",
            verbs: &["get", "list", "watch", "create", "update", "patch", "delete"],
            objects: Objects::Named("kube-node-lease"),
        }],
        create_on_update: true,
        ..KindInfo::CORE
    };
    type List = LeaseList;

    /// What only coordinated election knows (KEP-4355, off in Kubernetes 1.36 too) is dropped.
    fn set_defaults(&mut self) {
        if let Some(spec) = &mut self.spec {
            spec.strategy = None;
            spec.preferred_holder = None;
        }
    }

    fn validate(&self, _old: Option<&Self>, errors: &mut Errors) {
        let Some(spec) = &self.spec else { return };
        let at = Path::new("spec");
        if let Some(seconds) = spec.lease_duration_seconds.filter(|seconds| *seconds <= 0) {
            errors.push(Error::invalid(&at.child("leaseDurationSeconds"), seconds, "must be greater than 0"));
        }
        non_negative(spec.lease_transitions.map(i64::from), &at.child("leaseTransitions"), errors);
    }

    fn cells(&self, now: Instant) -> Vec<Value> {
        let holder = self.spec.as_ref().and_then(|spec| spec.holder_identity.as_deref());
        vec![name(self.meta()), json!(holder.unwrap_or_default()), age(self.meta(), now)]
    }
}
