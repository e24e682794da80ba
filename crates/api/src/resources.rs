//! What a Pod's resources say of it as a whole.

use std::collections::BTreeMap;

use proto::core_v1::{Container, Pod, PodSpec, ResourceRequirements};
use proto::resource;

use crate::quantity::Quantity;

/// A Pod's quality of service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QosClass {
    /// Every container has CPU and memory limits, and requests just as much.
    Guaranteed,
    /// Some container requests or limits something.
    Burstable,
    /// None does.
    BestEffort,
}

impl std::fmt::Display for QosClass {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{self:?}")
    }
}

/// Amounts by resource name.
pub type Amounts = BTreeMap<String, Quantity>;

/// The resources that a Pod can state for itself as a whole.
const POD_LEVEL: [&str; 2] = ["cpu", "memory"];

/// The amounts of a resource list. Unreadable ones were rejected when the list was decoded.
pub fn parse_amounts(list: &BTreeMap<String, resource::Quantity>) -> Amounts {
    // `collect` would first fill and sort a vector.
    let mut amounts = Amounts::new();
    amounts.extend(parsed(list).map(|(name, amount)| (name.clone(), amount)));
    amounts
}

/// What a Pod or a Pod template requests, as the scheduler counts it: the Pod-level request, or else that of its containers,
/// plus the overhead. A container's limit stands in for a missing request.
pub fn pod_requests(spec: &PodSpec) -> Amounts {
    let mut total = of_containers(spec, |resources| {
        let mut amounts = parse_amounts(&resources.limits);
        amounts.extend(parsed(&resources.requests).map(|(name, amount)| (name.clone(), amount)));
        amounts
    });
    let stated = spec.resources.iter().flat_map(|whole| parse_amounts(&whole.requests));
    total.extend(stated.filter(|(name, _)| POD_LEVEL.contains(&name.as_str())));
    add_amounts(&mut total, &parse_amounts(&spec.overhead));
    total
}

/// The limits of a Pod's containers together, plus the overhead. Agents do not enforce Pod-level limits, so those can raise
/// the result but never replace a container's limit.
pub fn pod_limits(spec: &PodSpec) -> Amounts {
    let mut total = of_containers(spec, |resources| parse_amounts(&resources.limits));
    for (name, stated) in spec.resources.iter().flat_map(|whole| parse_amounts(&whole.limits)) {
        total.entry(name).and_modify(|sum| *sum = stated.max(*sum));
    }
    for (name, overhead) in parse_amounts(&spec.overhead) {
        total.entry(name).and_modify(|sum| *sum = sum.plus(overhead));
    }
    total
}

/// The resources of an ephemeral container, which cannot state any: the Pod's total CPU and memory limits, if every container
/// has one. Otherwise it would be a way around a LimitRange.
pub fn of_ephemeral_container(spec: &PodSpec) -> ResourceRequirements {
    let is_limited = |name: &String| {
        let has_limit = |container: &Container| container.resources.iter().any(|own| own.limits.contains_key(name));
        POD_LEVEL.contains(&name.as_str()) && regular(spec).all(has_limit)
    };
    let limits = pod_limits(spec).into_iter().filter(|(name, _)| is_limited(name));
    ResourceRequirements { limits: limits.map(|(name, limit)| (name, limit.into())).collect(), ..Default::default() }
}

/// The containers that are not ephemeral. Agents append those to `containers`.
fn regular(spec: &PodSpec) -> impl Iterator<Item = &Container> {
    let is_ephemeral = |container: &Container| {
        spec.ephemeral_containers.iter().any(|other| crate::ephemeral_containers::name(other) == container.name)
    };
    spec.containers.iter().filter(move |container| !is_ephemeral(container))
}

/// What a Pod's containers request together, by resource: those that run along with each other, or more where an init
/// container alone, beside the sidecars before it, requests more (KEP-753).
pub fn requests_of_containers(spec: &PodSpec) -> Amounts {
    of_containers(spec, |resources| parse_amounts(&resources.requests))
}

fn of_containers(spec: &PodSpec, read: impl Fn(&ResourceRequirements) -> Amounts) -> Amounts {
    let read = |container: &Container| container.resources.as_ref().map(&read).unwrap_or_default();
    let mut containers = spec.containers.iter().map(read);
    let mut together = containers.next().unwrap_or_default();
    containers.for_each(|amounts| add_amounts(&mut together, &amounts));
    let (mut sidecars, mut peak) = (Amounts::new(), Amounts::new());
    for container in &spec.init_containers {
        let amounts = read(container);
        if is_sidecar(container) {
            add_amounts(&mut together, &amounts);
            add_amounts(&mut sidecars, &amounts);
            continue;
        }
        for (name, amount) in amounts {
            let amount = sidecars.get(&name).map_or(amount, |beside| beside.plus(amount));
            raise(&mut peak, &name, amount);
        }
    }
    for (name, amount) in peak {
        raise(&mut together, &name, amount);
    }
    together
}

fn raise(sums: &mut BTreeMap<String, Quantity>, name: &str, amount: Quantity) {
    match sums.get_mut(name) {
        Some(sum) if amount.minus(*sum).signum() > 0 => *sum = amount,
        Some(_) => {}
        None => drop(sums.insert(name.to_string(), amount)),
    }
}

fn parsed(list: &BTreeMap<String, resource::Quantity>) -> impl Iterator<Item = (&String, Quantity)> {
    list.iter().filter_map(|(name, amount)| Some((name, Quantity::try_from(amount).ok()?)))
}

/// Adds `amounts` to `sums`. A sum is written with the suffixes of its first amount that is not zero.
pub fn add_amounts(sums: &mut Amounts, amounts: &Amounts) {
    for (name, amount) in amounts {
        match sums.get_mut(name) {
            Some(sum) if sum.signum() != 0 => *sum = sum.plus(*amount),
            Some(sum) => *sum = *amount,
            None => drop(sums.insert(name.clone(), *amount)),
        }
    }
}

/// The class that Kubernetes gives this Pod (`status.qosClass`): by its own resources where it states some, else by its
/// containers'. Only CPU and memory count, and only amounts above zero.
pub fn qos_class(pod: &Pod) -> QosClass {
    pod.spec.as_ref().map_or(QosClass::BestEffort, qos_class_of)
}

pub(crate) fn qos_class_of(spec: &PodSpec) -> QosClass {
    if let Some(whole) = spec.resources.as_ref().filter(|whole| !whole.limits.is_empty() || !whole.requests.is_empty())
    {
        return class_of([Some(whole)].into_iter());
    }
    let containers = spec.init_containers.iter().chain(&spec.containers);
    class_of(containers.map(|container: &Container| container.resources.as_ref()))
}

fn class_of<'a>(all: impl Iterator<Item = Option<&'a ResourceRequirements>>) -> QosClass {
    let (mut stated, mut guaranteed) = (false, true);
    for requirements in all {
        let (limits, requests) =
            requirements.map_or_else(Default::default, |r| (amounts(&r.limits), amounts(&r.requests)));
        let has_requests = requests.iter().any(Option::is_some);
        stated |= has_requests || limits.iter().any(Option::is_some);
        guaranteed &= limits.iter().all(Option::is_some) && (!has_requests || requests == limits);
    }
    match (stated, guaranteed) {
        (false, _) => QosClass::BestEffort,
        (true, true) => QosClass::Guaranteed,
        (true, false) => QosClass::Burstable,
    }
}

/// CPU and memory, where they are above zero.
fn amounts(list: &BTreeMap<String, resource::Quantity>) -> [Option<Quantity>; 2] {
    ["cpu", "memory"].map(|name| Quantity::try_from(list.get(name)?).ok().filter(|amount| amount.signum() > 0))
}

/// Whether an init container runs on beside the main ones.
pub fn is_sidecar(init: &Container) -> bool {
    init.restart_policy.as_deref() == Some("Always")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(json: &str) -> PodSpec {
        proto::json::decode::<Pod>(format!(r#"{{"spec":{json}}}"#).as_bytes()).unwrap().value.spec.unwrap()
    }

    fn text(amounts: &Amounts) -> String {
        amounts.iter().map(|(name, amount)| format!("{name}={amount}")).collect::<Vec<_>>().join(",")
    }

    #[test]
    fn requests_count_limits_init_containers_sidecars_and_overhead() {
        let spec = spec(
            r#"{"overhead":{"cpu":"100m"},"resources":{"requests":{"memory":"2Gi"}},
            "initContainers":[{"name":"s","restartPolicy":"Always","resources":{"requests":{"cpu":"1"}}},
                {"name":"i","resources":{"requests":{"cpu":"4"}}}],
            "containers":[{"name":"a","resources":{"limits":{"cpu":"3","memory":"1Gi","a.io/gpu":"1"}}}]}"#,
        );
        assert_eq!(text(&pod_requests(&spec)), "a.io/gpu=1,cpu=5100m,memory=2Gi");
        assert_eq!(text(&pod_limits(&spec)), "a.io/gpu=1,cpu=3100m,memory=1Gi");
    }

    #[test]
    fn a_pod_level_limit_does_not_replace_those_of_containers() {
        let spec = spec(
            r#"{"resources":{"limits":{"cpu":"1m","memory":"1Mi"}},
            "containers":[{"name":"a","resources":{"limits":{"cpu":"3"}}}]}"#,
        );
        assert_eq!(text(&pod_limits(&spec)), "cpu=3");
    }

    #[test]
    fn an_ephemeral_container_gets_the_limits_that_every_container_has() {
        let spec = spec(
            r#"{"ephemeralContainers":[{"name":"debug"}],"containers":[
            {"name":"a","resources":{"limits":{"cpu":"1","memory":"1Gi","a.io/gpu":"1"}}},
            {"name":"b","resources":{"limits":{"memory":"1Gi","a.io/gpu":"1"}}},{"name":"debug"}]}"#,
        );
        assert_eq!(text(&parse_amounts(&of_ephemeral_container(&spec).limits)), "memory=2Gi");
    }

    #[test]
    fn the_class_follows_cpu_and_memory() {
        for (resources, expected) in [
            (r#"{}"#, "BestEffort"),
            (r#"{"requests":{"cpu":"0"}}"#, "BestEffort"),
            (r#"{"requests":{"cpu":"1"}}"#, "Burstable"),
            (r#"{"limits":{"cpu":"1","memory":"1Gi"}}"#, "Guaranteed"),
            (r#"{"limits":{"cpu":"1","memory":"1Gi"},"requests":{"cpu":"1000m","memory":"1Gi"}}"#, "Guaranteed"),
            (r#"{"limits":{"cpu":"1","memory":"1Gi"},"requests":{"cpu":"500m","memory":"1Gi"}}"#, "Burstable"),
        ] {
            let json = format!(r#"{{"spec":{{"containers":[{{"name":"a","resources":{resources}}}]}}}}"#);
            let pod = proto::json::decode::<Pod>(json.as_bytes()).expect("valid JSON").value;
            assert_eq!(qos_class(&pod).to_string(), expected, "{resources}");
        }
    }
}
