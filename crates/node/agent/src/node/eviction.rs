//! Which Pod goes when the node is short of something, and which may still come. The order is a kubelet's: first who uses more than it
//! has asked for, among them the least important, among them who uses the most more.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use api::quantity::Quantity;
use api::resources::{QosClass, qos_class, requests_of_containers};
use api::taint::{MEMORY_PRESSURE, NO_SCHEDULE, tolerates};
use proto::core_v1::Pod;

use super::shortage::Shortage;
use super::state::Pressure;
use crate::types::spec;

/// Pods as important as this keep the node itself alive, and stay.
const CRITICAL: i32 = 2_000_000_000;

/// A Pod that runs here, and what it uses of what is short.
#[derive(Clone)]
pub struct Candidate {
    pub pod: Arc<Pod>,
    /// By container.
    pub containers: BTreeMap<String, i64>,
    pub volumes: i64,
    pub cache: Cache,
}

/// A Pod's `nodeCache`, which other Pods may share.
#[derive(Clone, Copy, Default)]
pub struct Cache {
    pub id: u64,
    pub size: i64,
    /// The part that counts as this Pod's usage.
    pub charged: i64,
}

impl Candidate {
    pub fn uid(&self) -> &str {
        crate::types::uid(&self.pod)
    }

    pub fn is_critical(&self) -> bool {
        priority(self) >= CRITICAL
    }

    /// With its part of its cache.
    pub fn usage(&self) -> i64 {
        self.own_usage().saturating_add(self.cache.charged)
    }

    pub fn own_usage(&self) -> i64 {
        self.containers.values().fold(self.volumes, |sum, used| sum.saturating_add(*used))
    }

    pub fn is_mostly_cache(&self) -> bool {
        self.cache.charged > self.own_usage()
    }
}

fn priority(candidate: &Candidate) -> i32 {
    spec(&candidate.pod).priority.unwrap_or_default()
}

/// A cache is freed only with its last Pod, so its Pods share its size. One above `allowance` is the likely cause of the shortage, and
/// counts whole, except for a Pod that cannot free it because a more important one keeps it.
pub fn charge_caches(candidates: &mut [Candidate], allowance: i64) {
    let mut users = BTreeMap::new();
    for candidate in &*candidates {
        let (count, highest) = users.entry(candidate.cache.id).or_insert((0, i32::MIN));
        (*count, *highest) = (*count + 1, priority(candidate).max(*highest));
    }
    for candidate in candidates {
        let Cache { id, size, .. } = candidate.cache;
        candidate.cache.charged = match users[&id] {
            (_, CRITICAL..) => 0,
            (_, highest) if size > allowance && priority(candidate) == highest => size,
            (count, _) => size / count,
        };
    }
}

/// `None`: there is nobody who may go.
pub fn first_to_go<'a>(resource: &str, candidates: &'a [Candidate]) -> Option<&'a Candidate> {
    in_order(resource, candidates).first().copied()
}

/// All that may go, beginning with the first.
pub fn in_order<'a>(resource: &str, candidates: &'a [Candidate]) -> Vec<&'a Candidate> {
    let mut order: Vec<&Candidate> = candidates.iter().filter(|candidate| !candidate.is_critical()).collect();
    order.sort_by_cached_key(|candidate| {
        let requested = requests_of_containers(spec(&candidate.pod)).get(resource).map_or(0, Quantity::value);
        let excess = candidate.usage().saturating_sub(requested);
        (excess <= 0, priority(candidate), Reverse(excess))
    });
    order
}

/// Why a Pod may not come to a node with these conditions, in a kubelet's words.
pub fn refusal(pod: &Pod, pressures: &[Pressure]) -> Option<String> {
    let short: Vec<&str> =
        pressures.iter().filter(|pressure| pressure.holds).map(|pressure| pressure.condition).collect();
    let tolerates = |toleration| tolerates(toleration, MEMORY_PRESSURE, "", NO_SCHEDULE);
    // Who has asked for memory has been promised it.
    let has_place = || qos_class(pod) != QosClass::BestEffort || spec(pod).tolerations.iter().any(tolerates);
    let may_come = short.is_empty()
        || spec(pod).priority.unwrap_or_default() >= CRITICAL
        || (short == ["MemoryPressure"] && has_place());
    (!may_come).then(|| format!("Pod was rejected: The node had condition: [{}]. ", short.join(" ")))
}

/// Whether the taints for these conditions keep the scheduler from sending another such Pod.
pub fn heeds_taints(pod: &Pod, pressures: &[Pressure]) -> bool {
    let mut short = pressures.iter().filter(|pressure| pressure.holds).map(|pressure| pressure.condition);
    short.any(|condition| {
        let taint = api::taint::of_pressure(condition);
        let is_promised = taint == Some(MEMORY_PRESSURE) && qos_class(pod) != QosClass::BestEffort;
        let is_tolerated =
            |key| spec(pod).tolerations.iter().any(|toleration| tolerates(toleration, key, "", NO_SCHEDULE));
        !is_promised && taint.is_some_and(|key| !is_tolerated(key))
    })
}

/// The first sentences of [`message`].
pub fn low_on(shortage: &Shortage) -> String {
    let resource = shortage.signal.resource();
    let Shortage { least, available, .. } = shortage;
    format!("The node was low on resource: {resource}. Threshold quantity: {least}, available: {available}. ")
}

/// Why the Pod goes, in a kubelet's words.
pub fn message(shortage: &Shortage, candidate: &Candidate) -> String {
    let resource = shortage.signal.resource();
    let mut message = low_on(shortage);
    if candidate.is_mostly_cache() {
        let used = match resource {
            "inodes" => format!("{} inodes", candidate.cache.size),
            _ => Quantity::bytes(candidate.cache.size).to_string(),
        };
        return format!("{message}The Pod's shared nodeCache volume was using {used}; later Pods get an empty one. ");
    }
    if !matches!(resource, "memory" | "ephemeral-storage") {
        return message;
    }
    for container in &spec(&candidate.pod).containers {
        let requests = container.resources.as_ref().and_then(|resources| resources.requests.get(resource));
        let request = requests.and_then(|quantity| Quantity::try_from(quantity).ok()).unwrap_or(Quantity::ZERO);
        let used = candidate.containers.get(&container.name).copied().map_or(Quantity::ZERO, Quantity::bytes);
        if used > request {
            let name = &container.name;
            message += &format!(
                "Container {name} was using {used}, request is {request}, has larger consumption of {resource}. "
            );
        }
    }
    if resource == "ephemeral-storage" && candidate.volumes > 0 {
        message += &format!("The Pod's volumes were using {}. ", Quantity::bytes(candidate.volumes));
    }
    message
}

#[cfg(test)]
mod tests {
    use proto::core_v1::{Container, PodSpec, ResourceRequirements};
    use proto::meta_v1::ObjectMeta;
    use proto::resource;

    use super::*;
    use crate::node::shortage::Signal;
    use crate::node::state::State;

    fn candidate(name: &str, priority: i32, request: &str, used: i64) -> Candidate {
        let requests = [("memory".to_owned(), resource::Quantity { string: request.into() })].into();
        let resources = Some(ResourceRequirements { requests, ..ResourceRequirements::default() });
        let container = Container { name: "main".into(), resources, ..Container::default() };
        let pod = Pod {
            metadata: Some(ObjectMeta { name: name.into(), ..ObjectMeta::default() }),
            spec: Some(PodSpec { priority: Some(priority), containers: vec![container], ..PodSpec::default() }),
            ..Pod::default()
        };
        Candidate {
            pod: Arc::new(pod),
            containers: [("main".to_owned(), used << 20)].into(),
            volumes: 0,
            cache: Cache::default(),
        }
    }

    #[test]
    fn the_pods_of_a_cache_go_first_only_if_that_frees_enough() {
        for (mib, highest, expected) in
            [(20, 0, "writer"), (21, 0, "user"), (21, 1, "writer"), (900, 1, "user"), (900, CRITICAL, "writer")]
        {
            let cache = Cache { id: 1, size: mib << 20, charged: 0 };
            let user = |priority| Candidate { cache, ..candidate("user", priority, "0", 1) };
            let mut all = Vec::from([0; 29].map(user));
            all.extend([user(highest), candidate("writer", 0, "0", 10)]);
            charge_caches(&mut all, 20 << 20);
            let first = first_to_go("ephemeral-storage", &all).unwrap();
            assert_eq!(first.pod.metadata.as_ref().unwrap().name, expected, "{mib} {highest}");
        }
    }

    #[test]
    fn who_uses_more_than_it_asked_for_goes_then_the_least_important_then_the_largest() {
        let goes = |candidates: &[Candidate]| {
            first_to_go("memory", candidates).map(|candidate| candidate.pod.metadata.clone().unwrap().name)
        };
        let modest = || candidate("modest", -5, "1Gi", 900);
        let important = || candidate("important", 10, "0", 800);
        let small = || candidate("small", 0, "0", 10);
        let large = || candidate("large", 0, "100Mi", 300);
        let system = || candidate("system", CRITICAL, "0", 9000);
        for (candidates, expected) in [
            (vec![modest(), important(), small(), large(), system()], Some("large")),
            (vec![modest(), important(), small(), system()], Some("small")),
            (vec![modest(), important(), system()], Some("important")),
            (vec![modest(), system()], Some("modest")),
            (vec![system()], None),
            (vec![], None),
        ] {
            assert_eq!(goes(&candidates).as_deref(), expected);
        }
    }

    #[test]
    fn a_node_without_memory_takes_only_who_was_promised_some() {
        let pressures = |short: &[&str]| {
            let mut pressures = State::new(chrono::Utc::now()).pressures;
            pressures.iter_mut().for_each(|pressure| pressure.holds = short.contains(&pressure.condition));
            pressures
        };
        let comes = |candidate: Candidate, short: &[&str]| refusal(&candidate.pod, &pressures(short));
        assert_eq!(comes(candidate("p", 0, "0", 0), &[]), None);
        assert_eq!(comes(candidate("p", 0, "1Gi", 0), &["MemoryPressure"]), None);
        assert_eq!(comes(candidate("p", CRITICAL, "0", 0), &["DiskPressure"]), None);
        let refused = |short: &str| Some(format!("Pod was rejected: The node had condition: [{short}]. "));
        assert_eq!(comes(candidate("p", 0, "0", 0), &["MemoryPressure"]), refused("MemoryPressure"));
        let both = ["MemoryPressure", "DiskPressure"];
        assert_eq!(comes(candidate("p", 0, "1Gi", 0), &both), refused("MemoryPressure DiskPressure"));

        let mut pod = Pod::clone(&candidate("p", 0, "1Gi", 0).pod);
        assert!(heeds_taints(&pod, &pressures(&both)) && heeds_taints(&pod, &pressures(&["PIDPressure"])));
        let tolerant = proto::core_v1::Toleration {
            key: api::taint::DISK_PRESSURE.into(),
            operator: "Exists".into(),
            ..Default::default()
        };
        pod.spec.as_mut().unwrap().tolerations.push(tolerant);
        assert!(!heeds_taints(&pod, &pressures(&both)), "its replacement would be sent here again");
    }

    #[test]
    fn it_is_told_in_kubernetes_words() {
        let mut shortage = Shortage {
            signal: Signal::Memory,
            least: Quantity::parse("100Mi").unwrap(),
            available: Quantity::bytes(91_240 << 10),
        };
        let told = message(&shortage, &candidate("p", 0, "256Mi", 900));
        assert_eq!(
            told,
            "The node was low on resource: memory. Threshold quantity: 100Mi, available: 91240Ki. Container main was \
             using 900Mi, request is 256Mi, has larger consumption of memory. "
        );
        shortage.signal = Signal::Disk;
        let writer = Candidate { volumes: 280 << 20, ..candidate("p", 0, "0", 1) };
        assert!(message(&shortage, &writer).ends_with("The Pod's volumes were using 280Mi. "));
        shortage.signal = Signal::Pids;
        assert!(message(&shortage, &candidate("p", 0, "0", 900)).ends_with("available: 91240Ki. "));
    }
}
