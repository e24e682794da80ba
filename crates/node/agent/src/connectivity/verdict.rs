//! Which nodes to probe next, and what the results so far mean. No I/O; time is counted in rounds.
//!
//! A failure between two nodes does not show whose fault it is. So a node takes itself out of service only if it reaches no
//! node, while two of those do reach others.

use std::collections::BTreeMap;
use std::ops::Bound;

use agent_network::cluster_view::ProbePeer;
use api::cluster_dns::{API_PROXY_PORT, DNS_PORT};
use api::network::{ISOLATED, Settings};

use crate::node::network_problem::Problem;

/// Failed rounds in a row before anything is reported.
const FAILURES: u32 = 3;
/// The same for a silent node. By then, the control plane has noticed if that node is down.
const SILENT_FAILURES: u32 = 7;
/// The same before an isolated node goes out of service. By then, the others have said if they are isolated too.
const ISOLATED_FAILURES: u32 = SILENT_FAILURES + 2;
/// How many failing nodes are probed in every round, besides the next one in turn.
const SUSPECTS_MAX: usize = 2;

type Peers = BTreeMap<String, ProbePeer>;

/// Which paths within the node have failed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LocalFailure {
    pub dns: bool,
    pub api: bool,
    pub service: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerFailure {
    Silent,
    /// Small packets pass, but full-size ones do not.
    LargePackets,
}

/// Each failure is kept with the number of rounds that it has lasted.
#[derive(Debug, Default)]
pub struct History {
    local: Option<(LocalFailure, u32)>,
    suspects: BTreeMap<String, (PeerFailure, u32)>,
    /// Rounds in a row in which every probed node was silent.
    isolated: u32,
    /// The node whose turn it was last.
    cursor: Option<String>,
    /// The node that answered last.
    reached: Option<String>,
}

impl History {
    /// The nodes for the next round. Each node starts after its own name, which spreads the probes evenly.
    pub fn targets(&mut self, own: &str, peers: &Peers) -> Vec<String> {
        self.suspects.retain(|name, _| peers.contains_key(name));
        let is_new = |name: &&String| *name != own && peers.contains_key(*name) && !self.suspects.contains_key(*name);
        let next = if self.isolated == 0 {
            let later = (Bound::Excluded(self.cursor.as_deref().unwrap_or(own)), Bound::Unbounded);
            let next = peers.range::<str, _>(later).chain(peers).map(|(name, _)| name).find(is_new).cloned();
            self.cursor.clone_from(&next);
            next
        } else {
            // Adjacent names often share a rack and its faults. Try the node that last answered, and steps of the golden ratio.
            let spread =
                peers.keys().skip(self.isolated as usize * 617 % 1000 * peers.len() / 1000).chain(peers.keys());
            self.reached.iter().filter(|_| self.isolated % 2 == 1).chain(spread).find(is_new).cloned()
        };
        self.suspects.keys().cloned().chain(next).collect()
    }

    pub fn record_local(&mut self, failure: Option<LocalFailure>) {
        self.local = failure.map(|failure| (failure, self.local.map_or(1, |(_, rounds)| rounds + 1)));
    }

    pub fn record_peers(&mut self, results: Vec<(String, Option<PeerFailure>)>) {
        let is_silent = results.iter().all(|(_, failure)| *failure == Some(PeerFailure::Silent));
        self.isolated = if is_silent && !results.is_empty() { self.isolated + 1 } else { 0 };
        for (name, failure) in results {
            if failure != Some(PeerFailure::Silent) {
                self.reached = Some(name.clone());
            }
            let before = self.suspects.remove(&name).filter(|(before, _)| Some(*before) == failure);
            if let Some(failure) = failure.filter(|_| self.suspects.len() < SUSPECTS_MAX) {
                self.suspects.insert(name, (failure, before.map_or(1, |(_, rounds)| rounds + 1)));
            }
        }
    }

    /// `dns_error` is why cluster DNS could not be started.
    pub fn local_problem(&self, settings: &Settings, dns_error: Option<&str>) -> Option<Problem> {
        let (LocalFailure { dns, api, service }, _) = self.local.filter(|(_, rounds)| *rounds >= FAILURES)?;
        let accept =
            |chains| format!("accept the Pod range {} in the {chains} of the host's firewall", settings.pod_cidr);
        let (reason, target, port) = match (dns, api) {
            (true, _) => ("DNSUnreachable", "cluster DNS", DNS_PORT),
            (false, true) => ("ServiceUnreachable", "the kubernetes Service", API_PROXY_PORT),
            (false, false) => {
                let fix = accept("forward chain");
                let message = format!("Pods cannot reach Services; {fix}, and check that net.ipv4.ip_forward is 1");
                return Some(Problem::unavailable("ServiceUnreachable", message));
            }
        };
        let message = match dns_error {
            Some(error) => format!("Pods cannot reach {target}: {error}"),
            None if service => {
                format!("Pods cannot reach {target} or other Services; {}", accept("input and forward chains"))
            }
            None => format!(
                "Pods cannot reach {target}; {}, and check that raftsman-dns responds on port {port}",
                accept("input chain")
            ),
        };
        Some(Problem::unavailable(reason, message))
    }

    pub fn peer_problem(&self, peers: &Peers, settings: &Settings, mtu: u32) -> Option<Problem> {
        let failing = |kind: PeerFailure, least: u32| -> Vec<&str> {
            let found = self.suspects.iter().filter(|(_, (failure, rounds))| *failure == kind && *rounds >= least);
            found.map(|(name, _)| name.as_str()).collect()
        };
        let (silent, lossy) =
            (failing(PeerFailure::Silent, SILENT_FAILURES), failing(PeerFailure::LargePackets, FAILURES));
        if silent.is_empty() {
            let message = format!(
                "full-size packets are lost between Pods here and on {}, so large transfers hang; fix the MTU of the path, \
                 or restart the agents with a --pod-mtu below {mtu}",
                lossy.join(" and ")
            );
            return (!lossy.is_empty()).then(|| Problem::degraded("LargePacketsLost", message));
        }
        let message = format!(
            "Pods cannot reach Pods on {}; open UDP port {} (VXLAN) between the nodes in every firewall, and check their \
             addresses in `kubectl get nodes -o wide`; the agent of a node behind NAT needs --pod-network=false",
            silent.join(" and "),
            settings.vxlan_port
        );
        if self.isolated < SILENT_FAILURES {
            return Some(Problem::degraded("PeerUnreachable", message));
        }
        let is_connected = |name: &&str| peers.get(*name).is_some_and(|peer| !peer.is_isolated);
        let witnesses = failing(PeerFailure::Silent, FAILURES).into_iter().filter(is_connected).count();
        let is_unavailable = witnesses == SUSPECTS_MAX && self.isolated >= ISOLATED_FAILURES;
        Some(Problem { reason: ISOLATED, message, is_unavailable })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::net::Ipv4Addr;

    use super::PeerFailure::{LargePackets, Silent};
    use super::*;

    fn cluster(nodes: usize, is_isolated: bool) -> Peers {
        (0..nodes).map(|n| (format!("n{n}"), ProbePeer { address: Ipv4Addr::UNSPECIFIED, is_isolated })).collect()
    }

    /// The reason that n0 reports after these rounds, and whether it is out of service.
    fn after(
        history: &mut History,
        rounds: u32,
        peers: &Peers,
        result: impl Fn(&str) -> Option<PeerFailure>,
    ) -> Option<(&'static str, bool)> {
        for _ in 0..rounds {
            let targets = history.targets("n0", peers);
            assert!(targets.len() <= 3, "{targets:?}");
            history.record_peers(targets.iter().map(|name| (name.clone(), result(name))).collect());
        }
        history.peer_problem(peers, &Settings::default(), 1450).map(|problem| (problem.reason, problem.is_unavailable))
    }

    #[test]
    fn a_round_probes_one_node_and_every_other_node_has_its_turn() {
        let (mut history, peers) = (History::default(), cluster(1000, false));
        let probed: Vec<String> = (0..999).flat_map(|_| history.targets("n500", &peers)).collect();
        assert_eq!((probed.len(), BTreeSet::from_iter(&probed).len(), probed[0].as_str()), (999, 999, "n501"));
        assert!(!probed.contains(&"n500".to_owned()));
    }

    #[test]
    fn only_a_node_that_is_shown_to_be_at_fault_goes_out_of_service() {
        let all_silent = |peers| after(&mut History::default(), 20, &peers, |_| Some(Silent));
        assert_eq!(all_silent(cluster(1, false)), None);
        assert_eq!(all_silent(cluster(2, false)), Some((ISOLATED, false)));
        assert_eq!(all_silent(cluster(3, false)), Some((ISOLATED, true)));
        assert_eq!(all_silent(cluster(1000, false)), Some((ISOLATED, true)));
        assert_eq!(all_silent(cluster(1000, true)), Some((ISOLATED, false)), "the port is blocked everywhere");
        let two_silent = |name: &str| ["n1", "n2"].contains(&name).then_some(Silent);
        assert_eq!(
            after(&mut History::default(), 20, &cluster(4, false), two_silent),
            Some(("PeerUnreachable", false))
        );
    }

    #[test]
    fn a_node_that_reaches_its_own_rack_stays_in_service() {
        let (mut history, peers) = (History::default(), cluster(100, false));
        for _ in 0..500 {
            let reported = after(&mut history, 1, &peers, |name| (name < "n7").then_some(Silent));
            assert!(matches!(reported, None | Some(("PeerUnreachable", false))), "{reported:?}");
        }
    }

    #[test]
    fn an_isolated_node_gives_the_others_time_to_report_the_same() {
        let (mut history, peers) = (History::default(), cluster(3, false));
        let reported = [7, 1, 1].map(|rounds| after(&mut history, rounds, &peers, |_| Some(Silent)).unwrap());
        assert_eq!(reported, [(ISOLATED, false), (ISOLATED, false), (ISOLATED, true)]);
    }

    #[test]
    fn a_node_that_goes_down_is_not_reported() {
        let mut history = History::default();
        assert_eq!(after(&mut history, 6, &cluster(2, false), |_| Some(Silent)), None);
        assert_eq!(after(&mut history, 20, &cluster(1, false), |_| Some(Silent)), None);
    }

    #[test]
    fn lost_large_packets_are_a_warning_that_one_success_clears() {
        let (mut history, peers) = (History::default(), cluster(3, false));
        assert_eq!(after(&mut history, 2, &peers, |_| Some(LargePackets)), None);
        assert_eq!(after(&mut history, 20, &peers, |_| Some(LargePackets)), Some(("LargePacketsLost", false)));
        assert_eq!(after(&mut history, 1, &peers, |_| None), None);
    }

    #[test]
    fn a_local_failure_counts_after_three_rounds_in_a_row() {
        let (mut history, dns) = (History::default(), Some(LocalFailure { dns: true, ..LocalFailure::default() }));
        let reported = [dns, dns, None, dns, dns, dns, None].map(|failure| {
            history.record_local(failure);
            history.local_problem(&Settings::default(), None).is_some()
        });
        assert_eq!(reported, [false, false, false, false, false, true, false]);
    }
}
