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

use api::proto::core_v1::{Container, PodSpec};
use api::proto::resource::Quantity;
use api::quantity;

pub const CPU: &str = "cpu";
pub const MEMORY: &str = "memory";
/// How many Pods a node takes at most; a node that doesn't say takes none, as in Kubernetes.
pub const PODS: &str = "pods";

/// What a container without a request is taken to use when nodes are compared (never when they are filtered):
/// Kubernetes' own figures, so that Pods without requests spread instead of piling up.
const UNSTATED: [(&str, i128); 2] = [(CPU, 100), (MEMORY, 200 << 20)];

/// Amounts by resource name. What isn't there is 0.
///
/// A single amount has at most 63 bits, so sums in 128 bits are exact: subtracting a Pod's request always undoes adding it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Resources(BTreeMap<String, i128>);

impl Resources {
    /// Reads a resource list as it stands in a manifest. What is unreadable or negative counts as 0: validation rejects it.
    pub fn from_list(list: &BTreeMap<String, Quantity>) -> Self {
        let amount = |name: &str, listed| match name {
            CPU => quantity::milli_value(listed).unwrap_or_default(),
            _ => quantity::value(listed).unwrap_or_default(),
        };
        Resources(list.iter().map(|(name, listed)| (name.clone(), i128::from(amount(name, listed).max(0)))).collect())
    }

    pub fn get(&self, name: &str) -> i128 {
        self.0.get(name).copied().unwrap_or_default()
    }

    /// Whether an amount was stated, even if it is 0.
    pub fn has(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    pub fn add(&mut self, other: &Self) {
        self.combine(other, |own, other| own + other);
    }

    pub fn subtract(&mut self, other: &Self) {
        self.combine(other, |own, other| own - other);
    }

    /// The larger of both, resource by resource.
    pub fn raise_to(&mut self, other: &Self) {
        self.combine(other, i128::max);
    }

    fn combine(&mut self, other: &Self, with: fn(i128, i128) -> i128) {
        for (name, amount) in &other.0 {
            match self.0.get_mut(name) {
                Some(own) => *own = with(*own, *amount),
                None => drop(self.0.insert(name.clone(), with(0, *amount))),
            }
        }
    }

    /// The names of the resources of which `self` (a request) wants more than is left of `allocatable`. A resource that is not
    /// asked for is never short, even where more of it is taken than there is.
    pub fn short_of<'a>(&'a self, allocatable: &Self, taken: &Self) -> Vec<&'a str> {
        let wanted = self.0.iter().filter(|(_, amount)| **amount > 0);
        let short = wanted.filter(|(name, amount)| **amount > allocatable.get(name) - taken.get(name));
        short.map(|(name, _)| name.as_str()).collect()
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
        for (name, amount) in UNSTATED {
            resources.0.entry(name.to_owned()).or_insert(amount);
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
    let stated = spec.resources.as_ref().map(|whole| Resources::from_list(&whole.requests)).unwrap_or_default();
    most.0.extend(stated.0.into_iter().filter(|(name, _)| [CPU, MEMORY].contains(&name.as_str())));
    most.add(&Resources::from_list(&spec.overhead));
    most
}

fn requests_of(container: &Container) -> Resources {
    container.resources.as_ref().map(|resources| Resources::from_list(&resources.requests)).unwrap_or_default()
}
