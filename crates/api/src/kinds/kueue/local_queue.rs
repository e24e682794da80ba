//! LocalQueues.

use proto::kueue_v1beta2::{LocalQueue, LocalQueueList, LocalQueueStatus};
use serde_json::{Value, json};

use super::cluster_queue::{ADMITTED, PENDING};
use super::{KUEUE, default_stop_policy, ignored, quota, settings, validate_reference, validate_stop_policy};
use crate::columns::{NAME, column, name};
use crate::field::{Errors, Path};
use crate::kind::{Kind, KindInfo};
use crate::meta::Object;
use crate::names;
use crate::queue::QUEUE_LABEL;
use crate::time::Instant;
use crate::validate::immutable;

impl Kind for LocalQueue {
    const INFO: &'static KindInfo = &KindInfo {
        kind: "LocalQueue",
        resource: "localqueues",
        short_names: &["queue", "queues", "lq"],
        namespaced: true,
        status: true,
        fields: &["spec.clusterQueue"],
        columns: &[NAME, column("ClusterQueue", "string", "The ClusterQueue that admits its Jobs."), PENDING, ADMITTED],
        ..KUEUE
    };
    type List = LocalQueueList;

    fn set_defaults(&mut self) {
        let spec = self.spec.get_or_insert_default();
        default_stop_policy(&mut spec.stop_policy);
        quota::default_weight(&mut spec.fair_sharing);
    }

    fn prepare_create(&mut self) {
        self.status = Some(LocalQueueStatus::default());
    }

    fn prepare_update(&mut self, old: &Self) {
        self.status.clone_from(&old.status);
    }

    fn validate(&self, old: Option<&Self>, errors: &mut Errors) {
        let Some(spec) = &self.spec else { return };
        let at = Path::new("spec.clusterQueue");
        validate_reference(&spec.cluster_queue, &at, errors);
        if let Some(old) = old.and_then(|old| old.spec.as_ref()) {
            immutable(&spec.cluster_queue, &old.cluster_queue, &at, String::clone, errors);
        }
        validate_stop_policy(spec.stop_policy.as_deref(), errors);
        quota::validate_weight(spec.fair_sharing.as_ref(), errors);
    }

    fn prepare_status(&mut self, old: &Self) {
        self.spec.clone_from(&old.spec);
    }

    fn respecified(&self, old: Option<&Self>) -> bool {
        old.is_none_or(|old| old.spec != self.spec)
    }

    fn warnings(&self, _old: Option<&Self>) -> Vec<String> {
        let has_weight = self.spec.as_ref().is_some_and(|spec| spec.fair_sharing.is_some());
        let mut warnings = Vec::from_iter(ignored(&[("fairSharing", has_weight)]));
        warnings.extend(settings::warnings(self.meta(), &[]));
        if !names::label_value(self.name()).is_empty() {
            warnings.push(format!(
                "metadata.name: no Job can use this queue, because the label {QUEUE_LABEL} holds at most 63 characters"
            ));
        }
        warnings
    }

    fn field(&self, _name: &str) -> String {
        self.spec.as_ref().map(|spec| spec.cluster_queue.clone()).unwrap_or_default()
    }

    fn cells(&self, _now: Instant) -> Vec<Value> {
        let status = self.status.as_ref();
        vec![
            name(self.meta()),
            json!(self.spec.as_ref().map_or("", |spec| &spec.cluster_queue)),
            json!(status.map_or(0, |status| status.pending_workloads)),
            json!(status.map_or(0, |status| status.admitted_workloads)),
        ]
    }
}
