//! A node's health check, and the summary of a node that `node list`, `status` and the console show.

use proto::core_v1::{Node, NodeCondition, Taint};
use proto::raftsman_v1::NodeHealth;

use crate::meta::Object;
use crate::{condition, devices, maintenance, network, relocation, resources, taint, text};

/// The condition of a node whose agent cannot write to its disk, or whose `--health-check` fails or has yet to pass.
pub const UNHEALTHY: &str = "Unhealthy";
/// The `NoSchedule` taint of an unhealthy node.
pub const TAINT: &str = "raftsman.io/unhealthy";
/// The reason of a Pod that an unhealthy node has rejected before any of its containers started.
pub const OUT_OF_SERVICE: &str = crate::why::reason::OUT_OF_SERVICE;
/// Bytes of a message.
pub const MESSAGE_MAX: usize = 256;

/// The condition [`UNHEALTHY`], while it is true.
pub fn problem(node: &Node) -> Option<&NodeCondition> {
    condition::find(&node.status.as_ref()?.conditions, UNHEALTHY).filter(|found| found.status == "True")
}

/// The taint with the key [`TAINT`].
pub fn taint() -> Taint {
    Taint { key: TAINT.to_owned(), effect: taint::NO_SCHEDULE.to_owned(), ..Taint::default() }
}

/// Whether nearly all of a node's recent Pods have failed: at least five, and 80 %.
pub fn is_failing(failed: i32, finished: i32) -> bool {
    failed >= 5 && i64::from(failed) * 5 >= i64::from(finished) * 4
}

/// Everything except the usage, which the Node does not have.
pub fn summarize(node: &Node) -> NodeHealth {
    let status = node.status.clone().unwrap_or_default();
    let (ready, others): (Vec<_>, Vec<_>) = status.conditions.into_iter().partition(|one| one.r#type == "Ready");
    let rate_limit = condition::find(&others, relocation::RATE_LIMITED).filter(|found| found.status == "True");
    let registry_problem = rate_limit.map(|found| text::line(&found.message, MESSAGE_MAX)).unwrap_or_default();
    let recent = status.recent_pods.unwrap_or_default();
    let in_state = |state| status.devices.iter().filter(|it| it.state == state).map(|it| it.name.clone()).collect();
    NodeHealth {
        name: node.name().to_owned(),
        ready: ready.into_iter().next().map_or_else(|| "Unknown".to_owned(), |ready| ready.status),
        unschedulable: node.spec.as_ref().is_some_and(|spec| spec.unschedulable),
        conditions: others.into_iter().filter(|one| one.status == "True").map(|one| one.r#type).collect(),
        version: status.node_info.unwrap_or_default().kubelet_version,
        agent_outdated: crate::node_features::is_outdated(node),
        pod_network: network::has_pod_network(node),
        network_problem: network::problem(node).map(|problem| problem.message.clone()).unwrap_or_default(),
        health_problem: problem(node).map(|it| text::line(&it.message, MESSAGE_MAX)).unwrap_or_default(),
        gpus: devices::gpus(&resources::parse_amounts(&status.capacity)),
        disabled_devices: in_state(devices::DISABLED),
        missing_devices: in_state(devices::MISSING),
        recently_finished: recent.finished,
        recently_failed: recent.failed,
        cordon_reason: maintenance::cordon_reason(node).unwrap_or_default().to_owned(),
        cordon_start: maintenance::cordon_start(node).map(crate::time::rfc3339).unwrap_or_default(),
        temporary: maintenance::expires_after(node).is_some(),
        eviction_paused: maintenance::eviction_pause(node).is_some(),
        usage: None,
        registry_problem,
    }
}

/// What an operator should know about the node, one printable phrase each.
pub fn notes(node: &NodeHealth) -> Vec<String> {
    let labelled = |label: &str, text: &str| if text.is_empty() { String::new() } else { format!("{label}{text}") };
    let notes = [
        node.health_problem.clone(),
        node.network_problem.clone(),
        node.registry_problem.clone(),
        labelled("cordoned", &(labelled(" from ", &node.cordon_start) + &labelled(": ", &node.cordon_reason))),
        labelled("disabled: ", &node.disabled_devices.join(", ")),
        labelled("missing: ", &node.missing_devices.join(", ")),
    ];
    let flags = [node.eviction_paused.then_some("eviction paused"), node.temporary.then_some("temporary")];
    let all = notes.iter().map(String::as_str).chain(flags.into_iter().flatten());
    all.filter(|note| !note.is_empty()).map(|note| text::line(note, 2 * MESSAGE_MAX)).collect()
}

/// The headers of [`cells`].
pub const COLUMNS: [&str; 4] = ["ACTIVE", "GPUS", "FAILED", "NOTES"];

/// The number of unfinished Pods, the used and total GPUs, the recently failed and finished Pods, and the notes.
pub fn cells(node: &NodeHealth) -> [String; 4] {
    let (pods, gpus) =
        node.usage.map_or_else(|| ("?".into(), "?".into()), |it| (it.pods.to_string(), it.gpus.to_string()));
    let or_dash = |is_shown: bool, text: String| if is_shown { text } else { "-".to_owned() };
    let notes = notes(node);
    [
        pods,
        or_dash(node.gpus > 0, format!("{gpus}/{}", node.gpus)),
        or_dash(node.recently_failed > 0, format!("{}/{}", node.recently_failed, node.recently_finished)),
        or_dash(!notes.is_empty(), notes.join("; ")),
    ]
}
