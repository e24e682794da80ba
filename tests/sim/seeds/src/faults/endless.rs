//! The fault of one server that lasts until all work has settled.

use std::time::Duration;

use tests::dice::Dice;

use super::{Conditions, Injection, raft, resolve};
use crate::cluster::Cluster;
use crate::host::Condition;
use crate::observe::Observer;
use crate::plan::{Endless, EndlessKind, NODES_SERVER, Target, Victim};
use crate::record::Event;

/// Its value starts with the name of the holder's server and a dash.
const CONTROLLERS_LOCK: &str = "/registry/raftsman.io/claims/controllers";

pub struct EndlessFault<'a> {
    cluster: &'a Cluster,
    observer: &'a Observer,
    plan: Endless,
    pub host: usize,
    /// The other end of the only link that is cut.
    peer: Option<usize>,
    conditions: Conditions,
}

impl<'a> EndlessFault<'a> {
    /// Only chooses the server, so that commands can connect to it before it fails.
    pub fn choose(cluster: &'a Cluster, observer: &'a Observer, plan: Endless, rng: &mut Dice) -> EndlessFault<'a> {
        let lock_holder = || {
            let holder = observer.value(CONTROLLERS_LOCK)?;
            let holds = |index: &usize| holder.bytes.starts_with(format!("{}-", cluster.host(*index).name).as_bytes());
            Some(cluster.all().find(holds).expect("a server holds the lock"))
        };
        let host = match plan.victim {
            Victim::Leader => resolve(cluster, Target::Leader, rng)[0],
            Victim::Follower => resolve(cluster, Target::Follower, rng)[0],
            Victim::NodesServer => NODES_SERVER,
            Victim::Controllers => lock_holder().unwrap_or_else(|| resolve(cluster, Target::Leader, rng)[0]),
        };
        EndlessFault { cluster, observer, plan, host, peer: None, conditions: Vec::new() }
    }

    pub fn begin(&mut self, rng: &mut Dice) {
        let EndlessFault { cluster, observer, host, .. } = *self;
        let servers = resolve(cluster, Target::Servers, rng);
        let other = *servers.iter().find(|other| **other != host).expect("there are several servers");
        if self.plan.victim == Victim::Controllers {
            raft::transfer_leadership(cluster, other);
        }
        let injection = Injection { cluster, observer, hosts: vec![host], lasts: Duration::MAX };
        let cut_from = |others: &[usize]| {
            let is_outbound = |from, to| from == host && others.contains(&to);
            injection.cut(|from, to| is_outbound(from, to) || is_outbound(to, from))
        };
        let mut detail = String::new();
        let (kind, conditions) = match self.plan.kind {
            EndlessKind::CutFromPeers => ("endless partition from the peers", cut_from(&servers)),
            EndlessKind::CutFromLeader => {
                let leader = raft::leader(cluster, Duration::ZERO).filter(|leader| *leader != host);
                ("endless partition of one link", cut_from(&[*self.peer.insert(leader.unwrap_or(other))]))
            }
            EndlessKind::Pause => ("endless pause", injection.on_each(&Condition::Paused)),
            EndlessKind::Unplugged => {
                let links = cut_from(&Vec::from_iter(cluster.all()));
                ("endless unplugging", [links, injection.on_each(&Condition::CutFromUsers)].concat())
            }
            EndlessKind::HungDisk => ("endless disk hang", injection.on_each(&Condition::HungDisk)),
            EndlessKind::ReadOnlyDisk => ("endless read-only disk", injection.on_each(&Condition::ReadOnlyDisk)),
            EndlessKind::Firewall(firewall) => {
                detail = format!("{firewall:?}");
                ("endless firewall", injection.on_each(&Condition::Firewall(firewall)))
            }
        };
        cluster.record(kind, &self.affected(), &detail);
        conditions.iter().for_each(|(host, condition)| cluster.host(*host).add(condition));
        self.conditions = conditions;
    }

    /// The servers that may be unable to serve. After an election, that can be either end of a cut link.
    pub fn affected(&self) -> Vec<usize> {
        std::iter::once(self.host).chain(self.peer).collect()
    }

    pub fn repair(self) {
        self.conditions.iter().for_each(|(host, condition)| self.cluster.host(*host).remove(condition));
        self.cluster.journal.add(Event::Repaired);
    }
}
