//! Which Pods and containers `job logs` reads.

use std::fmt;

use api::indexes::INDEX;
use api::meta::Object;
use api::node_health::OUT_OF_SERVICE;
use api::selector::LabelSelector;
use api::time::Instant;
use proto::batch_v1::Job;
use proto::core_v1::{Container, ContainerState, ContainerStatus, Pod, PodSpec};
use proto::raftsman_v1::{LogRun, OutputRequest};

/// The Job's label selector as text. The server has validated it. A record may lack it.
pub fn selector(job: &Job) -> String {
    let selector = job.spec.as_ref().and_then(|spec| spec.selector.as_ref());
    let parsed = selector.and_then(|selector| LabelSelector::from_meta(Some(selector)).ok());
    parsed.map(|selector| selector.to_string()).unwrap_or_default()
}

pub fn is_owned(pod: &Pod, job: &Job) -> bool {
    pod.controller().is_some_and(|owner| owner.uid == job.uid())
}

/// Sorts Pods by age, then by completion index.
pub type Order = (Option<Instant>, Option<u32>, String);

pub fn order(pod: &Pod) -> Order {
    (pod.created_at(), index(pod), pod.name().to_owned())
}

pub fn index(pod: &Pod) -> Option<u32> {
    pod.annotation(INDEX)?.parse().ok()
}

/// All containers, in the order in which they start.
pub fn containers(spec: &PodSpec) -> impl Iterator<Item = &Container> {
    spec.init_containers.iter().chain(&spec.containers)
}

#[derive(Clone, Copy, Default)]
pub struct Filter<'a> {
    /// Empty: not by name.
    pub container: &'a str,
    pub all_containers: bool,
    pub index: Option<u32>,
}

impl Filter<'_> {
    pub fn admits(&self, pod: &Pod) -> bool {
        self.index.is_none() || self.index == index(pod)
    }

    /// By default the main containers, and the init containers whose failure keeps those from starting.
    pub fn containers<'p>(&self, pod: &'p Pod) -> Vec<Selected<'p>> {
        let Some(spec) = &pod.spec else { return Vec::new() };
        let select = |container: &'p Container| {
            let statuses =
                pod.status.iter().flat_map(|all| all.init_container_statuses.iter().chain(&all.container_statuses));
            let status = { statuses }.find(|status| status.name == container.name);
            Selected { pod, name: &container.name, status, blocks_with: None }
        };
        if !self.container.is_empty() || self.all_containers {
            return containers(spec).filter(|c| self.all_containers || c.name == self.container).map(select).collect();
        }
        let main: Vec<Selected> = spec.containers.iter().map(select).collect();
        if main.iter().any(|container| container.latest_run().is_some()) {
            return main;
        }
        let init = spec.init_containers.iter().map(select);
        let failed = init.filter_map(|init| Some(Selected { blocks_with: Some(init.failure()?), ..init }));
        failed.chain(main).collect()
    }
}

/// A container whose log is wanted.
#[derive(Clone, Copy)]
pub struct Selected<'a> {
    pod: &'a Pod,
    pub name: &'a str,
    status: Option<&'a ContainerStatus>,
    /// The exit code of an init container that is selected only because it has failed.
    blocks_with: Option<i32>,
}

impl Selected<'_> {
    /// `None`: it has never started.
    pub fn latest_run(&self) -> Option<u32> {
        u32::try_from(self.status.filter(|status| !status.container_id.is_empty())?.restart_count).ok()
    }

    pub fn is_running(&self) -> bool {
        self.state().is_some_and(|state| state.running.is_some())
    }

    /// Why its log is empty, or why it is shown without having been asked for.
    pub fn note(&self) -> Option<String> {
        let ended = self.state().and_then(|state| state.terminated.as_ref());
        if let Some(ended) = ended.filter(|ended| ended.reason == "StartError") {
            let note = format!("{self} could not start: {}", ended.message.replace(char::is_control, " "));
            return Some(note.trim_end_matches([':', ' ']).to_owned());
        }
        self.blocks_with.map(|code| format!("init {self} failed with exit code {code}"))
    }

    /// Why its node has given up the Pod before anything started.
    pub fn rejection(&self) -> Option<String> {
        let status = self.pod.status.as_ref().filter(|status| status.reason == OUT_OF_SERVICE)?;
        let why = status.message.replace(char::is_control, " ");
        self.latest_run().is_none().then(|| format!("{self} never started: {why}"))
    }

    /// What keeps it from starting, unless that is routine.
    pub fn obstacle(&self) -> Option<&str> {
        let reason = self.state()?.waiting.as_ref()?.reason.as_str();
        let routine = ["ContainerCreating", "PodInitializing", "CrashLoopBackOff", api::files::FETCHING];
        (!routine.contains(&reason) && reason != api::why::reason::WAITING_FOR_RANK_0).then_some(reason)
    }

    pub fn request(&self) -> OutputRequest {
        let (namespace, pod) = (self.pod.namespace().to_owned(), self.pod.name().to_owned());
        OutputRequest { namespace, pod, container: self.name.to_owned(), ..OutputRequest::default() }
    }

    /// False for a Pod that was rebuilt from the log archive.
    pub fn pod_exists(&self) -> bool {
        !self.pod.resource_version().is_empty()
    }

    /// How the log archive knows this run.
    pub fn run(&self, number: u32) -> Option<LogRun> {
        let run = api::log_run::of(self.pod, self.name, number)?;
        Some(LogRun { pod_exists: self.pod_exists(), ..run })
    }

    fn state(&self) -> Option<&ContainerState> {
        self.status?.state.as_ref()
    }

    /// The exit code of its latest finished run, if that failed.
    fn failure(&self) -> Option<i32> {
        self.latest_run()?;
        let status = self.status?;
        let end =
            [&status.state, &status.last_state].into_iter().find_map(|state| state.as_ref()?.terminated.as_ref())?;
        Some(end.exit_code).filter(|code| *code != 0)
    }
}

impl fmt::Display for Selected<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "container {} in pod {}", self.name, self.pod.name())
    }
}
