//! What the engine needs of the scheduler, in whose pass it runs.

use std::sync::Arc;

use api::cause::Diagnosis;
use api::proto::kueue_v1beta2::ResourceFlavorSpec;
use api::time::Instant;

use crate::kept::{Kept, Phase};
use crate::workload::{Id, Waiting};

/// A waiting workload in one combination of flavors.
#[derive(Clone, Debug)]
pub struct Ask {
    pub id: Id,
    pub waiting: Waiting,
    pub flavors: Vec<Arc<ResourceFlavorSpec>>,
    /// Its Pods end at most this many seconds after their start.
    pub time_limit: Option<i64>,
    /// It competes with unqueued Pods as a Pod that was created at this time.
    pub since: Instant,
    /// The workloads of its pool that have reserved nodes, and whether it may take those nodes if no others have room.
    pub rivals: Vec<(Id, bool)>,
    /// The nodes that an earlier leader has kept for it.
    pub preferred: Vec<String>,
}

/// Why the end of other Pods cannot make a workload fit.
#[derive(Clone, Debug)]
pub struct Obstacle {
    pub why: Diagnosis,
    /// It would not fit even if the nodes were empty and healthy.
    pub never_fits: bool,
    /// It would fit nodes that are cordoned or not ready.
    pub is_temporary: bool,
    pub has_claims: bool,
}

/// Where a workload can start.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Placement {
    /// The Pods for which it gets quota.
    pub count: i32,
    /// The node of each Pod. There are fewer than `count` if the other Pods may start later.
    pub nodes: Vec<String>,
}

/// A Pod on a node, or a stand-in that keeps room for one.
#[derive(Clone, Debug)]
pub struct Occupant {
    pub uid: Id,
    /// Its queued workload, or else the gang that is preempted with it, or else its own UID.
    pub group: Id,
    pub state: Occupancy,
    /// The value of its PriorityClass.
    pub priority: i32,
    /// The seconds that it may take to stop.
    pub grace: i64,
    /// The work that stopping it destroys: its size times the time that it has run.
    pub loss: i128,
    pub since: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Occupancy {
    /// The Pod has not been created or bound yet.
    Expected,
    Running,
    /// It is terminating, or has just ended.
    Leaving,
    /// Its node is not ready, or its grace period is long over.
    Stuck,
}

/// Pods that may be preempted, together or not at all.
#[derive(Clone, Debug)]
pub struct Candidate {
    pub pods: Vec<Id>,
    /// The lowest is taken first: its kind, its priority and its grace period.
    pub rank: (u8, i32, i64),
    /// The sum of [`Occupant::loss`], which decides between equal ranks.
    pub loss: i128,
    pub since: Instant,
}

/// Counters that grow with each change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Versions {
    pub all: u64,
    pub nodes: u64,
    pub storage: u64,
}

/// Whether queue policy allows these candidates, by index, to be preempted together.
pub type Permits<'a> = &'a dyn Fn(&[usize]) -> bool;

/// The nodes and their Pods. The default methods describe nodes that always have room.
#[expect(unused_variables)]
pub trait Nodes {
    fn versions(&self) -> Versions {
        Versions::default()
    }

    /// Places the pending Pods that rank before a Pod of this priority and age. False if the pass is full.
    fn take_turn(&mut self, priority: i32, since: Instant) -> bool {
        true
    }

    /// The most of a resource that is free on any one node that is ready and not cordoned.
    fn headroom(&mut self, resource: &str) -> i128 {
        i128::MAX
    }

    fn obstacle(&mut self, ask: &Ask) -> Option<Obstacle> {
        None
    }

    /// Whether these nodes could never take all its Pods at once, so that it would start with only some.
    fn runs_in_waves(&mut self, ask: &Ask) -> bool {
        false
    }

    /// How many of the nodes that it avoids it may use nevertheless, because the others could not fit it.
    fn dropped_exclusions(&mut self, ask: &Ask) -> usize {
        0
    }

    /// Finds nodes for as many Pods as possible from `least` to `most`, as if the Pods `without` were gone.
    fn fit(&mut self, ask: &Ask, (least, most): (i32, i32), without: &[Id]) -> Option<Placement> {
        Some(Placement { count: most, nodes: Vec::new() })
    }

    /// Whether it has room, but inter-Pod rules or volumes may keep it out.
    fn is_constrained(&mut self, ask: &Ask) -> bool {
        false
    }

    /// Whether some full node would have room for one of its Pods if only the workloads of its pool ran there.
    fn is_crowded_out(&mut self, ask: &Ask, is_in_pool: &dyn Fn(&Id) -> bool) -> bool {
        false
    }

    /// Why it does not fit now.
    fn explain(&mut self, ask: &Ask) -> Diagnosis {
        Diagnosis::default()
    }

    /// Puts stand-ins on the nodes. Those of a preemptor stay until [`Nodes::withdraw`], and others until its Pods replace them.
    fn keep(&mut self, ask: &Ask, placement: &Placement, phase: Phase) {}

    /// Holds free room for up to `count` Pods of an interrupted gang, in place of what it held before.
    fn hold_vacated(&mut self, ask: &Ask, count: i32) {}

    fn release_vacated(&mut self, id: &Id) {}

    /// Moves the stand-ins of admitted workloads off the nodes that no longer take their Pods, as far as others have room.
    /// `reshaped` describes the workloads whose Pods have changed.
    fn relocate(&mut self, reshaped: &[Ask]) {}

    /// Asks for a reservation, unless that has been done. With `at_once` it does not wait for the next review.
    fn reserve(&mut self, ask: &Ask, at_once: bool) {}

    /// The nodes that it has reserved, which are empty until the scheduler has reviewed the request. `None` if it has not asked,
    /// is too young, or has had to yield.
    fn reserved(&self, id: &Id) -> Option<Kept<Vec<String>>> {
        None
    }

    /// The workload of each queued Pod on these nodes.
    fn workloads_on(&self, nodes: &[String]) -> Vec<Id> {
        Vec::new()
    }

    /// The workloads that have reserved nodes.
    fn reservers(&self) -> Vec<Id> {
        Vec::new()
    }

    /// Frees the nodes that are kept for a preemptor or reserver.
    fn withdraw(&mut self, id: &Id) {}

    /// An admitted workload keeps room for at most this many Pods.
    fn resize(&mut self, id: &Id, count: i32) {}

    /// How many Pods of the workload are on nodes.
    fn pods(&self, id: &Id) -> usize {
        0
    }

    /// When time limits end those Pods.
    fn ends(&self, id: &Id) -> Vec<Instant> {
        Vec::new()
    }

    /// The lowest priority among the occupants.
    fn lowest_priority(&self) -> Option<i32> {
        None
    }

    fn occupants(&self) -> Vec<Occupant> {
        Vec::new()
    }

    /// The cheapest candidates, by index, whose end makes room for `count` Pods once the Pods `leaving` are gone.
    fn make_room(
        &mut self,
        ask: &Ask,
        count: i32,
        leaving: &[Id],
        candidates: &[&Candidate],
        permits: Permits<'_>,
    ) -> Option<Vec<usize>> {
        Some(Vec::new())
    }

    /// Deletes Pods for a preemptor.
    fn preempt(&mut self, ask: &Ask, pods: &[Id], why: &str) {}
}

/// For decisions about quota alone, such as forecasts.
pub struct Unlimited;

impl Nodes for Unlimited {}
