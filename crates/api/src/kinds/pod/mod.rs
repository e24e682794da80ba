//! Pods.

mod affinity;
mod columns;
mod status;
mod update;
mod validate;

use proto::core_v1::{Pod, PodCondition, PodList, PodSpec, PodStatus, Toleration};
use serde_json::Value;

use crate::field::{Errors, Path};
use crate::job_state::{INTERRUPTED, JOB_TRACKING};
use crate::kind::{DeleteResponse, Kind, KindInfo, Objects, Right, Subresource};
use crate::meta::{Object, same_content};
use crate::silence::UNREACHABLE;
use crate::time::Instant;
use crate::{defaults, resources, warnings};

/// How long a Pod stays bound to a node that is not ready or not reachable, in seconds, unless it says otherwise.
const TOLERATION_SECONDS: i64 = 300;
const NOT_READY: &str = "node.kubernetes.io/not-ready";
/// Seconds that a Pod gets to end where its spec says nothing.
const DEFAULT_GRACE: i64 = 30;

/// The Pod's spec; an absent one is empty.
pub fn spec(pod: &Pod) -> &PodSpec {
    static EMPTY: std::sync::LazyLock<PodSpec> = std::sync::LazyLock::new(PodSpec::default);
    pod.spec.as_ref().unwrap_or(&EMPTY)
}

/// A subresource over which bytes go in both directions.
const fn session(name: &'static str, kind: &'static str) -> Subresource {
    Subresource { name, group_version: None, kind, verbs: &["create", "get"] }
}

impl Kind for Pod {
    const INFO: &'static KindInfo = &KindInfo {
        kind: "Pod",
        resource: "pods",
        short_names: &["po"],
        categories: &["all"],
        status: true,
        subresources: &[
            session("attach", "PodAttachOptions"),
            Subresource { name: "binding", group_version: None, kind: "Binding", verbs: &["create"] },
            Subresource {
                name: "ephemeralcontainers",
                group_version: None,
                kind: "Pod",
                verbs: &["get", "patch", "update"],
            },
            Subresource {
                name: "eviction",
                group_version: Some(("policy", "v1")),
                kind: "Eviction",
                verbs: &["create"],
            },
            session("exec", "PodExecOptions"),
            Subresource { name: "log", group_version: None, kind: "Pod", verbs: &["get"] },
            session("portforward", "PodPortForwardOptions"),
        ],
        fields: &[
            "spec.nodeName",
            "spec.restartPolicy",
            "spec.schedulerName",
            "spec.serviceAccountName",
            "spec.hostNetwork",
            "status.phase",
            "status.podIP",
            "status.podIPs",
            "status.nominatedNodeName",
        ],
        columns: columns::COLUMNS,
        agents: &[
            Right { subresource: "", verbs: &["get", "list", "watch", "delete"], objects: Objects::OfNode },
            Right { subresource: "peers", verbs: &["get"], objects: Objects::OfNode },
            Right { subresource: "status", verbs: &["update", "patch"], objects: Objects::OfNode },
        ],
        delete_response: DeleteResponse::Terminating,
        ..KindInfo::CORE
    };
    type List = PodList;
    const SPEC_APART: bool = true;

    fn set_defaults(&mut self) {
        let spec = self.spec.get_or_insert_default();
        defaults::text(&mut spec.restart_policy, "Always");
        defaults::pod_spec(spec);
        defaults::of_pods_only(spec);
    }

    fn prepare_create(&mut self) {
        let spec = self.spec.get_or_insert_default();
        admit(spec);
        if let Some(meta) = &self.metadata {
            affinity::select_by_own_labels(spec, &meta.labels);
        }
        let qos_class = resources::qos_class(self).to_string();
        let conditions = gated(self).into_iter().collect();
        self.status = Some(PodStatus { phase: "Pending".into(), qos_class, conditions, ..PodStatus::default() });
    }

    fn prepare_update(&mut self, old: &Self) {
        self.status = old.status.clone();
        let spec = self.spec.get_or_insert_default();
        if let Some(old) = &old.spec {
            // Clients that are built from the Kubernetes schema drop these fields.
            spec.gang = spec.gang.take().or_else(|| old.gang.clone());
            spec.job_deadline = spec.job_deadline.or(old.job_deadline);
            spec.avoided_nodes = spec.avoided_nodes.take().or_else(|| old.avoided_nodes.clone());
            spec.deadline_signal = spec.deadline_signal.take().or_else(|| old.deadline_signal.clone());
        }
        tolerate(spec, NOT_READY, Some(TOLERATION_SECONDS));
        // An update that omits the toleration keeps the cluster's default from when the Pod was created.
        let mut tolerations = old.spec.iter().flat_map(|spec| &spec.tolerations);
        let kept = tolerations.find(|toleration| toleration.key == UNREACHABLE && toleration.effect == "NoExecute");
        tolerate(spec, UNREACHABLE, kept.map_or(Some(TOLERATION_SECONDS), |kept| kept.toleration_seconds));
    }

    fn validate(&self, old: Option<&Self>, errors: &mut Errors) {
        match old {
            None => validate::create(self, errors),
            Some(old) => validate::update(self, old, errors),
        }
    }

    fn prepare_status(&mut self, old: &Self) {
        self.spec = old.spec.clone();
        self.metadata.get_or_insert_default().owner_references = old.meta().owner_references.clone();
        status::prepare(self, old);
    }

    fn validate_status(&self, old: &Self, errors: &mut Errors) {
        status::validate(self, old, errors);
    }

    fn respecified(&self, old: Option<&Self>) -> bool {
        old.is_none_or(|old| !same_content(self.spec.as_ref(), old.spec.as_ref()))
    }

    /// Of new versions nothing is told, for hardly a human writes them.
    fn warnings(&self, old: Option<&Self>) -> Vec<String> {
        let mut warnings = Vec::new();
        if let (None, Some(spec)) = (old, &self.spec) {
            warnings::name(self.name(), "the Pod's hostname", &mut warnings);
            warnings::pod_spec(spec, &Path::new("spec"), &mut warnings);
        }
        warnings
    }

    fn grace(&self, asked: Option<i64>) -> i64 {
        let spec = self.spec.as_ref();
        let bound = spec.is_some_and(|spec| !spec.node_name.is_empty());
        if !bound || crate::pod_phase::has_ended(self) {
            // Nobody runs it: there is nobody to wait for.
            return 0;
        }
        let own = spec.and_then(|spec| spec.termination_grace_period_seconds);
        let grace = asked.or(own).unwrap_or(DEFAULT_GRACE);
        // As Kubernetes takes a negative one.
        if grace < 0 { 1 } else { grace }
    }

    /// Nobody would report the end of a Pod that has no node. Whoever holds it by a finalizer may wait for that.
    ///
    /// Any other unfinished Pod of a Job is marked, because it may exit 0 before the Job controller has seen the deletion.
    fn on_delete(&mut self) {
        if crate::pod_phase::has_ended(self) {
            return;
        }
        let is_bound = self.spec.as_ref().is_some_and(|spec| !spec.node_name.is_empty());
        if !is_bound && !self.meta().finalizers.is_empty() {
            self.status.get_or_insert_default().phase = "Failed".to_string();
        } else if crate::meta::has_finalizer(self.meta(), JOB_TRACKING) {
            self.metadata.get_or_insert_default().annotations.insert(INTERRUPTED.to_owned(), "true".to_owned());
        }
    }

    fn field(&self, name: &str) -> String {
        let spec = |field: fn(&PodSpec) -> &String| self.spec.as_ref().map(field);
        let status = |field: fn(&PodStatus) -> &String| self.status.as_ref().map(field);
        let value = match name {
            "spec.nodeName" => spec(|spec| &spec.node_name),
            "spec.restartPolicy" => spec(|spec| &spec.restart_policy),
            "spec.schedulerName" => spec(|spec| &spec.scheduler_name),
            "spec.serviceAccountName" => spec(|spec| &spec.service_account_name),
            "spec.hostNetwork" => return self.spec.as_ref().is_some_and(|spec| spec.host_network).to_string(),
            "status.phase" => status(|status| &status.phase),
            "status.podIP" | "status.podIPs" => status(|status| &status.pod_ip),
            _ => status(|status| &status.nominated_node_name),
        };
        value.cloned().unwrap_or_default()
    }

    fn cells(&self, now: Instant) -> Vec<Value> {
        columns::cells(self, now)
    }
}

/// What a new Pod that gates hold back says of itself.
fn gated(pod: &Pod) -> Option<PodCondition> {
    let is_gated = pod.spec.as_ref().is_some_and(|spec| !spec.scheduling_gates.is_empty());
    is_gated.then(|| PodCondition {
        r#type: "PodScheduled".into(),
        status: "False".into(),
        last_transition_time: pod.meta().creation_timestamp,
        reason: "SchedulingGated".into(),
        message: "Scheduling is blocked due to non-empty scheduling gates".into(),
        ..PodCondition::default()
    })
}

/// What Kubernetes' admission plugins ServiceAccount, Priority and DefaultTolerationSeconds fill in.
fn admit(spec: &mut PodSpec) {
    if spec.service_account_name.is_empty() {
        spec.service_account_name = "default".to_string();
    }
    spec.service_account = spec.service_account_name.clone();
    spec.priority.get_or_insert(0);
    spec.preemption_policy.get_or_insert_with(|| "PreemptLowerPriority".to_string());
    default_tolerations(spec, Some(TOLERATION_SECONDS));
}

/// Adds the tolerations that a Pod lacks: five minutes for a node that is not ready, and `unreachable_seconds` (`None` is
/// forever) for one that is unreachable.
pub fn default_tolerations(spec: &mut PodSpec, unreachable_seconds: Option<i64>) {
    tolerate(spec, NOT_READY, Some(TOLERATION_SECONDS));
    tolerate(spec, UNREACHABLE, unreachable_seconds);
}

fn tolerate(spec: &mut PodSpec, key: &str, toleration_seconds: Option<i64>) {
    let tolerated = spec.tolerations.iter().any(|toleration| {
        (toleration.key == key || toleration.key.is_empty())
            && (toleration.effect == "NoExecute" || toleration.effect.is_empty())
    });
    if !tolerated {
        spec.tolerations.push(Toleration {
            key: key.to_string(),
            operator: "Exists".to_string(),
            effect: "NoExecute".to_string(),
            toleration_seconds,
            ..Toleration::default()
        });
    }
}
