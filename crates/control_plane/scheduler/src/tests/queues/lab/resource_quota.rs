//! The ResourceQuota of the lab's namespace.

use std::sync::Arc;

use api::proto::core_v1::PodSpec;
use api::quota::Usage;
use queueing::PodCharge;
use serde_json::{Value, json};

use super::{Lab, object};

impl Lab {
    /// Jobs that were submitted before keep their charges, so a later call should change only amounts.
    pub fn set_resource_quota(&mut self, spec: Value) {
        self.resource_quotas = vec![Arc::new(object(&json!({"metadata": {"name": "cap"}, "spec": spec})))];
        self.queues.ledger.engine.set_resource_quotas("ns", &self.resource_quotas);
    }

    /// A Pod without requests, which is on no node. One that does not run has ended.
    pub fn count_unqueued_pod(&mut self, number: usize, runs: bool) {
        let charge = PodCharge::of(&Usage::of_pod(&PodSpec::default(), !runs), &self.resource_quotas);
        self.queues.ledger.engine.set_other_pod(&format!("ns/unqueued-{number}").into(), charge);
    }
}
