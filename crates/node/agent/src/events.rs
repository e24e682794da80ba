//! The events of a Pod's containers, in a kubelet's words.

use client::{EventDraft, Recorder};
use proto::core_v1::{Container, ObjectReference, Pod, PodSpec};

use crate::files::{Dropped, Shortage};
use crate::runtime::enforcement::Unenforced;
use crate::types::{CANNOT_RUN, Cause, Condemned, Member, Restart, Role, Run, ephemeral, members, spec};

/// Tells events; simulated containers have none, since their number would be that of the Pods under test.
pub struct Teller {
    pub recorder: Option<Recorder>,
}

impl Teller {
    pub fn started(&self, pod: &Pod, container: &Container, run: &Run) {
        let name = &container.name;
        self.unsupported(pod, &ignored_at_start(pod, container));
        self.normal(pod, container, "Created", format!("Created container: {name}"));
        match run {
            Run::Exited(exit) if exit.reason == CANNOT_RUN => {
                self.failed(pod, container, &exit.message);
            }
            _ => self.normal(pod, container, "Started", format!("Started container {name}")),
        }
    }

    pub fn unenforced(&self, pod: &Pod, container: &Container, gaps: &[Unenforced]) {
        for gap in gaps {
            let problem = match gap {
                Unenforced::Limits => "is rootless, and does not enforce CPU and memory limits".to_owned(),
                Unenforced::Swap => {
                    "has no swap accounting, so memory limits do not cover swap; run `raftsman doctor` there".to_owned()
                }
                Unenforced::Devices { cause, exposed } => format!(
                    "has no device filter ({cause}), so only file permissions keep the container from reading and writing the \
                     devices of {}; run `raftsman doctor` there",
                    exposed.join(", ")
                ),
            };
            let reason =
                if matches!(gap, Unenforced::Devices { .. }) { "DevicesNotFiltered" } else { "LimitsNotEnforced" };
            self.warning(pod, container, reason, format!("Node {} {problem}", spec(pod).node_name));
        }
    }

    /// What becomes of a container's image.
    pub fn image(&self, pod: &Pod, container: &Container, event: images::Event) {
        match event.is_warning {
            true => self.warning(pod, container, event.reason, event.message),
            false => self.normal(pod, container, event.reason, event.message),
        }
    }

    pub fn killing(&self, pod: &Pod, member: Member, condemned: Option<Condemned>) {
        let name = &member.container.name;
        let failed = |what: &str| {
            let again = if member.restart == Restart::Never { "" } else { ", will be restarted" };
            format!("Container {name} failed {what} probe{again}")
        };
        let message = match condemned.map(|condemned| condemned.cause) {
            None => format!("Stopping container {name}"),
            Some(Cause::Liveness) => failed("liveness"),
            Some(Cause::Startup) => failed("startup"),
            Some(Cause::PostStart) => "FailedPostStartHook".to_owned(),
        };
        self.normal(pod, member.container, "Killing", message);
    }

    pub fn unhealthy(&self, pod: &Pod, container: &Container, message: String) {
        self.warning(pod, container, "Unhealthy", message);
    }

    /// `hook` is `PostStart` or `PreStop`. What it said may be secret.
    pub fn hook_failed(&self, pod: &Pod, container: &Container, hook: &str) {
        self.warning(pod, container, &format!("Failed{hook}Hook"), format!("{hook}Hook failed"));
    }

    pub fn failed(&self, pod: &Pod, container: &Container, message: &str) {
        self.warning(pod, container, "Failed", format!("Error: {message}"));
    }

    /// A container has exited, and its restart is delayed.
    pub fn back_off(&self, pod: &Pod, container: &Container) {
        let metadata = pod.metadata.as_ref();
        let (name, namespace, uid) = metadata.map_or(("", "", ""), |m| (&m.name, &m.namespace, &m.uid));
        let container_name = &container.name;
        let message = format!("Back-off restarting failed container {container_name} in pod {name}_{namespace}({uid})");
        self.warning(pod, container, "BackOff", message);
    }

    pub fn evicted(&self, pod: &Pod, message: &str) {
        self.of_pod(pod, "Evicted", message);
    }

    pub fn awaits_fencing(&self, pod: &Pod, message: &str) {
        self.of_pod(pod, "WaitingForFencing", message);
    }

    /// What the Pod asks for and does not get.
    pub fn unsupported(&self, pod: &Pod, fields: &[String]) {
        if !fields.is_empty() {
            self.of_pod(pod, "Unsupported", &format!("Unsupported fields are ignored: {}", fields.join(", ")));
        }
    }

    /// A warning about the Pod as a whole.
    pub fn of_pod(&self, pod: &Pod, reason: &str, message: &str) {
        if let Some(recorder) = &self.recorder {
            recorder.record(EventDraft::warning(reference(pod, None), reason, message));
        }
    }

    /// The node no longer has the files of a Pod. That may be long gone, so the event is its Job's.
    pub fn files_dropped(&self, node: &str, Dropped { origin, shortage }: &Dropped) {
        let Some(recorder) = self.recorder.as_ref().filter(|_| !origin.job.is_empty()) else { return };
        let job = ObjectReference {
            kind: "Job".to_owned(),
            api_version: "batch/v1".to_owned(),
            namespace: origin.namespace.clone(),
            name: origin.job.clone(),
            uid: origin.job_uid.clone(),
            ..ObjectReference::default()
        };
        let cause = match shortage {
            Shortage::Disk => "its disk is short",
            Shortage::Count => "it keeps too many newer ones",
        };
        let message = format!("Node {node} has deleted the unstored files of Pod {}, because {cause}", origin.pod);
        recorder.record(EventDraft::warning(job, "RescueDropped", message));
    }

    /// About the node itself, whose name stands for its uid, as with a kubelet.
    pub fn node(&self, name: &str, is_warning: bool, reason: &str, message: String) {
        let node = || ObjectReference {
            kind: "Node".to_owned(),
            api_version: "v1".to_owned(),
            name: name.to_owned(),
            uid: name.to_owned(),
            ..ObjectReference::default()
        };
        if let Some(recorder) = &self.recorder {
            recorder.record(match is_warning {
                true => EventDraft::warning(node(), reason, message),
                false => EventDraft::normal(node(), reason, message),
            });
        }
    }

    fn normal(&self, pod: &Pod, container: &Container, reason: &str, message: String) {
        if let Some(recorder) = &self.recorder {
            recorder.record(EventDraft::normal(reference(pod, Some(container)), reason, message));
        }
    }

    fn warning(&self, pod: &Pod, container: &Container, reason: &str, message: String) {
        if let Some(recorder) = &self.recorder {
            recorder.record(EventDraft::warning(reference(pod, Some(container)), reason, message));
        }
    }
}

/// What the check of a new Pod's spec does not see: the fields of an ephemeral container, and the AppArmor annotation.
fn ignored_at_start(pod: &Pod, container: &Container) -> Vec<String> {
    let mut fields = Vec::new();
    if ephemeral(spec(pod), &container.name).is_some() {
        let ignored = api::warnings::ignored(&PodSpec { containers: vec![container.clone()], ..PodSpec::default() });
        fields.extend(ignored.iter().map(|field| field.replacen("containers", "ephemeralContainers", 1)));
    }
    let key = format!("container.apparmor.security.beta.kubernetes.io/{}", container.name);
    if pod.metadata.as_ref().and_then(|it| it.annotations.get(&key)).is_some_and(|profile| profile != "unconfined") {
        fields.push(format!("metadata.annotations[{key}]"));
    }
    fields
}

fn reference(pod: &Pod, container: Option<&Container>) -> ObjectReference {
    let metadata = pod.metadata.clone().unwrap_or_default();
    let field_path = container.map_or_else(String::new, |container| {
        let list = match members(spec(pod)).find(|member| member.container.name == container.name).map(|it| it.role) {
            Some(Role::Main) => "containers",
            Some(Role::Ephemeral) => "ephemeralContainers",
            _ => "initContainers",
        };
        format!("spec.{list}{{{}}}", container.name)
    });
    ObjectReference {
        kind: "Pod".to_owned(),
        api_version: "v1".to_owned(),
        namespace: metadata.namespace,
        name: metadata.name,
        uid: metadata.uid,
        resource_version: metadata.resource_version,
        field_path,
    }
}
