//! The task that keeps the kernel's table equal to the computed one.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::error::Error;
use super::flows::UdpTargets;
use super::inputs::{LocalPods, Settings};
use super::state::{Loaded, Outcome, State, Warn};
use super::sysctls::Record;
use super::table::{self, Table};
use super::{forwarding, host_firewall, kernel, nft};
use crate::cluster_view::View;
use crate::types::REPAIRED;

/// How often we check whether another program has changed nftables.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Changes that no Pod waits for are collected for at least this long.
const COALESCE: Duration = Duration::from_millis(20);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Changes to legacy iptables do not show in the generation.
const HOST_FIREWALL_INTERVAL: Duration = Duration::from_secs(60);
const CONNTRACK_INTERVAL: Duration = Duration::from_secs(10);

const TABLE_RESTORED: &str = "restored the nftables table inet raftsman, which another program had flushed or changed; \
    meanwhile NetworkPolicy was not enforced, and Services and outbound connections may have failed. If the host's firewall \
    runs `flush ruleset`, make it flush only its own tables";
const FORWARDING_UNKNOWN: &str = "an earlier release may have turned net.ipv4.ip_forward on, so this node still routes between \
    its networks for other hosts; if it should not, reboot it or run `sysctl net.ipv4.ip_forward=0`, after which the agent \
    turns forwarding on for Pods only";

/// Never returns.
pub(super) async fn run(state: &State, settings: Settings, warn: Warn) {
    // A table of an earlier run was made for other settings.
    state.outcome.send_replace(Outcome::default());
    let foreign_change = Notify::new();
    let warn = |reason, message: &str| {
        tracing::warn!(reason, "{message}");
        warn(reason, message);
    };
    let syncer = Syncer {
        state,
        settings,
        warn: &warn,
        foreign_change: &foreign_change,
        computed: None,
        loaded: None,
        generation: None,
        cleaned: None,
        record: Record::load(),
        conntrack_checked: None,
        monitor: None,
        is_damaged: false,
    };
    let chains = kernel::installed().unwrap_or_default().chains;
    if syncer.record.baseline.is_none() && !chains.is_empty() && !chains.iter().any(|name| name == forwarding::CHAIN) {
        warn("HostForwarding", FORWARDING_UNKNOWN);
    }
    tokio::join!(syncer.run(), follow_host_firewall(state, &foreign_change, &warn));
}

struct Syncer<'a> {
    state: &'a State,
    settings: Settings,
    warn: &'a (dyn Fn(&'static str, &str) + Sync),
    foreign_change: &'a Notify,
    /// The last table, with the view and the version of the Pods that it was computed from.
    computed: Option<(Arc<View>, u64, Arc<Table>)>,
    /// The last table that was loaded.
    loaded: Option<Arc<Table>>,
    /// The kernel's generation while that table is known to be in place.
    generation: Option<u32>,
    /// The targets for which stale UDP flows were last deleted.
    cleaned: Option<UdpTargets>,
    record: Record,
    conntrack_checked: Option<Instant>,
    /// Open between our own loads, so that it sees only the changes of other programs.
    monitor: Option<kernel::Monitor>,
    /// Another program has changed our table, and it has not been restored yet.
    is_damaged: bool,
}

impl Syncer<'_> {
    async fn run(mut self) {
        let (state, mut views) = (self.state, self.state.view.subscribe());
        loop {
            let started = Instant::now();
            // In this order, the view is at least as new as the one that each waiting Pod has seen.
            let (pods, version) = {
                let wanted = state.wanted.lock();
                (wanted.pods.clone(), wanted.version)
            };
            let view = views.borrow_and_update().clone();
            if let Some(view) = view
                && !self.sync(view, pods, version).await
            {
                sleep(RETRY_DELAY).await;
                continue;
            }
            let pause = COALESCE.max(started.elapsed());
            let change = async {
                sleep(pause).await;
                tokio::select! {
                    Ok(()) = views.changed() => {}
                    () = state.changed.notified() => {}
                    () = sleep(CHECK_INTERVAL) => {}
                }
            };
            tokio::select! {
                () = change => {}
                () = state.awaited.notified() => {}
            }
        }
    }

    /// Returns whether the table is up to date.
    async fn sync(&mut self, view: Arc<View>, pods: LocalPods, version: u64) -> bool {
        let result = self.apply(&view, pods, version).await;
        let mut outcome = Outcome { version, ..Outcome::default() };
        match result {
            Ok(table) => {
                self.delete_stale_flows(&view, &table.udp).await;
                outcome.loaded = self.generation.map(|generation| Loaded { view, version, generation });
            }
            Err(error) => {
                if self.state.outcome.borrow().error.as_ref() != Some(&error) {
                    (self.warn)("FirewallFailed", &error.to_string());
                }
                outcome.loaded = self.generation.and_then(|_| self.state.outcome.borrow().loaded.clone());
                outcome.error = Some(error);
            }
        }
        let problem = outcome.error.as_ref().filter(|_| outcome.loaded.is_none()).map(Error::to_string);
        self.state.problem.send_if_modified(|current| std::mem::replace(current, problem.clone()) != problem);
        let is_done = outcome.error.is_none();
        self.state.outcome.send_replace(outcome);
        is_done
    }

    /// Loads the table, and then sets the sysctls.
    async fn apply(&mut self, view: &Arc<View>, pods: LocalPods, version: u64) -> Result<Arc<Table>, Error> {
        if self.record.capture_baseline()? {
            self.computed = None;
        }
        if self.computed.is_none() && self.record.baseline.is_some() {
            tracing::info!(
                "IP forwarding was off, so this node forwards only for Pods, containers and virtual machines; to make it a \
                 router or VPN gateway, set net.ipv4.ip_forward=1 in /etc/sysctl.d and reboot"
            );
        }
        let table = self.compute(view, pods, version).await?;
        self.install(&table).await?;
        self.loaded = Some(table.clone());
        let mut changed = Vec::from_iter(self.record.enable_forwarding()?);
        if self.conntrack_checked.is_none_or(|at| at.elapsed() >= CONNTRACK_INTERVAL) {
            self.conntrack_checked = Some(Instant::now());
            changed.extend(self.record.raise_conntrack());
        }
        let changed = changed.join(", ");
        match (changed.is_empty(), self.record.is_active) {
            (true, _) => {}
            (false, false) => tracing::info!("set {changed}"),
            (false, true) => (self.warn)(
                REPAIRED,
                &format!("restored {changed}, which another program had lowered; look for the cause in /etc/sysctl.d"),
            ),
        }
        self.record.set_active(true);
        Ok(table)
    }

    async fn compute(&mut self, view: &Arc<View>, pods: LocalPods, version: u64) -> Result<Arc<Table>, Error> {
        if let Some((before, computed_version, table)) = &self.computed
            && *computed_version == version
            && is_same(before, view)
        {
            return Ok(table.clone());
        }
        let (settings, input, baseline) = (self.settings.clone(), view.clone(), self.record.baseline.clone());
        let last = self.computed.as_ref().map(|(_, _, table)| table.clone());
        let table = threads::blocking(move || {
            Arc::new(table::compute(&settings, &input, &pods, baseline.as_ref(), last.as_deref()))
        })
        .await;
        let table = table.map_err(|error| Error::Load(error.to_string()))?;
        let before = self.computed.replace((view.clone(), version, table.clone()));
        for warning in &table.warnings {
            if before.as_ref().is_none_or(|(_, _, before)| !before.warnings.contains(warning)) {
                (self.warn)("FirewallLimitExceeded", warning);
            }
        }
        Ok(table)
    }

    async fn install(&mut self, table: &Arc<Table>) -> Result<(), Error> {
        let before = kernel::generation().map_err(|error| Error::Load(error.to_string()))?;
        let is_same = |loaded: &Arc<Table>| Arc::ptr_eq(loaded, table) || loaded.ruleset == table.ruleset;
        let is_foreign = self.generation != Some(before);
        if !is_foreign && self.loaded.as_ref().is_some_and(is_same) {
            return Ok(());
        }
        if is_foreign {
            // Flows that began while the table was gone have no NAT.
            (self.generation, self.cleaned) = (None, None);
            // The monitor misses what happens during a load, or while no agent runs.
            self.is_damaged |= self.record.is_active && threads::blocking(kernel::is_flushed).await.unwrap_or(false);
        }
        self.is_damaged |= self.monitor.take().is_some_and(kernel::Monitor::saw_our_table);
        let started = Instant::now();
        let loaded = nft::load(&table.ruleset).await;
        self.monitor = kernel::Monitor::open().ok();
        loaded?;
        if std::mem::take(&mut self.is_damaged) {
            (self.warn)(REPAIRED, TABLE_RESTORED);
        }
        tracing::debug!(elapsed = ?started.elapsed(), "loaded the nftables table");
        // If another program made a change meanwhile, the kernel is further, and the next check loads the table again.
        self.generation = Some(before.wrapping_add(1));
        if is_foreign {
            self.foreign_change.notify_one();
        }
        Ok(())
    }

    async fn delete_stale_flows(&mut self, view: &View, targets: &UdpTargets) {
        if self.cleaned.as_ref() == Some(targets) {
            return;
        }
        let (current, range, subnet) = (targets.clone(), view.settings.service_cidr, self.settings.pod_cidr);
        let deleted =
            threads::blocking(move || crate::conntrack::delete(|flow| current.is_stale(flow, range, subnet))).await;
        if let Ok(Err(error)) = deleted {
            tracing::warn!(%error, "cannot delete stale conntrack entries; UDP clients may keep using an old endpoint");
        }
        self.cleaned = Some(targets.clone());
    }
}

/// Whether two views differ at most in their revisions.
fn is_same(one: &View, other: &View) -> bool {
    one.settings == other.settings
        && Arc::ptr_eq(&one.nodes, &other.nodes)
        && Arc::ptr_eq(&one.services, &other.services)
        && Arc::ptr_eq(&one.policies, &other.policies)
        && Arc::ptr_eq(&one.policy_pods, &other.policy_pods)
}

async fn follow_host_firewall(state: &State, foreign_change: &Notify, warn: &(dyn Fn(&'static str, &str) + Sync)) {
    let mut last = host_firewall::Findings::default();
    loop {
        timeout(HOST_FIREWALL_INTERVAL, foreign_change.notified()).await.ok();
        let Some(view) = state.view.current() else { continue };
        let found = threads::blocking(move || host_firewall::reconcile(&view.settings, view.nodes.len() > 1)).await;
        let found = found.unwrap_or_default();
        found.warnings.difference(&last.warnings).for_each(|warning| warn("HostFirewall", warning));
        if !found.missing.is_disjoint(&last.present) {
            warn(REPAIRED, "restored the iptables rules that accept Pod traffic, which another program had removed");
        }
        last = found;
    }
}
