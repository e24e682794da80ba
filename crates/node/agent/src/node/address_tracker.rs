//! Follows the node's address while the agent runs.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use super::address;
use super::network_problem::Problem;
use crate::types::NodeIp;

/// How often an address that still exists is compared with the routes to the servers, which takes DNS lookups.
const DETECT_EVERY: Duration = Duration::from_secs(25);

pub struct AddressTracker {
    current: IpAddr,
    shared: NodeIp,
    /// The URLs of the API servers. `None`: the address is fixed.
    servers: Option<Vec<String>>,
    detected_at: Instant,
    is_present: bool,
    /// An address that the host never had may be that of a NAT gateway.
    was_present: bool,
}

impl AddressTracker {
    /// A node that `is_joined` must be reachable by others, even if it reaches its own server on loopback.
    /// The `previous` agent's address stays as long as it would have without the restart.
    pub fn new(
        explicit: Option<IpAddr>,
        previous: Option<IpAddr>,
        servers: &[String],
        is_joined: bool,
    ) -> AddressTracker {
        let follows = explicit.is_none() && (is_joined || !address::is_one_machine(servers));
        let kept = previous.filter(|ip| follows && address::is_own(*ip));
        let kept = kept.filter(|_| choose(kept, &address::toward(servers)) == kept);
        let current = explicit.or(kept).unwrap_or_else(|| match address::detect(servers) {
            found if found.is_loopback() && is_joined => address::of_this_machine().unwrap_or(found),
            found => found,
        });
        let is_present = address::is_own(current);
        AddressTracker {
            current,
            shared: current.to_string().as_str().into(),
            servers: follows.then(|| servers.to_vec()),
            detected_at: Instant::now(),
            is_present,
            was_present: is_present,
        }
    }

    pub fn current(&self) -> IpAddr {
        self.current
    }

    /// A handle that always has the current address.
    pub fn shared(&self) -> NodeIp {
        self.shared.clone()
    }

    /// Returns the address to use from now on.
    pub async fn check(&mut self, needs_ipv4: bool) -> IpAddr {
        let is_usable = move |ip: &IpAddr| !ip.is_loopback() && (ip.is_ipv4() || !needs_ipv4);
        let kept = Some(self.current).filter(|ip| is_usable(ip) && address::is_own(*ip));
        if let Some(servers) =
            self.servers.clone().filter(|_| kept.is_none() || self.detected_at.elapsed() >= DETECT_EVERY)
        {
            // While the uplink merely waits for DHCP, any other address would be that of a bridge such as docker0.
            let takes_any = !is_usable(&self.current);
            let detect = move || {
                let sources: Vec<IpAddr> = address::toward(&servers).into_iter().filter(is_usable).collect();
                choose(kept, &sources).or_else(|| address::of_this_machine().filter(|ip| takes_any && is_usable(ip)))
            };
            self.current = threads::blocking(detect).await.ok().flatten().unwrap_or(self.current);
            self.shared.set(self.current);
            self.detected_at = Instant::now();
        }
        self.is_present = address::is_own(self.current);
        self.was_present |= self.is_present;
        self.current
    }

    pub fn problem(&self) -> Option<Problem> {
        let fix = match self.servers {
            _ if self.is_present => return None,
            Some(_) => "connect the host to its network, and the agent will use the new address",
            None => {
                "restore it, or restart the agent with the new address as --node-ip, or without --node-ip to follow changes"
            }
        };
        let message = format!("no network interface has the node's address {}; {fix}", self.current);
        Some(Problem {
            reason: "NodeAddressMissing",
            message,
            is_unavailable: self.servers.is_none() && self.was_present,
        })
    }
}

/// `kept` is the current address, if it is still usable. It stays unless the servers are reached from other addresses only, so
/// neither a failed lookup nor a missing route moves a node.
fn choose(kept: Option<IpAddr>, sources: &[IpAddr]) -> Option<IpAddr> {
    let stays = |kept: &IpAddr| sources.contains(kept) || !sources.iter().any(|ip| ip.is_ipv4() == kept.is_ipv4());
    kept.filter(stays).or(sources.first().copied())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_changes_only_for_a_reason() {
        let [old, new, ipv6] = ["192.0.2.1", "192.0.2.2", "2001:db8::1"].map(|ip| ip.parse().unwrap());
        for sources in [&[][..], &[new, old], &[ipv6]] {
            assert_eq!(choose(Some(old), sources), Some(old));
        }
        assert_eq!([choose(Some(old), &[new]), choose(None, &[new, ipv6])], [Some(new); 2]);
    }

    #[test]
    fn a_restart_keeps_the_address_while_the_servers_do_not_resolve() {
        // Without a port, the lookup fails before it sends a query.
        let start = |previous| AddressTracker::new(None, Some(previous), &["https://server".into()], true).current();
        let [own, removed] = ["127.0.0.2", "203.0.113.77"].map(|ip| ip.parse().unwrap());
        assert_eq!(start(own), own);
        assert_ne!(start(removed), removed);
    }

    #[tokio::test]
    async fn a_cluster_on_loopback_and_an_explicit_address_stay() {
        let servers = ["https://127.0.0.1:6443".to_owned()];
        assert!(AddressTracker::new(None, None, &servers, false).check(true).await.is_loopback());
        let foreign = "203.0.113.77".parse().unwrap();
        let mut tracker = AddressTracker::new(Some(foreign), None, &servers, true);
        assert_eq!(tracker.check(true).await, foreign);
        assert!(
            tracker.problem().is_some_and(|problem| !problem.is_unavailable && problem.message.contains("--node-ip"))
        );
    }
}
