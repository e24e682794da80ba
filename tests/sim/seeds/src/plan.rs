//! What a seed does: its settings, and its timed faults and actions.

use std::fmt;
use std::time::Duration;

use ::tests::dice::Dice;
use ::tests::patience::seconds;
use ::tests::sim::{Direction, Firewall, Rule};
use serde::{Deserialize, Serialize};

use crate::workload::contention::{Memory, Mix};
use crate::workload::{self, Action, contention, repairs};

/// The seeds from this one on stress queues.
pub const FIRST_QUEUE_SEED: u64 = 1_000_000;
/// The seeds from this one on repair a pipeline instead.
pub const FIRST_PIPELINE_SEED: u64 = 2_000_000;
/// The seeds from this one on are general ones again, each with a server that half works.
pub const FIRST_HALF_FAULT_SEED: u64 = 3_000_000;
/// The index of [`Victim::NodesServer`]. The first server starts as the leader, so this one is a follower.
pub const NODES_SERVER: usize = 1;

/// A range of seeds with a workload of its own.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Family {
    General,
    Queues,
    Pipelines,
}

impl Family {
    pub const ALL: [Family; 3] = [Family::General, Family::Queues, Family::Pipelines];

    pub fn of(seed: u64) -> Family {
        match seed {
            ..FIRST_QUEUE_SEED | FIRST_HALF_FAULT_SEED.. => Family::General,
            FIRST_QUEUE_SEED..FIRST_PIPELINE_SEED => Family::Queues,
            _ => Family::Pipelines,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Plan {
    pub seed: u64,
    pub settings: Settings,
    /// In order of time. Each fault ends by itself, so any subset is a valid plan.
    pub steps: Vec<(Duration, Step)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Settings {
    pub duration: Duration,
    pub servers: usize,
    /// Without nodes, the servers run only the store.
    pub nodes: usize,
    pub snapshot_count: u64,
    pub worker_threads: u64,
    pub certificate_lifetime: Option<Duration>,
    /// Until then, the cluster version is held at the baseline.
    pub upgrade_at: Option<Duration>,
    pub queues: Option<QueueSeed>,
    /// Whether the hosts of nodes fail, with their containers.
    pub has_node_faults: bool,
    pub endless: Option<Endless>,
    /// Whether the work for the checker `progress` runs.
    pub has_probes: bool,
}

/// A fault of one server that lasts until all work has settled. It is not a step, so shrinking keeps it.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Endless {
    pub kind: EndlessKind,
    pub victim: Victim,
    pub at: Duration,
    /// Whether temporary faults happen too.
    pub has_bursts: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub enum EndlessKind {
    /// Nodes and users still reach it.
    CutFromPeers,
    /// If it is the leader itself, it loses the link to one follower.
    CutFromLeader,
    Pause,
    /// It runs on, but nothing reaches it.
    Unplugged,
    HungDisk,
    ReadOnlyDisk,
    Firewall(Firewall),
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub enum Victim {
    /// The one that all nodes use from their start.
    NodesServer,
    /// Raft's leader, which usually also runs the controllers.
    Leader,
    /// The holder of the controllers' lock, just after Raft's leadership has moved to another server.
    Controllers,
    Follower,
}

impl Endless {
    /// The seeds that end in 7 or 9 have one. Each hundred has every kind with every victim.
    fn of_seed(seed: u64, rng: &mut Dice) -> Option<Endless> {
        use EndlessKind::{CutFromLeader, CutFromPeers, HungDisk, Pause, Unplugged};
        if seed >= FIRST_HALF_FAULT_SEED {
            return Some(Endless::half_fault(seed, rng));
        }
        let index = (seed % 100 / 10 * 2) as usize + [7, 9].iter().position(|digit| seed % 10 == *digit)?;
        Some(Endless {
            kind: [CutFromPeers, CutFromLeader, Pause, Unplugged, HungDisk][index % 5],
            victim: [Victim::NodesServer, Victim::Leader, Victim::Controllers, Victim::Follower][index / 5],
            at: rng.millis(5_000..12_000),
            has_bursts: seed / 100 % 2 == 1,
        })
    }

    /// The last digit chooses the fault, and the one before it the victim.
    fn half_fault(seed: u64, rng: &mut Dice) -> Endless {
        use Direction::{Inbound, Outbound};
        let firewall = |rule, direction, port| EndlessKind::Firewall(Firewall { rule, direction, port });
        let any = pick(rng, &[Rule::Drop, Rule::Reject]);
        let large = Rule::DropLargerThan(pick(rng, &[500, 1_400, 4_000]));
        let kind = match seed % 10 {
            0 => firewall(Rule::Drop, Inbound, None),
            1 => firewall(Rule::Reject, Inbound, None),
            2 => firewall(any, Inbound, Some(2380)),
            3 => firewall(any, Inbound, Some(pick(rng, &[2379, 6443]))),
            4 => firewall(any, Outbound, None),
            5 => firewall(Rule::RejectNew, Inbound, None),
            6 => firewall(Rule::RejectNew, Outbound, None),
            7 => firewall(large, Inbound, None),
            8 => firewall(large, Outbound, None),
            _ => EndlessKind::ReadOnlyDisk,
        };
        let tens = (seed / 10 % 10) as usize;
        let victims = [Victim::Leader, Victim::Leader, Victim::NodesServer, Victim::Controllers, Victim::Follower];
        Endless { kind, victim: victims[tens % 5], at: rng.millis(5_000..12_000), has_bursts: tens % 2 == 1 }
    }
}

/// Several invariants of queues are exact only without faults or outside changes, so most queue seeds lack one or both.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub enum QueueSeed {
    /// Users only submit Jobs.
    Undisturbed,
    /// The same, but the only server restarts soon after Jobs have arrived.
    Failover,
    /// Users also drain and cordon nodes, hold queues, and interfere with Jobs.
    Changes,
    /// The same on three servers, with the faults of the other seeds.
    Faults,
    /// Queues of different weights are busy throughout.
    Weights,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Step {
    Fault(Fault),
    Action(Action),
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Fault {
    pub kind: Kind,
    pub target: Target,
    pub lasts: Duration,
    /// Decides the details, such as which follower or which failpoint.
    pub seed: u64,
}

/// Resolved when the fault starts.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub enum Target {
    Leader,
    /// The winner of the next election, as soon as it has won.
    NextLeader,
    Follower,
    Followers,
    Minority,
    Majority,
    Servers,
    Node,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub enum Kind {
    Kill,
    Restart,
    Failpoint,
    PowerLoss,
    PowerLossAtSync,
    SlowDisk,
    FullDisk,
    Partition,
    OneWayPartition,
    /// Cuts the links to only one other server.
    PartialPartition,
    Delay,
    ConnectionReset,
    Pause,
    ThreadStalls,
    ClockJump,
    LeaderTransfer,
    Compaction,
    ClockSkew,
    /// A member misses so many entries that it needs a Raft snapshot.
    Lag,
    Replacement,
    Restore,
    BrokenNode,
    NodeCrash,
    NodeReboot,
    NodeLoss,
}

use Kind::*;
use QueueSeed::*;
use Target::*;

/// Each of these causes an election if it hits the leader.
const OUTAGES: [Kind; 8] = [Kill, Restart, Failpoint, PowerLoss, PowerLossAtSync, Partition, OneWayPartition, Pause];
const DISTURBANCES: [Kind; 9] =
    [SlowDisk, FullDisk, PartialPartition, Delay, ConnectionReset, ThreadStalls, ClockJump, LeaderTransfer, Compaction];
/// The duration of a run in which the control plane gives up a node's Pods. That takes 100 s under one leader.
const LONG: Duration = Duration::from_secs(150);

pub fn pick<T: Copy>(rng: &mut Dice, choices: &[T]) -> T {
    choices[rng.roll(choices.len() as u64) as usize]
}

impl Plan {
    pub fn generate(seed: u64) -> Plan {
        // Hashed, because the sequences of consecutive seeds are correlated.
        let rng = &mut Dice::seeded(Dice::seeded(seed).roll(1 << 31) ^ seed);
        let mut settings = match Family::of(seed) {
            Family::General => Settings::generate(seed, rng),
            Family::Queues => Settings::of_queue_seed(seed),
            Family::Pipelines => return Plan::of_pipeline_seed(seed, rng),
        };
        let Settings { duration, nodes, queues, has_node_faults, .. } = settings;
        let mut faults = if matches!(queues, None | Some(Faults)) { all_faults(rng, &settings) } else { Vec::new() };
        let mut actions = match queues {
            None if nodes == 0 => Vec::new(),
            None => workload::generate(rng, duration, nodes),
            Some(Weights) => contention::weighted(rng, duration),
            Some(kind) => {
                let mix = Mix {
                    has_outside_changes: matches!(kind, Changes | Faults),
                    has_node_faults,
                    memory: Memory::of_seed(seed),
                };
                contention::mixed(rng, duration, mix)
            }
        };
        if queues == Some(Failover) {
            faults = failovers(rng, &actions);
        }
        if has_node_faults {
            faults.extend(node_faults(rng, &settings));
        }
        // This half is independent of the digits, which decide the kind of a seed.
        if nodes > 0 && seed.count_ones() % 2 == 1 {
            workload::retirement::add(rng, &mut actions, queues.is_none().then(|| duration - seconds(5)));
        }
        // A restore undoes work, and a short-lived certificate can expire in an outage and lock a healthy node out.
        settings.has_probes &=
            settings.certificate_lifetime.is_none() && faults.iter().all(|(_, fault)| fault.kind != Restore);
        Plan::new(seed, settings, faults, actions)
    }

    /// One seed in four has three servers. In the others, the controllers' leader changes by a restart of the only one.
    fn of_pipeline_seed(seed: u64, rng: &mut Dice) -> Plan {
        let servers = if seed.is_multiple_of(4) { 3 } else { 1 };
        let settings = Settings {
            servers,
            nodes: 1,
            queues: None,
            has_node_faults: false,
            duration: seconds(40),
            ..Settings::of_queue_seed(seed)
        };
        let actions = repairs::generate(rng, settings.duration);
        let mut faults = failovers(rng, &actions);
        for (_, it) in faults.iter_mut().filter(|_| servers > 1) {
            let kind = pick(rng, &[Kill, Restart, Partition, Pause, LeaderTransfer]);
            *it = fault(rng, kind, Leader, 1_000..5_000);
        }
        Plan::new(seed, settings, faults, actions)
    }

    fn new(seed: u64, settings: Settings, faults: Vec<(Duration, Fault)>, actions: Vec<(Duration, Action)>) -> Plan {
        let mut steps: Vec<_> = faults.into_iter().map(|(at, fault)| (at, Step::Fault(fault))).collect();
        steps.extend(actions.into_iter().map(|(at, action)| (at, Step::Action(action))));
        steps.sort_by_key(|(at, _)| *at);
        Plan { seed, settings, steps }
    }

    /// Keeps the steps with these indices.
    pub fn only(&self, kept: &[usize]) -> Plan {
        let steps = self.steps.iter().enumerate().filter(|(index, _)| kept.contains(index));
        Plan { steps: steps.map(|(_, step)| step.clone()).collect(), ..*self }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:?}", self.settings)?;
        self.steps.iter().enumerate().try_for_each(|(index, (at, step))| match step {
            Step::Fault(Fault { kind, target, lasts, .. }) => {
                writeln!(f, "{index:3} {at:8.3?} {kind:?} of {target:?} for {lasts:?}")
            }
            Step::Action(action) => writeln!(f, "{index:3} {at:8.3?} {action}"),
        })
    }
}

impl Settings {
    fn generate(seed: u64, rng: &mut Dice) -> Settings {
        let endless = Endless::of_seed(seed, rng);
        let (nodes, duration) = match rng.roll(15) {
            _ if endless.is_some() => (pick(rng, &[2, 3]), seconds(40)),
            0..3 => (0, seconds(40)),
            3 => (3, LONG),
            _ => (pick(rng, &[2, 3]), seconds(40 + rng.roll(21))),
        };
        Settings {
            duration,
            servers: pick(rng, &[3, 3, 3, 3, 5]),
            nodes,
            snapshot_count: pick(rng, &[50, 100, 200, 500]),
            worker_threads: pick(rng, &[1, 2]),
            certificate_lifetime: (nodes > 0 && endless.is_none() && rng.roll(6) == 0).then_some(duration),
            upgrade_at: (endless.is_none() && rng.roll(8) == 0).then(|| rng.millis(3_000..12_000)),
            queues: None,
            has_node_faults: false,
            endless,
            has_probes: nodes > 0,
        }
    }

    /// The last digit decides the kind, and the one before it whether nodes fail.
    fn of_queue_seed(seed: u64) -> Settings {
        let kinds =
            [Undisturbed, Failover, Changes, Weights, Faults, Undisturbed, Failover, Changes, Undisturbed, Faults];
        let kind = kinds[(seed % 10) as usize];
        let has_node_faults = kind != Weights && seed / 10 % 10 >= 4;
        Settings {
            // Node faults make work run twice. The faults of three servers need the full time.
            duration: seconds(if has_node_faults && kind != Faults { 30 } else { 40 }),
            servers: if kind == Faults { 3 } else { 1 },
            nodes: contention::NODES.len(),
            snapshot_count: 500,
            worker_threads: 1 + seed / 10 % 2,
            certificate_lifetime: None,
            upgrade_at: None,
            queues: Some(kind),
            has_node_faults,
            endless: None,
            has_probes: false,
        }
    }
}

fn all_faults(rng: &mut Dice, settings: &Settings) -> Vec<(Duration, Fault)> {
    // The single faults include operations that wait for every server.
    if let Some(endless) = settings.endless {
        return if endless.has_bursts { bursts(rng, settings) } else { Vec::new() };
    }
    let (mut faults, singles) = (bursts(rng, settings), single_faults(rng, settings));
    // A member can fall behind only while the others have a quorum.
    for (start, _) in singles.iter().filter(|(_, fault)| fault.kind == Lag) {
        faults.retain(|(at, fault)| *at + fault.lasts < *start || *at > *start + seconds(1));
    }
    faults.extend(singles);
    faults
}

/// Two restarts, each just after an action, such as while the victims of a new Job are being chosen.
fn failovers(rng: &mut Dice, actions: &[(Duration, Action)]) -> Vec<(Duration, Fault)> {
    let restart = |period: std::ops::Range<u64>| {
        let arrivals: Vec<Duration> =
            actions.iter().map(|(at, _)| *at).filter(|at| period.contains(&at.as_secs())).collect();
        let (kind, delay) = (pick(rng, &[Kill, Restart]), pick(rng, &[60, 1_000]));
        (pick(rng, &arrivals) + rng.millis(0..delay), fault(rng, kind, Servers, 10..500))
    };
    [4..12, 22..34].map(restart).to_vec()
}

/// Two outages, and in half of the seeds a broken node. A loss comes first, because it takes 20 s to notice.
fn node_faults(rng: &mut Dice, settings: &Settings) -> Vec<(Duration, Fault)> {
    // A restore waits for every node.
    let first = if settings.servers == 1 && rng.roll(3) == 0 { NodeLoss } else { NodeCrash };
    let second = pick(rng, &[NodeCrash, NodeReboot, NodeReboot]);
    let at = rng.millis(3_000..16_000);
    let mut faults = vec![
        (at, fault(rng, first, Node, 1_000..8_000)),
        (at + rng.millis(0..18_000), fault(rng, second, Node, 1_000..8_000)),
    ];
    if rng.roll(2) == 0 {
        faults.push((rng.millis(0..15_000), fault(rng, BrokenNode, Node, 10_000..30_000)));
    }
    faults
}

fn fault(rng: &mut Dice, kind: Kind, target: Target, millis: std::ops::Range<u64>) -> Fault {
    Fault { kind, target, lasts: rng.millis(millis), seed: rng.roll(1 << 31) }
}

/// Groups of overlapping faults, of a random subset of the kinds: a disturbance, an outage during it, and more outages
/// during the election that follows.
fn bursts(rng: &mut Dice, settings: &Settings) -> Vec<(Duration, Fault)> {
    let outages: Vec<Kind> = (0..2 + rng.roll(5)).map(|_| pick(rng, &OUTAGES)).collect();
    let disturbances: Vec<Kind> = (0..1 + rng.roll(6)).map(|_| pick(rng, &DISTURBANCES)).collect();
    let (mut faults, mut at) = (Vec::new(), rng.millis(500..4_000));
    while at + seconds(3) < settings.duration {
        let spares_servers = settings.duration == LONG && (8..120).contains(&at.as_secs());
        let mut add = |rng: &mut Dice, kinds: &[Kind], targets: &[Target], longest: &[u64]| {
            let (kind, longest) = (pick(rng, kinds), pick(rng, longest));
            // An instant restart is a hard case, but a pause or partition that short would go unnoticed.
            let longest =
                if matches!(kind, Pause | Partition | OneWayPartition) { longest.max(2_000) } else { longest };
            let suits_nodes = settings.nodes > 0 && !matches!(kind, Failpoint | LeaderTransfer | Compaction);
            let target = if suits_nodes && rng.roll(5) == 0 { Node } else { pick(rng, targets) };
            if target == Node || !spares_servers {
                faults.push((at, fault(rng, kind, target, longest / 3..longest)));
            }
            at += rng.millis(0..800);
        };
        for _ in 0..=rng.roll(2) {
            add(rng, &disturbances, &[Leader, Leader, Follower, Followers, Servers], &[3_000, 8_000]);
        }
        let lengths = if settings.nodes > 0 { [30, 2_000, 6_000, 15_000] } else { [30, 500, 2_000, 5_000] };
        match rng.roll(5) {
            0 => add(rng, &outages, &[Majority, Servers], &lengths[..3]),
            _ => add(rng, &outages, &[Leader, Leader, Leader, Minority], &lengths),
        }
        for _ in 0..rng.roll(3) {
            add(rng, &outages, &[NextLeader, NextLeader, Follower, Followers], &lengths[..2]);
        }
        at += rng.millis(if settings.nodes > 0 { 2_000..10_000 } else { 500..3_000 });
    }
    faults
}

/// The faults that are too long or too expensive to repeat.
fn single_faults(rng: &mut Dice, settings: &Settings) -> Vec<(Duration, Fault)> {
    let (mut faults, end) = (Vec::new(), settings.duration.as_millis() as u64);
    let mut add = |one_in, kinds: &[Kind], targets: &[Target], at, lasts| {
        let (kind, target, happens) = (pick(rng, kinds), pick(rng, targets), rng.roll(one_in) == 0);
        faults.extend(happens.then(|| (rng.millis(at), fault(rng, kind, target, lasts))));
        happens
    };
    let node_outages = [Partition, Partition, OneWayPartition, Pause, Kill, PowerLoss];
    add(4, &[ClockSkew], &[Servers], 0..1, end..end + 1);
    if settings.duration == LONG {
        add(1, &node_outages, &[Node], 10_000..20_000, 115_000..130_000);
        return faults;
    }
    if settings.nodes > 0 {
        // Long enough for self-fencing.
        add(3, &node_outages, &[Node], 5_000..end - 28_000, 20_000..30_000);
    }
    let one_in = if settings.nodes > 0 { 8 } else { 2 };
    add(one_in, &[Lag], &[Leader, Follower], 0..end - 10_000, 1_500..3_000);
    // An agent that misses both a restore and a replacement may know none of the remaining servers.
    if !add(8, &[Restore], &[Servers], 5_000..end - 25_000, 1_000..12_000) {
        for _ in 0..2 {
            add(one_in, &[Replacement], &[Leader, Follower], 0..end - 10_000, 0..3_000);
        }
    }
    faults
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hundred_seeds_cover_every_fault_and_setting() {
        let plans: Vec<Plan> = (1..=100).map(Plan::generate).collect();
        for kind in [&OUTAGES[..], &DISTURBANCES, &[ClockSkew, Lag, Replacement, Restore]].concat() {
            let has = |plan: &Plan| plan.steps.iter().any(|step| matches!(step.1, Step::Fault(f) if f.kind == kind));
            assert!((3..80).contains(&plans.iter().filter(|plan| has(plan)).count()), "{kind:?}");
        }
        let any = |holds: fn(&Settings) -> bool| plans.iter().any(|plan| holds(&plan.settings));
        assert!(any(|s| s.nodes == 0) && any(|s| s.servers == 5) && any(|s| s.duration == LONG));
        assert!(any(|s| s.certificate_lifetime.is_some()) && any(|s| s.upgrade_at.is_some()));
        assert_eq!(plans[0], Plan::generate(1));
    }

    #[test]
    fn a_hundred_queue_seeds_cover_every_node_fault() {
        let plans: Vec<Plan> = (FIRST_QUEUE_SEED..).take(100).map(Plan::generate).collect();
        for kind in [BrokenNode, NodeCrash, NodeReboot, NodeLoss] {
            let has = |plan: &Plan| plan.steps.iter().any(|step| matches!(step.1, Step::Fault(f) if f.kind == kind));
            assert!((5..55).contains(&plans.iter().filter(|plan| has(plan)).count()), "{kind:?}");
        }
    }

    #[test]
    fn one_seed_in_five_has_an_endless_fault_in_every_combination() {
        let mut combinations = std::collections::BTreeSet::new();
        for Plan { settings, steps, .. } in (400_000..400_200).map(Plan::generate) {
            let Some(Endless { kind, victim, .. }) = settings.endless else { continue };
            let has_faults = steps.iter().any(|(_, step)| matches!(step, Step::Fault(_)));
            assert!(settings.has_probes && combinations.insert((format!("{kind:?}"), victim as u8, has_faults)));
        }
        assert_eq!(combinations.len(), 40);
        assert_eq!(Plan::generate(FIRST_QUEUE_SEED + 7).settings.endless, None);
    }
}
