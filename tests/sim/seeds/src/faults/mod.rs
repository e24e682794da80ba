//! Injects one fault, waits, and ends it. Each runs on a thread of its own, so faults overlap.

pub mod endless;
mod nodes;
pub mod operations;
mod raft;

use std::thread::sleep;
use std::time::Duration;

use tests::dice::Dice;
use tests::patience::seconds;

use crate::cluster::{Cluster, Stuck, wait_until};
use crate::host::{Condition, DISK_STALL, Host, Role};
use crate::observe::Observer;
use crate::plan::{Fault, Kind, Target, pick};
use crate::record::NodeFault;

/// Each with the most passes before the crash.
const FAILPOINTS: [(&str, u64); 9] = [
    ("log-before-write", 40),
    ("log-before-sync", 40),
    ("log-after-sync", 40),
    ("apply-before-write", 40),
    ("apply-after-write", 40),
    ("watch-before-send", 20),
    ("vote-before-sync", 2),
    ("snapshot-before-rename", 1),
    ("compact-before-write", 1),
];
const INSTALL_FAILPOINTS: [&str; 3] = ["snapshot-before-install", "snapshot-after-install", "purge-before-write"];
const MEMBER_ROLES: [Role; 3] = [Role::Joining, Role::Server, Role::Leaving];

type Conditions = Vec<(usize, Condition)>;

struct Injection<'a> {
    cluster: &'a Cluster,
    observer: &'a Observer,
    /// Never empty.
    hosts: Vec<usize>,
    lasts: Duration,
}

pub fn inject(cluster: &Cluster, observer: &Observer, fault: &Fault) -> Result<(), Stuck> {
    let rng = &mut Dice::seeded(fault.seed);
    let hosts = resolve(cluster, fault.target, rng);
    if hosts.is_empty() {
        Ok(())
    } else {
        Injection { cluster, observer, hosts, lasts: fault.lasts }.run(fault.kind, rng)
    }
}

/// The server with the worst fault, or else the leader, which most faults hit.
pub fn worst_server(cluster: &Cluster) -> usize {
    let leader = raft::leader(cluster, Duration::ZERO);
    let severity = |index: &usize| {
        let host = cluster.host(*index);
        (!host.health().is_healthy, host.health().blocked.len(), Some(*index) == leader)
    };
    cluster.members().into_iter().max_by_key(severity).expect("a cluster has members")
}

/// While there is no leader, a random server stands in for it.
fn resolve(cluster: &Cluster, target: Target, rng: &mut Dice) -> Vec<usize> {
    let leader = match target {
        Target::Leader | Target::Follower | Target::Followers | Target::Minority => {
            raft::leader(cluster, Duration::ZERO)
        }
        Target::NextLeader => raft::leader(cluster, seconds(2)),
        Target::Majority | Target::Servers | Target::Node => None,
    };
    let mut hosts = cluster.with_role(if target == Target::Node { &[Role::Node] } else { &MEMBER_ROLES });
    let wants_leader = !matches!(target, Target::Follower | Target::Followers);
    hosts.sort_by_cached_key(|index| {
        ((Some(*index) == leader) != wants_leader, !cluster.host(*index).is_running(), rng.roll(1 << 31))
    });
    hosts.truncate(match target {
        Target::Leader | Target::NextLeader | Target::Follower | Target::Node => 1,
        Target::Followers => hosts.len().saturating_sub(1),
        Target::Minority => hosts.len() / 2,
        Target::Majority => hosts.len() / 2 + 1,
        Target::Servers => hosts.len(),
    });
    hosts
}

impl Injection<'_> {
    fn run(&self, kind: Kind, rng: &mut Dice) -> Result<(), Stuck> {
        let Injection { cluster, observer, lasts, .. } = *self;
        let delay = Duration::from_millis(pick(rng, &[10, 30, 80, 250, 1_000]));
        // A clock that is further ahead would reject every short-lived certificate.
        let max_jump = cluster.settings.certificate_lifetime.map_or(pick(rng, &[2_000, 70_000, 400_000]), |_| 5_000);
        let offset = |rng: &mut Dice, max: u64| Condition::ClockOffset(rng.roll(2 * max) as i64 - max as i64);
        match kind {
            Kind::Kill => self.take_down("kill", Host::kill),
            Kind::Restart => self.take_down("graceful restart", Host::stop),
            Kind::PowerLoss => self.take_down("power loss", Host::power_off),
            Kind::Failpoint => self.crash_at_failpoint(rng),
            Kind::PowerLossAtSync => {
                let armed = self.hosts.iter().map(|host| (*host, Condition::PowerLossAtSync(rng.roll(4) as u32)));
                self.hold(armed.collect(), || sleep(lasts.max(seconds(2))));
            }
            Kind::SlowDisk if rng.roll(6) == 0 => {
                self.impose("stalled disk", &Condition::SlowDisk(DISK_STALL));
                // The last fsync is still waiting.
                sleep(DISK_STALL);
            }
            Kind::SlowDisk => self.impose("slow disk", &Condition::SlowDisk(delay)),
            Kind::FullDisk => self.fill_disks(rng),
            Kind::Pause => self.impose("pause", &Condition::Paused),
            Kind::ThreadStalls => self.impose("thread stalls", &Condition::Stalls(delay / 2)),
            Kind::ClockJump => self.impose("clock jump", &offset(rng, max_jump)),
            Kind::ClockSkew => {
                self.endure("clock skew", "", cluster.all().map(|host| (host, offset(rng, 3_000))).collect());
            }
            Kind::Partition => self.endure("partition", "", self.cut(|from, to| self.separates(from, to))),
            Kind::OneWayPartition => {
                let (is_outbound, detail) = pick(rng, &[(true, "outbound "), (false, "inbound ")]);
                let links = self.cut(|from, to| self.separates(from, to) && self.hosts.contains(&from) == is_outbound);
                self.endure("one-way partition", detail, links);
            }
            Kind::PartialPartition => {
                let others = resolve(cluster, Target::Servers, rng);
                let Some(other) = others.into_iter().find(|other| *other != self.hosts[0]) else { return Ok(()) };
                let links = self.cut(|from, to| self.separates(from, to) && [from, to].contains(&other));
                self.endure("partial partition", &format!("from {} ", cluster.server(other).name), links);
            }
            Kind::Delay => {
                let links = self.links().filter(|(from, _)| self.hosts.contains(from));
                let delayed = links.map(|(from, to)| (from, Condition::Delayed(cluster.host(to).machine(), delay)));
                self.endure("delay", &format!("of {delay:?} "), delayed.collect());
            }
            Kind::ConnectionReset => {
                self.hosts.iter().for_each(|host| cluster.host(*host).machine().reset_connections());
                cluster.record("connection reset", &self.hosts, "");
            }
            Kind::LeaderTransfer => {
                resolve(cluster, Target::Follower, rng).pop().and_then(|to| raft::transfer_leadership(cluster, to));
            }
            Kind::Compaction => {
                // Late, when the outages of this burst have left some watches behind.
                sleep(lasts);
                raft::compact(cluster, || observer.revision());
            }
            Kind::BrokenNode => self.fail_node(NodeFault::FailsPods, false)?,
            Kind::NodeCrash => self.fail_node(NodeFault::Crash, rng.roll(4) > 0)?,
            Kind::NodeReboot => self.fail_node(NodeFault::Reboot, rng.roll(4) > 0)?,
            Kind::NodeLoss => self.fail_node(NodeFault::Vanish, rng.roll(4) > 0)?,
            Kind::Lag => self.lag(rng),
            Kind::Replacement => operations::replace(cluster, self.hosts[0], rng)?,
            Kind::Restore => operations::restore(cluster, observer, lasts, rng)?,
        }
        Ok(())
    }

    fn take_down(&self, kind: &'static str, end: fn(&mut Host)) {
        let running: Vec<_> = self.hosts.iter().copied().filter(|host| self.cluster.host(*host).is_running()).collect();
        for index in &running {
            let mut host = self.cluster.host(*index);
            end(&mut host);
            host.keep_down(self.lasts);
        }
        if !running.is_empty() {
            self.cluster.record(kind, &running, &format!("for {:?}", self.lasts));
            sleep(self.lasts);
        }
    }

    fn hold(&self, conditions: Conditions, meanwhile: impl FnOnce()) {
        conditions.iter().for_each(|(host, condition)| self.cluster.host(*host).add(condition));
        meanwhile();
        conditions.iter().for_each(|(host, condition)| self.cluster.host(*host).remove(condition));
    }

    fn endure(&self, kind: &'static str, detail: &str, conditions: Conditions) {
        self.cluster.record(kind, &self.hosts, &format!("{detail}for {:?}", self.lasts));
        self.hold(conditions, || sleep(self.lasts));
    }

    fn on_each(&self, condition: &Condition) -> Conditions {
        self.hosts.iter().map(|host| (*host, condition.clone())).collect()
    }

    fn impose(&self, kind: &'static str, condition: &Condition) {
        let detail = match condition {
            Condition::SlowDisk(max) | Condition::Stalls(max) => format!("by up to {max:?} "),
            Condition::ClockOffset(millis) => format!("by {millis:+}ms "),
            _ => String::new(),
        };
        self.endure(kind, &detail, self.on_each(condition));
    }

    fn links(&self) -> impl Iterator<Item = (usize, usize)> {
        let pairs = self.cluster.all().flat_map(|from| self.cluster.all().map(move |to| (from, to)));
        pairs.filter(|(from, to)| from != to)
    }

    /// Whether a link crosses the partition. A minority stays connected; more hosts are also cut off from each other.
    fn separates(&self, from: usize, to: usize) -> bool {
        let (from, to) = (self.hosts.contains(&from), self.hosts.contains(&to));
        from != to || (from && 2 * self.hosts.len() > self.cluster.settings.servers)
    }

    fn cut(&self, is_cut: impl Fn(usize, usize) -> bool) -> Conditions {
        let links = self.links().filter(|(from, to)| is_cut(*from, *to));
        links.map(|(from, to)| (from, Condition::Blocked(self.cluster.host(to).name.clone()))).collect()
    }

    /// Fills the disks twice, because a member responds by releasing its reserved space.
    fn fill_disks(&self, rng: &mut Dice) {
        let free = pick(rng, &[0, 16 << 10, 1 << 20]);
        let full = self.on_each(&Condition::FreeSpace(free));
        self.cluster.record("full disk", &self.hosts, &format!("with {free} bytes free for {:?}", self.lasts));
        self.hold(full.clone(), || {
            sleep(self.lasts / 2);
            self.hold(full, || sleep(self.lasts / 2));
        });
    }

    /// Restarts the first host with a failpoint, which is read only at startup, and waits for the crash.
    fn with_failpoint(&self, point: &str, passes: u64, rng: &mut Dice, provoke: impl FnOnce(&dyn Fn() -> bool)) {
        let host = || self.cluster.host(self.hosts[0]);
        let exits = {
            let mut host = host();
            host.kill();
            host.failpoint = Some(format!("{point}={passes}*off->return"));
            host.loses_power_at_failpoint = rng.roll(3) > 0;
            host.exits
        };
        self.cluster.record("kill", &self.hosts[..1], &format!("to set the failpoint {point}"));
        let has_ended = || host().exits > exits;
        provoke(&has_ended);
        if !wait_until(seconds(5), has_ended) {
            host().failpoint = None;
            host().kill();
            self.cluster.record("kill", &self.hosts[..1], "to clear the failpoint");
        }
    }

    fn crash_at_failpoint(&self, rng: &mut Dice) {
        let ((point, passes), should_lead) = (pick(rng, &FAILPOINTS), rng.roll(4) > 0);
        self.with_failpoint(point, rng.roll(passes), rng, |has_ended| {
            wait_until(seconds(3), || has_ended() || self.cluster.host(self.hosts[0]).is_ready());
            if should_lead && !has_ended() {
                raft::transfer_leadership(self.cluster, self.hosts[0]);
            }
            if point.starts_with("compact") {
                raft::compact(self.cluster, || self.observer.revision());
            }
        });
    }

    fn lag(&self, rng: &mut Dice) {
        let fall_behind = || {
            self.cluster.record("partition", &self.hosts, "until it needs a snapshot");
            self.hold(self.cut(|from, to| self.separates(from, to)), || {
                sleep(self.lasts);
                // The snapshot then lacks the history that the member's watch cache needs.
                raft::compact(self.cluster, || self.observer.revision());
                raft::outrun_log(self.cluster);
            });
        };
        match rng.roll(2) {
            0 => fall_behind(),
            _ => self.with_failpoint(pick(rng, &INSTALL_FAILPOINTS), 0, rng, |_| fall_behind()),
        }
    }
}
