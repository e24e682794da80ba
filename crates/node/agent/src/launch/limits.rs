//! What a container may use at most, from its `resources`.

use std::collections::BTreeMap;

use proto::core_v1::{AvoidedDevice, Container, PodSpec, ResourceRequirements};

/// Over which a CPU limit is counted.
pub const CPU_PERIOD_US: i64 = 100_000;
/// The kernel takes no shorter quota.
const CPU_QUOTA_US_MIN: i64 = 1000;
/// Of one container, so that a program that forks without end does not take the node's last pid.
const PIDS_MAX: i64 = 16_384;

#[derive(Clone, Debug, PartialEq)]
pub struct Limits {
    /// None: all that the node has.
    pub memory_bytes: Option<i64>,
    /// CPU time within each period; none: all that the node has.
    pub cpu_quota_us: Option<i64>,
    /// The container's weight where CPU time is scarce.
    pub cpu_shares: i64,
    pub pids: i64,
    /// The higher, the sooner the kernel kills it when the node has no memory left.
    pub oom_score: i64,
    /// How many whole devices it gets, by their kind.
    pub devices: BTreeMap<String, usize>,
    /// Those of this node.
    pub avoided_devices: Vec<AvoidedDevice>,
}

impl Default for Limits {
    fn default() -> Limits {
        limits(&Container::default())
    }
}

/// An ephemeral container cannot state resources, so it gets the Pod's limits. It still goes first when memory is short.
pub fn in_pod(spec: &PodSpec, container: &Container) -> Limits {
    let avoided = spec.avoided_devices.iter().filter(|it| it.node == spec.node_name);
    let own = Limits { avoided_devices: avoided.cloned().collect(), ..limits(container) };
    if crate::types::ephemeral(spec, &container.name).is_none() {
        return own;
    }
    let resources = Some(api::resources::of_ephemeral_container(spec));
    let pod = limits(&Container { resources, ..Container::default() });
    Limits { memory_bytes: pod.memory_bytes, cpu_quota_us: pod.cpu_quota_us, ..own }
}

pub fn limits(container: &Container) -> Limits {
    let none = ResourceRequirements::default();
    let resources = container.resources.as_ref().unwrap_or(&none);
    let nanos = |quantity: &proto::resource::Quantity| proto::quantity::parse(&quantity.string).ok().map(|(n, _)| n);
    let rounded_up = |nanos: i128, unit: i128| i64::try_from((nanos + unit - 1) / unit).unwrap_or(i64::MAX);
    let cpu = |nanos: i128| rounded_up(nanos, 1_000_000);
    let cpu_limit = resources.limits.get("cpu").and_then(nanos).map(cpu);
    let cpu_request = resources.requests.get("cpu").and_then(nanos).map(cpu).or(cpu_limit);
    let memory = resources.limits.get("memory").and_then(nanos).map(|nanos| rounded_up(nanos, 1_000_000_000));
    let devices = resources.limits.iter().filter(|(name, _)| name.contains('/') && !name.contains("kubernetes.io/"));
    let count =
        |quantity| nanos(quantity).map_or(0, |nanos| usize::try_from(nanos / 1_000_000_000).unwrap_or(usize::MAX));
    Limits {
        devices: devices.map(|(name, amount)| (name.clone(), count(amount))).filter(|(_, count)| *count > 0).collect(),
        avoided_devices: Vec::new(),
        memory_bytes: memory.filter(|bytes| *bytes > 0),
        cpu_quota_us: cpu_limit
            .filter(|millis| *millis > 0)
            .map(|millis| (millis.saturating_mul(CPU_PERIOD_US) / 1000).max(CPU_QUOTA_US_MIN)),
        cpu_shares: (cpu_request.unwrap_or(0).saturating_mul(1024) / 1000).clamp(2, 262_144),
        pids: PIDS_MAX,
        // Who promised nothing goes first. The agent and the shims stay below both.
        oom_score: if resources.requests.is_empty() && resources.limits.is_empty() { 1000 } else { 500 },
    }
}

#[cfg(test)]
mod tests {
    use proto::resource::Quantity;

    use super::*;

    #[test]
    fn quantities_become_the_kernels_numbers() {
        let list = |cpu: &str, memory: &str| {
            let list = [("cpu", cpu), ("memory", memory), ("a.com/gpu", "2"), ("b.com/gpu", "0")];
            list.map(|(name, text)| (name.to_owned(), Quantity { string: text.into() }))
        };
        let resources = ResourceRequirements {
            limits: list("1500m", "64Mi").into(),
            requests: list("250m", "1").into(),
            ..ResourceRequirements::default()
        };
        let limits = limits(&Container { resources: Some(resources), ..Container::default() });
        assert_eq!((limits.memory_bytes, limits.cpu_quota_us), (Some(64 << 20), Some(150_000)));
        assert_eq!((limits.cpu_shares, limits.oom_score), (256, 500));
        assert_eq!(limits.devices, [("a.com/gpu".to_owned(), 2)].into());
        assert_eq!((Limits::default().cpu_shares, Limits::default().memory_bytes), (2, None));
    }
}
