//! Admits a Pod against its node's allocatable resources, before its first container starts.

use std::ops::ControlFlow::{self, Break, Continue};
use std::time::Duration;

use chrono::{TimeDelta, Utc};
use proto::core_v1::Node;

use super::Worker;
use super::life::Blocked;
use crate::node::allocation::{Verdict, WAITING, is_scheduled};
use crate::types::spec;

const RETRY: TimeDelta = TimeDelta::milliseconds(200);
const READ_TIMEOUT: Duration = Duration::from_secs(5);

impl Worker {
    /// `Break`: the Pod waits or has failed, or the plan may be outdated.
    pub(super) async fn admit(&mut self) -> ControlFlow<()> {
        let has_waited = self.lives.iter().flat_map(|life| &life.blocked).any(|blocked| blocked.reason == WAITING);
        let verdict = match self.shared.allocation.claim(&self.name.uid) {
            Verdict::Admit if !has_waited => return Continue(()),
            Verdict::Wait { .. } if !has_waited => Box::pin(self.claim_on_current_node()).await,
            Verdict::Reject { .. } => Box::pin(self.claim_on_current_node()).await,
            verdict => verdict,
        };
        let message = match verdict {
            Verdict::Admit => None,
            Verdict::Unknown => Some("Waiting for the API server to confirm that the node has room".to_owned()),
            Verdict::Wait { resource } => {
                Some(format!("Waiting for {resource}, held by Pods that are stopping or that bypassed the scheduler"))
            }
            Verdict::Reject { reason, message } => {
                if is_scheduled(&self.pod) {
                    self.disrupt(&message);
                }
                self.fail(&reason, message.into());
                None
            }
        };
        let blocked = message.map(|message| Blocked {
            reason: WAITING.to_owned(),
            why: message.into(),
            until: Utc::now() + RETRY,
        });
        self.lives.iter_mut().for_each(|life| life.blocked.clone_from(&blocked));
        Break(())
    }

    /// The Node also has the devices, and the extended resources that an administrator has added.
    async fn claim_on_current_node(&mut self) -> Verdict {
        let (shared, name) = (&self.shared, &spec(&self.pod).node_name);
        let read = tokio::time::timeout(READ_TIMEOUT, shared.client.get::<Node>("", name)).await;
        let Ok(Ok(Node { status: Some(status), .. })) = read else { return Verdict::Unknown };
        shared.allocation.set_allocatable(name, &status.allocatable);
        shared.allocation.claim(&self.name.uid)
    }
}
