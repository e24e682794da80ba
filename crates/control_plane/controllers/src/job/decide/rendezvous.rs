//! Gives the ranks of a gang their port and the address of rank 0. See `api::rendezvous`.

use std::sync::Arc;

use api::job_changes::defaults::COMPLETIONS_ANNOTATION;
use api::kind::Kind;
use api::proto::batch_v1::JobSpec;
use api::proto::core_v1::Pod;
use api::rendezvous::{self, ADDRESS, NO_ADDRESS, PORT, PORTS, RESTARTS_ALL};
use api::{indexes, job_gang, node_features};

use super::fate::Pods;
use super::turn::Turn;
use crate::cache::pod_view::PodView;
use crate::job::template;
use crate::runtime::plan::Write;

/// What a rolling upgrade has yet to replace before a gang can have a rendezvous.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outdated {
    Servers,
    /// The agent of this node, on which the gang could run.
    Agent(String),
}

/// How the Pods that one reconcile creates find each other.
#[derive(Clone, Copy)]
pub(super) enum Meeting {
    NotRequested,
    /// See [`Outdated`].
    Unavailable,
    Port(u16),
}

/// A Pod of the attempt that new Pods would join.
pub fn peer(pods: &[Arc<PodView>]) -> Option<&PodView> {
    pods.iter().map(|pod| &**pod).find(|pod| pod.is_tracked() && pod.holds_resources())
}

/// New Pods do as their peers. A new attempt gets a new port, because gangs can share the ports of a host.
pub(super) fn arrange(turn: &mut Turn<'_>) -> Meeting {
    let snapshot = turn.snapshot;
    if !rendezvous::is_requested(turn.spec) {
        return Meeting::NotRequested;
    }
    if let Some(peer) = peer(&snapshot.pods) {
        return peer.rank.as_ref().map_or(Meeting::Unavailable, |rank| Meeting::Port(rank.port));
    }
    let outdated = match &snapshot.outdated {
        Some(Outdated::Servers) => "every server".to_owned(),
        Some(Outdated::Agent(node)) => format!("the agent on {node}"),
        None => {
            let offset = snapshot.seed % u64::from(PORTS.end - PORTS.start);
            return Meeting::Port(PORTS.start + u16::try_from(offset).expect("it is below the number of ports"));
        }
    };
    let message = format!("The ranks start without MASTER_ADDR and MASTER_PORT; upgrade {outdated}");
    turn.warning("RendezvousUnavailable", &message);
    Meeting::Unavailable
}

/// Makes a new Pod one of the Job's ranks.
pub(super) fn stamp(meeting: Meeting, pod: &mut Pod, job: &JobSpec) {
    let annotations = &mut pod.metadata.get_or_insert_default().annotations;
    let spec = pod.spec.get_or_insert_default();
    // The template may be a copy of another gang's Pod.
    annotations.remove(PORT);
    annotations.remove(ADDRESS);
    annotations.remove(RESTARTS_ALL);
    match meeting {
        Meeting::NotRequested => return,
        // Without these, each rank's `torchrun` would train alone, and succeed.
        Meeting::Unavailable => {
            let sources =
                [(rendezvous::SIZE_VARIABLE, COMPLETIONS_ANNOTATION), (rendezvous::RANK_VARIABLE, indexes::INDEX)];
            for (name, key) in sources {
                template::tell(spec, &template::variable(name, format!("metadata.annotations['{key}']")));
            }
        }
        Meeting::Port(port) => {
            annotations.insert(PORT.to_owned(), port.to_string());
            if job_gang::restarts_whole(job) {
                annotations.insert(RESTARTS_ALL.to_owned(), "true".to_owned());
            }
            if !spec.required_node_features.iter().any(|feature| feature == node_features::RENDEZVOUS) {
                spec.required_node_features.push(node_features::RENDEZVOUS.to_owned());
            }
        }
    }
    annotations.insert(COMPLETIONS_ANNOTATION.to_owned(), job.completions.unwrap_or(1).to_string());
}

/// Copies the address of rank 0 to the ranks that have not started with one. If this writes Pods, the reconcile must end.
pub(super) fn deliver_address(turn: &mut Turn<'_>, pods: &mut Pods<'_>) {
    let mut ranks: Vec<&PodView> = pods.active.iter().copied().filter(|pod| pod.rank.is_some()).collect();
    if ranks.is_empty() {
        return;
    }
    let Some(address) = address(turn, pods) else { return };
    ranks.retain(|pod| {
        let given = pod.rank.as_ref().and_then(|rank| rank.given_address.as_deref());
        given.is_none_or(|given| !pod.has_run && given != address && address != NO_ADDRESS)
    });
    // A large gang takes several Commits, and rank 0 must not finish before the last.
    ranks.sort_by_key(|pod| pod.index == Some(0));
    for pod in ranks {
        if turn.room() == 0 || !turn.may_write(pod) {
            return;
        }
        turn.write(Write::disown(Pod::INFO, &pod.seen(), Vec::new()).annotated(ADDRESS, address));
    }
}

/// `None` while rank 0 is being replaced, or any rank is being prepared. Its peers would time out while it fetches a large checkpoint.
fn address<'a>(turn: &Turn<'_>, pods: &Pods<'a>) -> Option<&'a str> {
    let mut ranks = pods.active.iter().filter_map(|pod| pod.rank.as_deref());
    if ranks.any(|rank| rank.given_address.is_none() && rank.offered_address.is_none()) {
        return None;
    }
    let Some(first) = pods.active.iter().copied().find(|pod| pod.index == Some(0)) else {
        return turn.counted.settled().contains(0).then_some(NO_ADDRESS);
    };
    first.rank.as_ref().map_or(Some(NO_ADDRESS), |rank| rank.offered_address.as_deref())
}
