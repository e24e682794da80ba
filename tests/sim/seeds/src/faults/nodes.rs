//! Faults of a node's host. Unlike the faults of its agent, they reach its containers.

use std::thread::sleep;
use std::time::Duration;

use serde_json::json;
use tests::connection::Request;
use tests::node_faults::survivors;

use super::Injection;
use crate::cluster::{RECOVERY, Stuck, wait_until};
use crate::host::Role;
use crate::object::Object;
use crate::record::{Event, NodeFault};

/// How long a shutdown waits for the agent. Every outage is longer.
const AGENT_STOP: Duration = Duration::from_millis(500);

impl Injection<'_> {
    pub(super) fn fail_node(&self, fault: NodeFault, fails_peers: bool) -> Result<(), Stuck> {
        let (cluster, index) = (self.cluster, self.hosts[0]);
        let host = || cluster.host(index);
        let node = host().name.clone();
        match fault {
            NodeFault::FailsPods => host().faults().fail_pods(true),
            _ if !host().is_ready() => return Ok(()),
            _ => self.take_host_down(fault),
        }
        cluster.journal.add(Event::NodeFault { node: node.clone(), fault });
        if fails_peers && fault != NodeFault::FailsPods {
            self.fail_survivors(&node);
        }
        if fault == NodeFault::Vanish {
            self.hasten_loss(&node);
            return Ok(());
        }
        sleep(self.lasts);
        match fault {
            NodeFault::FailsPods => host().faults().fail_pods(false),
            _ => cluster.wait_ready(index)?,
        }
        cluster.journal.add(Event::NodeRecovered { node, fault });
        Ok(())
    }

    fn take_host_down(&self, fault: NodeFault) {
        let host = || self.cluster.host(self.hosts[0]);
        host().keep_down(self.lasts);
        if fault == NodeFault::Reboot {
            host().stop();
            wait_until(AGENT_STOP, || !host().is_running());
            host().machine().sync_disk();
        }
        let mut host = host();
        host.power_off();
        host.faults().add_outage(fault == NodeFault::Reboot);
        if fault == NodeFault::Vanish {
            host.role = Role::Retired;
        }
    }

    fn fail_survivors(&self, node: &str) {
        let [jobs, pods] = ["Job", "Pod"].map(|kind| self.observer.objects(kind));
        for pod in survivors(&jobs, &pods, node) {
            let mut hosts = self.cluster.all().map(|index| self.cluster.host(index));
            hosts.find(|host| host.name == pod.node()).expect("a node has a host").faults().fail_pod(pod);
            self.cluster.journal.add(Event::PeerLost { pod_uid: pod.uid().to_owned(), node: node.to_owned() });
        }
    }

    /// Has its Pods given up as soon as it is unreachable, which saves 80 simulated seconds.
    fn hasten_loss(&self, node: &str) {
        let patch = json!({"metadata": {"annotations": {"raftsman.io/simulate-time-scale": "300"}}});
        let request = Request::write("PATCH", &format!("/api/v1/nodes/{node}"), &patch);
        wait_until(RECOVERY, || request.clone().call(self.cluster.server(0).admin.kubeconfig().as_ref()).is_ok());
    }
}
