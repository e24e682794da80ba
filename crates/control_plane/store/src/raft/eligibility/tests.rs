use super::*;

/// What the network does with a probe.
#[derive(Clone, Copy)]
enum Fate {
    Takes(u32),
    Fails,
    Hangs,
}

const PASSES: Fate = Fate::Takes(0);

struct Running {
    from: usize,
    due: Due,
    fate: Fate,
    ends: u32,
}

/// Members whose IDs are their indices.
struct Cluster {
    members: Vec<Eligibility>,
    observed: Vec<Observed>,
    running: Vec<Running>,
    now: u32,
}

impl Cluster {
    fn new(count: u64) -> Self {
        let observed =
            Observed { voters: (0..count).collect(), is_running: true, has_quorum: true, ..Observed::default() };
        let members = (0..count).map(Eligibility::new).collect();
        let mut cluster = Self { members, observed: vec![observed; count as usize], running: Vec::new(), now: 0 };
        assert!(cluster.run(12, sound).is_empty());
        cluster
    }

    /// Returns the members that would have resigned in any of the rounds.
    fn run(&mut self, rounds: u32, network: impl Fn(usize, usize, Probe) -> Fate) -> Vec<u64> {
        let mut resigned = BTreeSet::new();
        for _ in 0..rounds {
            self.now += 1;
            for from in 0..self.members.len() {
                for due in self.members[from].round(self.observed[from].clone()) {
                    let fate = network(from, due.peer as usize, due.probe);
                    let takes = match fate {
                        Fate::Takes(rounds) => rounds,
                        Fate::Fails => 0,
                        Fate::Hangs => 6,
                    };
                    self.running.push(Running { from, due, fate, ends: self.now + takes });
                }
                self.deliver();
                resigned.extend(self.members.iter().filter(|member| member.should_resign()).map(|member| member.id));
            }
        }
        Vec::from_iter(resigned)
    }

    fn deliver(&mut self) {
        for Running { from, due, fate, .. } in self.running.extract_if(.., |probe| probe.ends <= self.now) {
            let outcome = match fate {
                Fate::Takes(rounds) => {
                    let request = self.members[from].report_to(due.peer);
                    let report = self.members[due.peer as usize].respond(request);
                    Outcome::Response { report, rounds: rounds.into() }
                }
                Fate::Fails => Outcome::Failed,
                Fate::Hangs => Outcome::TimedOut,
            };
            self.members[from].finish(due, outcome);
        }
    }

    fn withholding(&self) -> Vec<u64> {
        self.members.iter().filter(|member| member.withholds_campaigns()).map(|member| member.id).collect()
    }
}

fn fails_if(fails: bool) -> Fate {
    if fails { Fate::Fails } else { PASSES }
}

fn sound(_: usize, _: usize, _: Probe) -> Fate {
    PASSES
}

fn firewalled(_: usize, to: usize, _: Probe) -> Fate {
    fails_if(to == 0)
}

#[test]
fn only_the_faulty_member_stands_back_and_only_while_its_fault_lasts() {
    type Network = fn(usize, usize, Probe) -> Fate;
    let cases: [(Network, MemberFault); 5] = [
        (firewalled, MemberFault::Unreachable),
        (|_, to, probe| fails_if(to == 0 && probe == Probe::Check), MemberFault::Unreachable),
        (|from, _, _| fails_if(from == 0), MemberFault::CannotConnect),
        (
            |from, _, probe| if from == 0 && probe == Probe::Check { Fate::Hangs } else { PASSES },
            MemberFault::LargeMessagesLost,
        ),
        (
            |_, to, probe| if to == 0 && probe == Probe::Check { Fate::Hangs } else { PASSES },
            MemberFault::LargeMessagesLost,
        ),
    ];
    for (network, fault) in cases {
        for count in 3..=5 {
            let mut cluster = Cluster::new(count);
            assert!(cluster.run(4, network).is_empty(), "{fault:?}");
            assert_eq!(cluster.run(6, network), [0], "{fault:?}");
            for _ in 0..100 {
                assert_eq!(cluster.run(1, network), [0]);
                assert_eq!(cluster.withholding(), [0]);
                assert_eq!(cluster.members[0].fault(), Some(fault));
            }
            assert!(cluster.members[1].declines(0));
            cluster.run(10, sound);
            assert!(cluster.run(1, sound).is_empty() && cluster.withholding().is_empty());
        }
    }
}

#[test]
fn each_of_two_faulty_members_names_its_own_fault() {
    let mut cluster = Cluster::new(5);
    let network = |from, to, probe| match (from, to) {
        (0, _) | (_, 0) if probe == Probe::Check => Fate::Hangs,
        _ => fails_if(to == 1),
    };
    assert_eq!(cluster.run(40, network), [0, 1]);
    let faults = [0, 1, 2].map(|member| cluster.members[member].fault());
    assert_eq!(faults, [Some(MemberFault::LargeMessagesLost), Some(MemberFault::Unreachable), None]);
}

#[test]
fn a_restarted_member_learns_of_its_fault_in_the_first_round() {
    let mut cluster = Cluster::new(3);
    cluster.run(12, firewalled);
    cluster.run(100, |from, to, _| fails_if(from == 0 || to == 0));
    cluster.members[0] = Eligibility::new(0);
    assert_eq!(cluster.run(1, firewalled), [0]);
}

#[test]
fn complaints_that_arrive_after_the_repair_are_ignored() {
    let mut cluster = Cluster::new(3);
    cluster.run(12, firewalled);
    let delayed = [1, 2].map(|peer| cluster.members[peer].report_to(0));
    cluster.run(4, sound);
    for report in delayed {
        cluster.members[0].respond(report);
    }
    assert_eq!(cluster.members[0].fault(), None);
}

#[test]
fn an_outage_of_any_length_is_not_a_fault() {
    for rounds in 1..30 {
        let mut cluster = Cluster::new(3);
        assert!(cluster.run(rounds, |from, to, _| fails_if(from == 0 || to == 0)).is_empty());
        assert!(cluster.run(10, sound).is_empty(), "after {rounds} rounds");
    }
}

#[test]
fn a_slow_link_is_not_a_fault() {
    for round_trip in 1..=3 {
        let slow = |from, to, probe| match probe {
            _ if from != 0 && to != 0 => PASSES,
            Probe::Ping => Fate::Takes(round_trip),
            Probe::Check => Fate::Takes(6 * round_trip),
        };
        assert!(Cluster::new(3).run(200, slow).is_empty(), "{round_trip}");
    }
}

#[test]
fn whichever_links_fail_a_member_stands_back_only_for_a_connected_majority() {
    for broken in 0..1_u32 << 9 {
        let is_broken = |from: usize, to: usize| broken >> (3 * from + to) & 1 == 1;
        let works = |one: usize, other: usize| !is_broken(one % 3, other % 3) && !is_broken(other % 3, one % 3);
        let mut cluster = Cluster::new(3);
        let resigned = cluster.run(20, |from, to, _| fails_if(is_broken(from, to)));
        for member in resigned.into_iter().chain(cluster.withholding()).map(|id| id as usize) {
            assert!(!works(member, member + 1) && !works(member, member + 2), "{broken:09b}");
            assert!(works(member + 1, member + 2), "{broken:09b}");
        }
    }
}

#[test]
fn a_faulty_member_campaigns_if_the_others_cannot_lead() {
    let mut cluster = Cluster::new(3);
    cluster.run(12, firewalled);
    cluster.observed[1].is_disk_hung = true;
    cluster.run(6, firewalled);
    assert!(cluster.withholding().is_empty());

    cluster.observed[1].is_disk_hung = false;
    cluster.run(6, firewalled);
    cluster.observed.iter_mut().for_each(|observed| observed.has_quorum = false);
    cluster.run(LEADERLESS_ROUNDS - 1, firewalled);
    assert_eq!(cluster.withholding(), [0]);
    cluster.run(4, firewalled);
    assert!(cluster.withholding().is_empty() && !cluster.members[0].should_resign());
}

#[test]
fn a_leader_that_commits_nothing_resigns_unless_the_followers_are_at_fault() {
    let mut cluster = Cluster::new(3);
    cluster.observed[0].is_stalled_leader = true;
    assert!(cluster.run(STALLED_ROUNDS - 1, sound).is_empty());
    assert_eq!(cluster.run(1, sound), [0]);

    let mut cluster = Cluster::new(3);
    cluster.observed[0].is_stalled_leader = true;
    cluster.observed[1].is_disk_hung = true;
    assert!(cluster.run(100, sound).is_empty());
}
