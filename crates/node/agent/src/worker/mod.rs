//! One task per Pod, the only one that starts, stops and reports its containers.
//!
//! ```text
//!   mailbox (newest Pod) ──┐
//!   ends of containers  ───┼──▶ decide ──▶ sandbox, start, stop ──▶ status, when it changed ──▶ sleep
//!   time                ───┘
//!                        over: drain ──▶ seal results ──▶ last status stored ──▶ deleted? remove the object ──▶ the worker ends
//! ```
//!
//! What happened before this process began comes from the runtime's records, so a worker does not know whether it is the
//! Pod's first.

mod admit;
mod archive;
pub mod backoff;
mod checkpoint_copies;
pub mod conditions;
mod copying;
pub mod decide;
mod disk;
mod drain;
mod ephemeral;
mod eviction;
mod files;
mod fitness;
mod freezing;
pub mod life;
mod lost_exit;
pub mod mailbox;
mod ping;
mod provisional;
mod quick_end;
mod recovery;
mod relocation;
mod rendezvous;
mod stall;
mod start;
pub mod status;
mod stop;
mod sync;
mod task_checkpoint;
mod transfers;
mod waiting_results;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use agent_network::dns;
use api::cause::{CauseType, Diagnosis};
use api::meta::Object;
use api::silence::{ends_after, fence_grace};
use chrono::{DateTime, TimeDelta, Utc};
use decide::{AFTER_SHIMS, Circumstances, Plan, Silence, Step, decide, grace_of};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use life::Life;
use mailbox::{Mailbox, News};
use proto::core_v1::Pod;
use shim::clock::boot_ns;

use crate::health::{self, Check, Checks};
use crate::launch::downward::Facts;
use crate::metrics::{EMPTY_DIR_LIMIT, PodMetrics};
use crate::node::residents::{Notice, Seat};
use crate::report::PodName;
use crate::runtime::last_words;
use crate::sandbox::{Sandbox, Upkeep};
use crate::shared::Shared;
use crate::silence::{Short, Standing, start_window};
use crate::types::{EVICTED, Exit, Health, Member, NodeFacts, Role, Run, StartId, is_terminal, members, spec};

/// The grace period of a Pod that was removed while no agent watched it.
pub const ORPHAN_GRACE: Duration = Duration::from_secs(10);

type End = Pin<Box<dyn Future<Output = (usize, Exit)> + Send>>;

/// How a worker ended.
#[derive(Debug, PartialEq)]
pub enum Finished {
    /// The Pod's last status is stored; its object may stay for long.
    Reported,
    /// The Pod's object is gone. What it has left is still there.
    Gone,
}

struct Worker {
    shared: Arc<Shared>,
    node: Arc<NodeFacts>,
    mailbox: Mailbox,
    name: PodName,
    /// As last heard of, but with the status as last reported: that is what the next one builds on.
    pod: Pod,
    lives: Vec<Life>,
    sandbox: Sandbox,
    fetch: transfers::Fetch,
    copying: copying::Copying,
    checks: Checks,
    node_check: ping::NodeCheck,
    /// A container has failed and will restart in place, and the node has not been checked since.
    has_unchecked_failure: bool,
    metrics: PodMetrics,
    ends: FuturesUnordered<End>,
    since: DateTime<Utc>,
    /// See [`Circumstances::stopping_since`].
    stopping_since: Option<Duration>,
    /// When the last container had exited for good. The drain that follows does not count toward `activeDeadlineSeconds`.
    exited_at: Option<DateTime<Utc>>,
    /// A hash of the status last reported: equal ones are not sent again.
    reported: Option<u64>,
    /// The API lacks the current status, although it may have been reported before.
    must_report: bool,
    /// The API has shown the Pod as started on this node, so an agent that takes the node over would not start it again.
    is_accepted: bool,
    gone: bool,
    /// It is among the node's recent Pods, or had finished before this worker began.
    is_counted: bool,
    /// See [`provisional`].
    is_provisional: bool,
    /// Set from just before the first start until the final status.
    keeps_checkpoint: bool,
    /// How long its containers may live after a renewal of the node's lease; `None`: for ever.
    ends_after: Option<Duration>,
    /// How long before that they get their stop signal.
    fence_grace: Duration,
    _short: Option<Short>,
    /// `None`: the runtime is simulated.
    seat: Option<Seat>,
}

/// Runs a Pod to its end. `is_provisional`: `pod` is from a checkpoint.
#[tracing::instrument(name = "pod", level = "debug", skip_all, fields(namespace = %pod.namespace(), name = %pod.name()))]
pub async fn run(
    shared: Arc<Shared>,
    node: Arc<NodeFacts>,
    mut pod: Pod,
    mailbox: Mailbox,
    seat: Option<Seat>,
    mut is_provisional: bool,
) -> Finished {
    if is_provisional && shared.containers.runtime.recover(&pod).await.is_ok_and(|runs| runs.is_empty()) {
        // Nothing has started, so the Pod is treated as new.
        let News::Changed(listed) = mailbox.take().await else { return Finished::Gone };
        (pod, is_provisional) = (*listed, false);
    }
    if !is_provisional {
        // An agent that was paused and replaced still receives Pods. It must neither start them nor report them as lost.
        shared.renewals.exclusive().await;
        shared.containers.take_in(&mut pod);
        ephemeral::append(pod.spec.get_or_insert_default(), &[]);
    }
    let metadata = pod.metadata.clone().unwrap_or_default();
    let name = PodName { namespace: metadata.namespace, name: metadata.name, uid: metadata.uid };
    let lives = vec![Life::default(); members(spec(&pod)).count()];
    let started = pod.status.as_ref().and_then(|status| api::time::opt(&status.start_time));
    let ends_after = ends_after(&spec(&pod).tolerations);
    let fence_grace = fence_grace(&spec(&pod).tolerations, grace_of(&pod).to_std().unwrap_or_default());
    let _short = shared.renewals.take_in(ends_after.map(|after| after.saturating_sub(fence_grace)));
    let mut worker = Worker {
        is_counted: pod.status.as_ref().is_some_and(|status| is_terminal(&status.phase)),
        metrics: PodMetrics::new(shared.metrics.clone()),
        sandbox: Sandbox::new(shared.containers.sandboxes.clone()),
        shared,
        node,
        mailbox,
        name,
        pod,
        lives,
        checks: Checks::default(),
        node_check: ping::NodeCheck::default(),
        has_unchecked_failure: false,
        fetch: transfers::Fetch::NotStarted,
        copying: copying::Copying::default(),
        ends: FuturesUnordered::new(),
        since: started.unwrap_or_else(Utc::now),
        stopping_since: None,
        exited_at: None,
        reported: None,
        must_report: false,
        is_accepted: started.is_some() && !is_provisional,
        is_provisional,
        keeps_checkpoint: false,
        gone: false,
        ends_after,
        fence_grace,
        _short,
        seat,
    };
    worker.recover().await;
    worker.leave_if_asked(true).await;
    worker.check_in();
    worker.keeps_checkpoint = !worker.has_ended() && worker.lives.iter().any(|life| life.starts > 0);
    worker.work().await
}

impl Worker {
    async fn work(&mut self) -> Finished {
        loop {
            if std::mem::take(&mut self.has_unchecked_failure) {
                Box::pin(self.check_node_before_restart()).await;
            }
            let standing = self.catch_up().await;
            self.leave_if_asked(false).await;
            self.node_check.begin(&self.pod, &self.shared.fitness, self.awaits_verdict());
            self.observe_freezes(standing);
            let next_check = self.check_output();
            let mut plan = decide(&self.pod, &self.lives, self.circumstances(standing));
            next_check.into_iter().for_each(|at| plan.wake_before(at));
            for step in &plan.steps {
                if !self.carry_out(step, &plan, standing.tenure()).await {
                    break;
                }
            }
            let has_exits = self.take_ended();
            if plan.steps.iter().any(|step| matches!(step, Step::Start { .. })) {
                // Its outcome decides what comes next.
                self.report_when_it_matters();
                self.wait_for_quick_end().await;
                continue;
            }
            if plan.over {
                self.shared.allocation.release(&self.name.uid);
                self.copying.stop().await;
                if self.exited_at.is_none() && !self.shared.containers.runtime.is_simulated() {
                    self.release_files().await;
                    Box::pin(self.drain()).await;
                }
                if self.is_provisional {
                    self.shared.renewals.exclusive().await;
                    continue;
                }
                if api::files::stored(spec(&self.pod)).is_some() {
                    Box::pin(self.store_files()).await;
                }
                Box::pin(self.flag_large_logs()).await;
                Box::pin(self.note_unhealthy_node()).await;
                if let Some(finished) = self.finish().await {
                    return finished;
                }
                continue;
            }
            self.keep_copying();
            let mut node_ip = self.node.ip.subscribe();
            self.report(false);
            if has_exits {
                // The plan is outdated, and without a server no status update comes back to wake the worker.
                continue;
            }
            tokio::select! {
                () = self.sleep(&plan) => {}
                _ = node_ip.changed() => {}
            }
        }
    }

    fn circumstances(&self, standing: Standing) -> Circumstances {
        let (now, boot_ns) = (Utc::now(), boot_ns());
        let boot = Duration::from_nanos(boot_ns);
        let left = self.ends_after.and_then(|after| standing.left(after.saturating_add(AFTER_SHIMS), boot_ns));
        let silence = Silence {
            may_begin: standing.may_begin(self.start_window(), boot_ns),
            ends_at: left.and_then(|left| now.checked_add_signed(TimeDelta::from_std(left).ok()?)),
            thaws_before: if self.is_provisional { Duration::ZERO } else { standing.thaws_before(boot_ns) },
        };
        Circumstances { now, boot, since: self.since, stopping_since: self.stopping_since, silence }
    }

    fn start_window(&self) -> Option<Duration> {
        start_window(
            self.ends_after.map(|after| after.saturating_sub(self.fence_grace)),
            self.is_accepted && !self.is_provisional,
        )
    }

    fn has_started(&self) -> bool {
        self.lives.iter().any(|life| life.starts > 0)
    }

    fn belongs_to_job(&self) -> bool {
        self.pod.meta().owner_references.iter().any(|owner| owner.controller == Some(true) && owner.kind == "Job")
    }

    fn has_ended(&self) -> bool {
        self.pod.status.as_ref().is_some_and(|status| is_terminal(&status.phase))
    }

    /// Takes the exits that are ready, and returns whether there were any.
    fn take_ended(&mut self) -> bool {
        let running = self.ends.len();
        while let Some(Some((index, exit))) = futures::FutureExt::now_or_never(self.ends.next()) {
            self.ended(index, exit);
        }
        self.ends.len() < running
    }

    /// Saves the write of `Running`, which every watcher of the Pod would decode, if the final status follows anyway.
    async fn wait_for_quick_end(&mut self) {
        if self.lives.len() != 1 || self.ends.is_empty() {
            return;
        }
        let id = self.start_id(0, self.lives[0].starts.saturating_sub(1));
        let runtime = &self.shared.containers.runtime;
        if let Some(Some((index, exit))) = quick_end::wait(self.ends.next(), || runtime.has_exited(&id)).await {
            self.ended(index, exit);
        }
    }

    fn ended(&mut self, index: usize, mut exit: Exit) {
        tracing::debug!(index, code = exit.code, reason = exit.reason, "a container has exited");
        let life = &self.lives[index];
        self.blame_freeze(index, &self.start_id(index, life.starts.saturating_sub(1)), &mut exit);
        if let Some(condemned) = life.health.condemned.filter(|_| life.stop_by.is_some()) {
            condemned.cause.word().clone_into(&mut exit.failed_check);
        }
        let member = self.member(index);
        self.shared.metrics.exited(member.role, &exit);
        let is_delayed = backoff::restart_at(self.lives[index].crashes, &exit) > exit.finished_at;
        if member.restarts_after(&exit) && is_delayed && !self.is_ending() {
            self.shared.teller.back_off(&self.pod, member.container);
        }
        let is_retried = member.role != Role::Sidecar && member.restarts_after(&exit) && !member.is_complete(&exit);
        let name = member.container.name.clone();
        self.has_unchecked_failure |= is_retried;
        self.checks.end(&name);
        self.shared.fitness.devices.freed.notify_waiters();
        self.lives[index].current = Some(Run::Exited(exit));
        self.lives[index].stop_by = None;
    }

    fn is_ending(&self) -> bool {
        self.pod.metadata.as_ref().is_some_and(|metadata| metadata.deletion_timestamp.is_some())
    }

    async fn sleep(&mut self, plan: &Plan) {
        let until = plan.wake_at.map(|at| (at - Utc::now()).to_std().unwrap_or_default());
        let alarm = async {
            match until {
                Some(left) => tokio::time::sleep(left).await,
                None => std::future::pending().await,
            }
        };
        let window = self.start_window();
        let may_await_device = self.may_await_device();
        let freeze = self.next_freeze();
        let facts = Facts { pod: &self.pod, node: &self.node };
        let is_evicted = self.pod.status.as_ref().is_some_and(|status| status.reason == EVICTED);
        tokio::select! {
            news = self.mailbox.take() => self.hear(news),
            Some((index, exit)) = self.ends.next(), if !self.ends.is_empty() => self.ended(index, exit),
            () = alarm => {}
            () = freeze => {}
            copy = self.copying.report() => self.pod.status.get_or_insert_default().checkpoint_copy = Some(copy),
            finding = self.node_check.result() => self.set_node_health(finding),
            () = self.shared.fitness.devices.freed.notified(), if may_await_device => self.end_hold(),
            (id, health) = self.checks.next() => self.found_out(&id, health),
            () = self.shared.renewals.permit(window), if plan.held => {}
            () = self.shared.renewals.exclusive(), if self.is_provisional => {}
            upkeep = self.sandbox.keep(&facts), if !is_evicted => match upkeep {
                Upkeep::Evict(why) => {
                    self.shared.metrics.evicted(EMPTY_DIR_LIMIT);
                    self.evict(Diagnosis::new(why, CauseType::StorageLimit));
                }
                Upkeep::Hosts(text) => {
                    if let Err(error) = self.shared.containers.runtime.rewrite(&self.name.uid, dns::HOSTS, &text) {
                        tracing::warn!(%error, "cannot update /etc/hosts of a Pod's containers");
                    }
                }
            },
            notice = notice(&mut self.seat), if !is_evicted => self.leave(notice),
        }
    }

    /// `false`: something has happened meanwhile, and the rest of the plan may be wrong.
    async fn carry_out(&mut self, step: &Step, plan: &Plan, tenure: u64) -> bool {
        tracing::debug!(?step, "next step");
        match step {
            Step::Start { index } => return self.start(*index, plan, tenure).await,
            Step::Warn { index } => Box::pin(self.warn(*index)).await,
            Step::Thaw { index } => self.thaw(*index, tenure),
            Step::Stop { index, grace } => self.stop(*index, grace.to_std().unwrap_or_default()).await,
        }
        true
    }

    fn member(&self, index: usize) -> Member<'_> {
        members(spec(&self.pod)).nth(index).expect("a Pod's containers keep their positions")
    }

    fn start_id(&self, index: usize, number: u32) -> StartId {
        let container = self.member(index).container.name.clone();
        StartId { pod_uid: self.name.uid.clone(), container, number }
    }

    /// Begins with the hooks and probes of a running container. `known` is what a former agent has found out.
    fn look_after(&mut self, index: usize, id: StartId, known: Option<Health>) {
        let is_needed = health::is_needed(self.member(index).container);
        if !is_needed || self.shared.containers.runtime.is_simulated() {
            self.lives[index].health = Health::GOOD;
            return;
        }
        self.lives[index].health = known.unwrap_or_default();
        let check = self.check(index, id);
        self.checks.begin(check, known);
    }

    fn started_at(&self, index: usize) -> DateTime<Utc> {
        match &self.lives[index].current {
            Some(Run::Running { started_at }) => *started_at,
            _ => Utc::now(),
        }
    }

    fn check(&self, index: usize, id: StartId) -> Check {
        let started_at = self.started_at(index);
        let (shared, pod, container) = (self.shared.clone(), self.pod.clone(), self.member(index).container.clone());
        let ip = self.sandbox.ip(&Facts { pod: &self.pod, node: &self.node });
        Check { shared, pod, container, id, ip, started_at }
    }

    fn found_out(&mut self, id: &StartId, health: Health) {
        let index = members(spec(&self.pod)).position(|member| member.container.name == id.container);
        let life = index.and_then(|index| self.lives.get_mut(index));
        // It may be news of a start that has ended since.
        if let Some(life) = life.filter(|life| life.starts == id.number + 1) {
            life.health = health;
        }
    }

    fn listen(&mut self, index: usize, id: StartId) {
        let shared = self.shared.clone();
        // Of thousands of simulated ones it would be too much memory, and they say nothing.
        let container = (!shared.containers.runtime.is_simulated()).then(|| self.member(index).container.clone());
        let collector = self.log_collector(index, &id);
        let started_at = self.started_at(index);
        self.ends.push(Box::pin(async move {
            let runtime = &*shared.containers.runtime;
            let mut exit = tokio::select! {
                biased;
                exit = runtime.exit(&id) => exit,
                fault = lost_exit::unrecorded_exit(&shared, &id) => {
                    return (index, Box::pin(lost_exit::abandon(&shared, &id, started_at, fault)).await);
                }
            };
            if let Some(container) = container {
                last_words::add(&mut exit, runtime, &id, &container).await;
            }
            if let Some((collector, exit)) = collector.map(|collector| (collector, exit.clone())) {
                Box::pin(shared.logs.spool.unblock(move |spool| collector.collect(spool, &exit))).await;
            }
            (index, exit)
        }));
    }
}

async fn notice(seat: &mut Option<Seat>) -> Notice {
    match seat {
        Some(seat) => seat.notice().await,
        None => std::future::pending().await,
    }
}
