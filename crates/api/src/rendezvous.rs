//! The ranks of a gang learn the address of rank 0, in the variables that `torchrun` reads.
//!
//! ```text
//!  Job controller   creates each rank with the attempt's PORT
//!  agents           prepare their Pods, start no container, and report WaitingForRank0
//!  Job controller   once all report that, copies the `status.podIP` of rank 0 to the ADDRESS of every rank
//!  agents           start the containers, with the variables
//! ```
//!
//! Rank 0 waits too, so it cannot end or move to another node before its peers have its address. The agent sets the variables,
//! because entries in `env` would override those that the user passes in a Secret or a sweep's table.

use std::ops::Range;

use proto::batch_v1::JobSpec;
use proto::core_v1::{Container, Pod, PodStatus};
use proto::meta_v1::ObjectMeta;

use crate::job_changes::defaults::COMPLETIONS_ANNOTATION;
use crate::meta::Object;
use crate::resources::parse_amounts;
use crate::why::reason::WAITING_FOR_RANK_0;
use crate::{indexes, job_gang};

/// The annotation of a Pod template that turns this on, with the value `true`.
pub const ANNOTATION: &str = "raftsman.io/rendezvous";
/// The annotation of a Pod with its attempt's port. Only such a Pod waits.
pub const PORT: &str = "raftsman.io/rendezvous-port";
/// The annotation of a Pod with the address of rank 0, or [`NO_ADDRESS`].
pub const ADDRESS: &str = "raftsman.io/rendezvous-address";
/// The annotation of a Pod with a port, if its failure restarts every rank. The value is `true`.
pub const RESTARTS_ALL: &str = "raftsman.io/restarts-all";
/// Rank 0 will offer no address, because it has finished. The Pod starts without one.
pub const NO_ADDRESS: &str = "none";
/// Below Linux's ephemeral ports and Kubernetes' node ports.
pub const PORTS: Range<u16> = 20_000..30_000;
/// The cluster version from which every Job controller delivers the address.
pub const SINCE: u32 = 6;

/// The variable with the number of ranks.
pub const SIZE_VARIABLE: &str = "PET_NNODES";
/// The variable with the Pod's index.
pub const RANK_VARIABLE: &str = "PET_NODE_RANK";
/// PyTorch reads the first of each pair, and `torchrun` the second.
pub const SYNONYMS: [[&str; 2]; 2] = [ADDRESS_VARIABLES, PORT_VARIABLES];
const ADDRESS_VARIABLES: [&str; 2] = ["MASTER_ADDR", "PET_MASTER_ADDR"];
const PORT_VARIABLES: [&str; 2] = ["MASTER_PORT", "PET_MASTER_PORT"];

/// What `torchrun` forwards to its workers by default. Any other signal kills it.
const TORCHRUN_SIGNALS: [&str; 4] = ["SIGTERM", "SIGINT", "SIGHUP", "SIGQUIT"];
const DEFAULT_GRACE_SECONDS: i64 = 30;

/// Whether the Job asks for a rendezvous, and is a gang whose indexes all run at once.
pub fn is_requested(spec: &JobSpec) -> bool {
    let template = spec.template.as_ref().and_then(|template| template.metadata.as_ref());
    template.and_then(|template| template.annotations.get(ANNOTATION)).is_some_and(|value| value == "true")
        && indexes::is_indexed(spec)
        && job_gang::spans_all_completions(spec)
}

/// Whether the ranks of the Pod's gang fall back to an older checkpoint. One that is replaced alone must join its peers, and an
/// agent of 0.5.0 would start its rank from the current checkpoint, but gets no Pod with a rendezvous.
pub fn falls_back_together(pod: &ObjectMeta) -> bool {
    pod.annotations.contains_key(RESTARTS_ALL)
}

/// The port of a Pod that takes part in a rendezvous.
pub fn port(pod: &ObjectMeta) -> Option<u16> {
    pod.annotations.get(PORT)?.parse().ok()
}

/// Whether the Pod's containers must not start yet.
pub fn lacks_address(pod: &ObjectMeta) -> bool {
    port(pod).is_some() && !pod.annotations.contains_key(ADDRESS)
}

/// The Pod's address, once nothing else keeps it from starting. Before that, it may still move to another node.
pub fn offered_address(status: &PodStatus) -> Option<&str> {
    let is_prepared = status.init_container_statuses.iter().chain(&status.container_statuses).any(|container| {
        let waiting = container.state.as_ref().and_then(|state| state.waiting.as_ref());
        !container.container_id.is_empty() || waiting.is_some_and(|waiting| waiting.reason == WAITING_FOR_RANK_0)
    });
    (is_prepared && !status.pod_ip.is_empty()).then_some(&status.pod_ip)
}

/// The default variables of a container. There are none unless its Pod takes part in a rendezvous.
pub fn variables(pod: &Pod, container: &Container) -> Vec<(&'static str, String)> {
    let (Some(port), Some(spec)) = (port(pod.meta()), &pod.spec) else { return Vec::new() };
    let mut all = Vec::new();
    for (name, key) in [(SIZE_VARIABLE, COMPLETIONS_ANNOTATION), (RANK_VARIABLE, indexes::INDEX)] {
        all.extend(pod.annotation(key).map(|value| (name, value.to_owned())));
    }
    all.push(("PET_NPROC_PER_NODE", gpus(container).max(1).to_string()));
    if let Some(address) = pod.annotation(ADDRESS).filter(|address| *address != NO_ADDRESS) {
        all.extend(ADDRESS_VARIABLES.map(|name| (name, address.to_owned())));
    }
    all.extend(PORT_VARIABLES.map(|name| (name, port.to_string())));

    let mut signals = TORCHRUN_SIGNALS.to_vec();
    let mut shutdown_seconds = spec.termination_grace_period_seconds.unwrap_or(DEFAULT_GRACE_SECONDS);
    if let Some(own) = &spec.deadline_signal {
        if !signals.contains(&own.signal.as_str()) {
            signals.push(&own.signal);
        }
        shutdown_seconds = shutdown_seconds.max(own.seconds_before);
    }
    all.push(("PET_SIGNALS_TO_HANDLE", signals.join(",")));
    all.push(("PET_SHUTDOWN_TIMEOUT", shutdown_seconds.to_string()));
    all
}

/// `--gpu-resource` can name any extended resource. Of several, only one that is called `gpu` counts.
fn gpus(container: &Container) -> i64 {
    let mut devices = container.resources.as_ref().map(|own| parse_amounts(&own.limits)).unwrap_or_default();
    devices.retain(|name, _| name.contains('/'));
    let gpu = devices.iter().find(|(name, _)| devices.len() == 1 || name.ends_with("/gpu"));
    gpu.map_or(0, |(_, count)| count.value())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn variables_of(address: &str, limits: &Value, signal: &Value) -> String {
        let annotations = json!({PORT: "20001", ADDRESS: address, indexes::INDEX: "3", COMPLETIONS_ANNOTATION: "4"});
        let container = json!({"name": "main", "resources": {"limits": limits}});
        let spec = json!({"containers": [container], "deadlineSignal": signal, "terminationGracePeriodSeconds": 45});
        let pod = json!({"metadata": {"annotations": annotations}, "spec": spec});
        let pod: Pod = proto::json::decode(pod.to_string().as_bytes()).unwrap().value;
        let all = variables(&pod, &pod.spec.as_ref().unwrap().containers[0]);
        all.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn the_variables_follow_from_the_pod() {
        let signal = json!({"signal": "SIGUSR1", "secondsBefore": 300});
        assert_eq!(
            variables_of("10.0.0.7", &json!({"cpu": "2", "amd.com/gpu": "8", "a.io/rdma": "1"}), &signal),
            "PET_NNODES=4 PET_NODE_RANK=3 PET_NPROC_PER_NODE=8 MASTER_ADDR=10.0.0.7 PET_MASTER_ADDR=10.0.0.7 \
             MASTER_PORT=20001 PET_MASTER_PORT=20001 PET_SIGNALS_TO_HANDLE=SIGTERM,SIGINT,SIGHUP,SIGQUIT,SIGUSR1 \
             PET_SHUTDOWN_TIMEOUT=300"
        );
        assert_eq!(
            variables_of(NO_ADDRESS, &json!({"cpu": "2"}), &json!({"signal": "SIGINT", "secondsBefore": 10})),
            "PET_NNODES=4 PET_NODE_RANK=3 PET_NPROC_PER_NODE=1 MASTER_PORT=20001 PET_MASTER_PORT=20001 \
             PET_SIGNALS_TO_HANDLE=SIGTERM,SIGINT,SIGHUP,SIGQUIT PET_SHUTDOWN_TIMEOUT=45"
        );
        assert!(variables_of("a", &json!({"habana.ai/gaudi": "2"}), &Value::Null).contains("PET_NPROC_PER_NODE=2"));
    }
}
