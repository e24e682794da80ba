//! Amounts of a node's resources: what a node offers, what a Pod asks for, and the sums between them.
//!
//! CPU counts in millicores, everything else in whole units (bytes, devices). A Pod's request is the most that it
//! needs at any one time:
//!
//! ```text
//!   time ->   init1   init2 | containers run together
//!   cpu         3       1   |   1 + 1          => request = max(3, 1, 1 + 1) = 3
//!   with a sidecar (init container that restarts Always) of 1 started before init2:
//!               3     1 + 1 |   1 + 1 + 1      => request = max(3, 2, 3)     = 3
//! ```

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use api::proto::core_v1::{Container, PodSpec};
use api::proto::resource::Quantity;
use api::quantity;
use parking_lot::Mutex;

use crate::model::pool::{Pool, next_id};

pub const CPU: &str = "cpu";
pub const MEMORY: &str = "memory";
/// The number of Pods. A node that does not state it takes none, as in Kubernetes.
pub const PODS: &str = "pods";

/// What a container without a request is assumed to use when nodes are scored, but not when they are filtered. These are
/// Kubernetes' figures, which make such Pods spread.
const ASSUMED_CPU: i128 = 100;
const ASSUMED_MEMORY: i128 = 200 << 20;

/// Resource names are interned, so they are compared by ID.
static NAMES: LazyLock<Mutex<Pool<Name>>> = LazyLock::new(Mutex::default);

/// The name of a resource other than CPU, memory and Pods.
#[derive(Debug, PartialEq, Eq)]
pub struct Name {
    id: usize,
    text: String,
}

fn intern(name: &str) -> Arc<Name> {
    NAMES.lock().get(name.into(), || Name { id: next_id(), text: name.to_owned() })
}

/// Amounts of resources. A missing resource is 0.
///
/// A single amount has at most 63 bits, so sums in 128 bits are exact: subtracting a Pod's request always undoes adding it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Resources {
    pub cpu: i128,
    pub memory: i128,
    pub pods: i128,
    /// Sorted by the ID of the name, without zeros.
    other: Vec<(Arc<Name>, i128)>,
}

impl Resources {
    /// Parses a resource list. An invalid or negative amount counts as 0; validation rejects it.
    pub fn from_list(list: &BTreeMap<String, Quantity>) -> Self {
        let mut resources = Self::default();
        for (name, listed) in list {
            let amount = if name == CPU { quantity::milli_value(listed) } else { quantity::value(listed) };
            let amount = i128::from(amount.unwrap_or_default().max(0));
            match name.as_str() {
                CPU => resources.cpu = amount,
                MEMORY => resources.memory = amount,
                PODS => resources.pods = amount,
                _ if amount == 0 => {}
                _ => resources.other.push((intern(name), amount)),
            }
        }
        resources.other.sort_unstable_by_key(|(name, _)| name.id);
        resources
    }

    /// The amount of a resource other than CPU, memory and Pods.
    pub fn get(&self, name: &Name) -> i128 {
        self.position(name).map_or(0, |index| self.other[index].1)
    }

    /// The amount of any resource.
    pub fn named(&self, name: &str) -> i128 {
        self.compared([]).find(|(known, ..)| *known == name).map_or(0, |(_, amount, _)| amount)
    }

    /// The extended resources, such as GPUs.
    pub fn extended(&self) -> impl Iterator<Item = &(Arc<Name>, i128)> {
        self.other.iter().filter(|(name, _)| name.text.contains('/'))
    }

    pub fn add(&mut self, other: &Self) {
        self.combine(other, |own, other| own + other);
    }

    pub fn subtract(&mut self, other: &Self) {
        self.combine(other, |own, other| own - other);
    }

    /// Takes the larger amount of each resource.
    pub fn raise_to(&mut self, other: &Self) {
        self.combine(other, i128::max);
    }

    /// Takes the smaller amount of each resource.
    pub fn lower_to(&mut self, other: &Self) {
        self.cpu = self.cpu.min(other.cpu);
        self.memory = self.memory.min(other.memory);
        self.pods = self.pods.min(other.pods);
        self.other.retain_mut(|(name, amount)| {
            *amount = other.get(name).min(*amount);
            *amount != 0
        });
    }

    /// Whether this request fits in what `taken` leaves of `allocatable`. A resource that is not requested is never
    /// short, even where it is overcommitted.
    pub fn fits(&self, allocatable: &Self, taken: &Self) -> bool {
        (self.cpu == 0 || self.cpu <= allocatable.cpu - taken.cpu)
            && (self.memory == 0 || self.memory <= allocatable.memory - taken.memory)
            && (self.pods == 0 || self.pods <= allocatable.pods - taken.pods)
            && self.other.iter().all(|(name, amount)| *amount <= allocatable.get(name) - taken.get(name))
    }

    /// Each requested resource: its name, the request, and its amounts in `others`.
    pub fn compared<'a, const N: usize>(
        &'a self,
        others: [&'a Self; N],
    ) -> impl Iterator<Item = (&'a str, i128, [i128; N])> {
        let common = [
            (CPU, self.cpu, others.map(|other| other.cpu)),
            (MEMORY, self.memory, others.map(|other| other.memory)),
            (PODS, self.pods, others.map(|other| other.pods)),
        ];
        let rest = self.other.iter().map(move |(name, amount)| (&*name.text, *amount, others.map(|it| it.get(name))));
        common.into_iter().chain(rest).filter(|(_, amount, _)| *amount > 0)
    }

    fn position(&self, name: &Name) -> Result<usize, usize> {
        self.other.binary_search_by_key(&name.id, |(known, _)| known.id)
    }

    fn combine(&mut self, other: &Self, with: impl Fn(i128, i128) -> i128) {
        self.cpu = with(self.cpu, other.cpu);
        self.memory = with(self.memory, other.memory);
        self.pods = with(self.pods, other.pods);
        for (name, amount) in &other.other {
            match self.position(name) {
                Ok(index) => self.other[index].1 = with(self.other[index].1, *amount),
                Err(index) => self.other.insert(index, (Arc::clone(name), with(0, *amount))),
            }
        }
        self.other.retain(|(_, amount)| *amount != 0);
    }
}

/// What a Pod asks of its node: the picture above, plus the Pod's own overhead. A request that the Pod states for
/// itself as a whole (`spec.resources`) counts instead of its containers' sum.
pub fn requested(spec: &PodSpec) -> Resources {
    peak(spec, requests_of)
}

/// As [`requested`], with an assumed use for containers that state none: for comparing nodes only.
pub fn expected(spec: &PodSpec) -> Resources {
    peak(spec, |container| {
        let mut resources = requests_of(container);
        let states = |name| container.resources.as_ref().is_some_and(|stated| stated.requests.contains_key(name));
        if !states(CPU) {
            resources.cpu = ASSUMED_CPU;
        }
        if !states(MEMORY) {
            resources.memory = ASSUMED_MEMORY;
        }
        resources
    })
}

fn peak(spec: &PodSpec, requests: impl Fn(&Container) -> Resources) -> Resources {
    let mut sidecars = Resources::default();
    let mut most = Resources::default();
    for container in &spec.init_containers {
        let mut together = sidecars.clone();
        together.add(&requests(container));
        if container.restart_policy.as_deref() == Some("Always") {
            sidecars = together.clone();
        }
        most.raise_to(&together);
    }
    let mut together = sidecars;
    for container in &spec.containers {
        together.add(&requests(container));
    }
    most.raise_to(&together);
    if let Some(whole) = &spec.resources {
        let stated = Resources::from_list(&whole.requests);
        if whole.requests.contains_key(CPU) {
            most.cpu = stated.cpu;
        }
        if whole.requests.contains_key(MEMORY) {
            most.memory = stated.memory;
        }
    }
    most.add(&Resources::from_list(&spec.overhead));
    most.pods = 1;
    most
}

fn requests_of(container: &Container) -> Resources {
    container.resources.as_ref().map(|resources| Resources::from_list(&resources.requests)).unwrap_or_default()
}
