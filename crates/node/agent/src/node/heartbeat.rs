//! Keeps the nodes alive for the control plane and for the shims: acquires and renews the Leases, and reports the Nodes' status.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use chrono::{DateTime, Utc};
use client::Client;
use pacing::Throttle;
use tokio::sync::Notify;

use super::Identity;
use super::fitness::Fitness;
use super::holder::{Claimant, NameInUse};
use super::lease::{LeaseKeeper, Renewed};
use super::renewal_file::RenewalFile;
use super::state::State;
use crate::metrics::Metrics;
use crate::silence::Renewals;

const RETRY: Duration = Duration::from_secs(1);
/// Node statuses carry little news; the lease is the sign of life.
const REPORT_EVERY: Duration = Duration::from_secs(300);
/// How long a report may hold up the next renewal, and how much longer for each node.
const REPORT_WITHIN: Duration = Duration::from_secs(5);
const REPORT_WITHIN_EACH: Duration = Duration::from_millis(20);
/// After an outage this long the control plane may have marked the nodes as unknown.
const OUTAGE: Duration = Duration::from_secs(30);

pub struct Heartbeat<'a> {
    client: &'a Client,
    identity: &'a Identity,
    leases: LeaseKeeper,
    lease_warnings: Throttle,
    report_warnings: Throttle,
    metrics: Arc<Metrics>,
    failed: Arc<Notify>,
    pub fitness: Arc<Fitness>,
    /// The state before the report that completed the registration.
    registered: State,
}

impl<'a> Heartbeat<'a> {
    /// `failed` is notified whenever a registration or a renewal fails.
    pub fn new(
        client: &'a Client,
        identity: &'a Identity,
        claimant: Claimant,
        metrics: Arc<Metrics>,
        failed: Arc<Notify>,
        fitness: Arc<Fitness>,
    ) -> Heartbeat<'a> {
        let leases = LeaseKeeper::new(client.clone(), claimant, &identity.names);
        Heartbeat {
            client,
            identity,
            leases,
            lease_warnings: Throttle::default(),
            report_warnings: Throttle::default(),
            metrics,
            failed,
            fitness,
            registered: identity.state.borrow().clone(),
        }
    }

    pub fn metrics(&self) -> &Arc<Metrics> {
        &self.metrics
    }

    /// Registers the nodes and acquires their Leases. The status of an existing Node is written only then, because until then
    /// it may be another agent's.
    pub async fn acquire(&mut self) -> Result<(), NameInUse> {
        self.fitness.first_result().await;
        let mut is_registered = false;
        loop {
            if !is_registered {
                match super::create(self.client, self.identity, Utc::now()).await {
                    Ok(()) => is_registered = true,
                    Err(error) if self.report_warnings.allows(Instant::now()) => {
                        tracing::warn!(%error, "cannot register this node; retrying");
                    }
                    Err(_) => {}
                }
            }
            if is_registered {
                let renewed = self.renew().await?;
                self.registered = self.identity.state.borrow().clone();
                if renewed.all_at.is_some() && self.report().await {
                    return Ok(());
                }
                is_registered = !renewed.unregistered;
            } else {
                self.failed.notify_one();
            }
            tokio::time::sleep(RETRY).await;
        }
    }

    pub fn took_over_at(&self) -> Option<DateTime<Utc>> {
        self.leases.took_over_at()
    }

    /// Renews the leases, and reports the nodes' statuses now and then and whenever the control plane needs to be told. Returns
    /// only when another agent has taken a node over.
    pub async fn keep(mut self, lease_file: &Path, renewals: &Renewals) -> NameInUse {
        let (mut reported, mut renewed) = (Instant::now(), Instant::now());
        let mut state = self.identity.state.clone();
        let mut told = self.registered.clone();
        let fitness = self.fitness.clone();
        let mut renewal_file = RenewalFile::new(lease_file, renewals, &fitness.disk);
        let mut is_due = false;
        let mut was_alive = true;
        loop {
            let result = match self.renew().await {
                Ok(result) => result,
                Err(refused) => return refused,
            };
            if let Some(sent) = result.all_at {
                renewal_file.record(sent).await;
            }
            let is_alive = result.all_at.is_some();
            let now = state.borrow().clone();
            // A single node learns its status from each renewal. Thousands of needless reports would prolong an outage.
            let may_be_unknown = self.identity.names.len() > 1 && renewed.elapsed() >= OUTAGE;
            is_due |= result.doubted || may_be_unknown || reported.elapsed() >= REPORT_EVERY;
            if is_alive {
                renewed = Instant::now();
            }
            if result.rolled_back {
                is_due = true;
                renewals.suspect_rollback();
            }
            if ((is_alive && (is_due || now != told)) || result.unregistered) && self.report().await {
                (reported, told, is_due) = (Instant::now(), now, false);
            }
            // Not sooner, for an API server that takes no report may take the next one.
            tokio::time::sleep(RETRY).await;
            let mut pause = if is_alive { renewals.renew_every().saturating_sub(RETRY) } else { Duration::ZERO };
            if !std::mem::replace(&mut was_alive, is_alive) {
                // An outage ends for all nodes at once. Without jitter they would renew in the same second from then on.
                pause = pause.mul_f64(rand::random());
            }
            // In time for the next renewal, or as soon as there is something to tell.
            let _ = tokio::time::timeout(pause, state.wait_for(|now| *now != told)).await;
        }
    }

    async fn renew(&mut self) -> Result<Renewed, NameInUse> {
        let begun = Instant::now();
        let mut renewed = self.leases.renew().await;
        self.metrics.lease_renewal(renewed.all_at.is_some(), begun.elapsed());
        if let Some(refused) = renewed.refused.take() {
            return Err(refused);
        }
        if let Some(mut node) = renewed.node.take().filter(|_| renewed.all_at.is_some()) {
            if !self.fitness.devices.restore(&mut node) {
                self.fitness.observe(&node);
            } else if let Ok(Ok(stored)) = tokio::time::timeout(REPORT_WITHIN, self.client.update(*node)).await {
                self.fitness.observe(&stored);
            } else if self.report_warnings.allows(Instant::now()) {
                tracing::warn!("cannot restore the Node's spec.disabledDevices; the devices stay disabled; retrying");
            }
        }
        if renewed.error.is_some() {
            self.failed.notify_one();
        }
        match &renewed.error {
            Some(error) if self.lease_warnings.allows(Instant::now()) => {
                tracing::warn!(%error, "the node's lease was not renewed; retrying every second");
            }
            None if self.lease_warnings.reset() => tracing::info!("the node's lease was renewed"),
            _ => {}
        }
        Ok(renewed)
    }

    /// False: it could not be reported. Renewals wait for it, so it must not take long.
    async fn report(&mut self) -> bool {
        let within = REPORT_WITHIN + REPORT_WITHIN_EACH * u32::try_from(self.identity.names.len()).unwrap_or(u32::MAX);
        let server = self.client.server();
        self.leases.expect_node_change();
        let error = match tokio::time::timeout(within, super::register(self.client, self.identity, Utc::now())).await {
            Ok(Ok(())) => return true,
            Ok(Err(error)) => error.to_string(),
            Err(_) => {
                self.client.move_on(&server);
                format!("{} did not respond", server.url)
            }
        };
        if self.report_warnings.allows(Instant::now()) {
            tracing::warn!(%error, "cannot report this node's status");
        }
        false
    }
}
