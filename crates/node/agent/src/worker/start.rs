//! The way to a running container: its Pod's sandbox, its image, its command line. Whatever is missing is told, and tried again.

use std::ops::ControlFlow::{self, Break, Continue};
use std::time::{Duration, Instant};

use api::cause::{CauseType, Diagnosis};
use api::node_features::GRACEFUL_FENCING;
use api::why::reason::{IMAGE_INSPECT_ERROR, RUN_CONTAINER_ERROR};
use chrono::{TimeDelta, Utc};
use images::{Image, Refused};

use super::Worker;
use super::decide::Plan;
use super::life::Blocked;
use super::relocation::stall_cause;
use crate::launch::Launch;
use crate::launch::downward::Facts;
use crate::log_spool::LogSpool;
use crate::runtime::{Deadline, RuntimeError, Start};
use crate::sandbox;
use crate::traffic;
use crate::types::{CANNOT_RUN, Exit, Role, Run, StartId, members, spec};

/// After an image pull that takes longer, the sandbox is checked again: a volume may have been unmounted meanwhile.
const SANDBOX_FRESH_FOR: Duration = Duration::from_secs(1);
/// Before a container that could not even be tried is tried again.
const BLOCKED: TimeDelta = TimeDelta::seconds(10);
/// How often a running pull is checked for a stall.
const PULL_POLL: Duration = Duration::from_secs(2);

/// The files that a sandbox gives to a container, by their paths in it.
type Files = Vec<(&'static str, String)>;

impl Worker {
    /// `false`: something has happened meanwhile, and the rest of the plan may be wrong.
    pub(super) async fn start(&mut self, index: usize, plan: &Plan, tenure: u64) -> bool {
        if self.lives[index].blocked.as_ref().is_some_and(|blocked| Utc::now() < blocked.until) {
            // It was to start together with another one, which has found something missing for both.
            return true;
        }
        // Boxed: a worker's memory is that of its largest moment otherwise.
        Box::pin(self.try_start(index, plan, tenure)).await.is_continue()
    }

    async fn try_start(&mut self, index: usize, plan: &Plan, tenure: u64) -> ControlFlow<()> {
        self.require_healthy_node(index)?;
        self.require_disk(index).await?;
        self.await_devices(index)?;
        self.admit().await?;
        self.await_fetch(plan).await?;
        let mut files = self.set_up_sandbox().await?;
        let checked = Instant::now();
        match self.image(index, plan).await {
            None => return Break(()),
            Some(Err(refused)) => self.refuse(index, refused),
            Some(Ok(image)) => {
                self.start_fetch(&image);
                self.await_fetch(plan).await?;
                if checked.elapsed() > SANDBOX_FRESH_FOR {
                    files = self.set_up_sandbox().await?;
                }
                self.await_rank_0(index)?;
                self.run_container(index, &image, files, tenure).await;
            }
        }
        Continue(())
    }

    async fn set_up_sandbox(&mut self) -> ControlFlow<(), Files> {
        match self.sandbox.create(&Facts { pod: &self.pod, node: &self.node }).await {
            // The policies on other nodes need the address before the Pod's first packet.
            Ok(true) => drop(self.report(false)),
            Ok(false) => {}
            Err(error) => return self.wait_for_sandbox(&error),
        }
        let facts = Facts { pod: &self.pod, node: &self.node };
        let connected = tokio::select! {
            biased;
            () = self.mailbox.deletion() => return Break(()),
            connected = self.sandbox.connect(&facts) => connected,
        };
        match connected {
            Ok(given) => {
                self.lives.iter_mut().for_each(|life| life.sandbox_error = None);
                given
                    .warnings
                    .iter()
                    .for_each(|(reason, message)| self.shared.teller.of_pod(&self.pod, reason, message));
                Continue(given.files)
            }
            Err(error) => self.wait_for_sandbox(&error),
        }
    }

    /// The image of a container, which may have to be pulled. `None`: something came that decides anew; the pull goes on.
    async fn image(&mut self, index: usize, plan: &Plan) -> Option<Result<Image, Refused>> {
        if self.shared.containers.runtime.is_simulated() {
            return Some(traffic::obtain_image(&self.shared, &self.pod, self.member(index).container).await);
        }
        let (shared, pod, container) = (self.shared.clone(), self.pod.clone(), self.member(index).container.clone());
        let count_pull = self.metrics.pull_observer();
        let mut obtaining = Box::pin(async move {
            let tell = |event: images::Event| {
                count_pull(event.reason);
                shared.teller.image(&pod, &container, event);
            };
            shared.containers.image(&pod, &container, &tell).await
        });
        // Most images are there.
        if let Some(image) = futures::FutureExt::now_or_never(&mut obtaining) {
            return Some(image);
        }
        while self.shared.fitness.disk.fault().is_none() {
            self.report(false);
            tokio::select! {
                image = &mut obtaining => {
                    self.follow_pull(index);
                    return Some(image);
                }
                () = self.sleep(plan) => break,
                () = tokio::time::sleep(PULL_POLL) => self.follow_pull(index),
            }
        }
        None
    }

    fn refuse(&mut self, index: usize, refused: Refused) {
        let Refused { reason, message, again } = refused;
        self.shared.teller.failed(&self.pod, self.member(index).container, reason);
        let until = Utc::now() + again;
        let cause = match reason {
            IMAGE_INSPECT_ERROR => Some(CauseType::NodeSetup.into()),
            _ => self.pull_stall(index).as_ref().map(stall_cause),
        };
        let why = self.image_wait(index, message, cause);
        self.lives[index].blocked = Some(Blocked { reason: reason.to_owned(), why, until });
    }

    async fn run_container(&mut self, index: usize, image: &Image, files: Files, tenure: u64) {
        let facts = Facts { pod: &self.pod, node: &self.node };
        let id = self.start_id(index, self.lives[index].starts);
        let container = self.member(index).container;
        let launch = self.shared.containers.launch(&facts, container, image, &self.sandbox).await;
        let launch = match launch {
            Ok(launch) => Launch { files, termination_message: self.restored_message(&container.name), ..launch },
            // As with an engine, which finds this out when it runs the container.
            Err(cannot) if cannot.reason == CANNOT_RUN => {
                let exit = Exit::never_began(cannot.why.message, Utc::now());
                self.spool_failed_start(&id, &exit).await;
                return self.started(index, id, image, Run::Exited(exit));
            }
            Err(cannot) => return self.block(index, cannot.reason, cannot.why),
        };
        let unenforced = self.shared.containers.runtime.unenforced(&launch).await;
        // Before the start, so that no container ever runs without a checkpoint.
        let is_first = !std::mem::replace(&mut self.keeps_checkpoint, true);
        self.save_checkpoint();
        let may_freeze = !spec(&self.pod).required_node_features.iter().any(|feature| feature == GRACEFUL_FENCING);
        let start = Start {
            id: &id,
            pod: &self.pod,
            launch: &launch,
            deadline: self.ends_after.map(|after| Deadline { after, grace: self.fence_grace, may_freeze, tenure }),
        };
        match self.shared.containers.runtime.start(start).await {
            Ok(run) => {
                self.track_log(&id, LogSpool::track_new).await;
                self.shared.teller.unenforced(&self.pod, self.member(index).container, &unenforced);
                self.started(index, id, image, run);
            }
            Err(error) => {
                if is_first {
                    self.keeps_checkpoint = false;
                    // The teardown tries again, and reports a failure.
                    let _ = self.shared.containers.runtime.release(&self.name.uid).await;
                }
                // Another Pod took the device first, so the next attempt waits for one.
                if !matches!(&error, RuntimeError::Devices(error) if error.is_wait()) {
                    let why = match &error {
                        RuntimeError::Name(_) | RuntimeError::Target(_) => error.to_string().into(),
                        _ => self.locate(Diagnosis::new(error.to_string(), CauseType::NodeSetup)),
                    };
                    self.block(index, RUN_CONTAINER_ERROR, why);
                }
            }
        }
    }

    fn started(&mut self, index: usize, id: StartId, image: &Image, run: Run) {
        self.shared.teller.started(&self.pod, self.member(index).container, &run);
        let earlier = members(spec(&self.pod)).filter(|member| self.lives[member.index].starts > 0);
        let earlier: Vec<Role> = earlier.map(|member| member.role).collect();
        self.metrics.started(self.member(index).role, &run, &earlier);
        self.lives[index].started(run);
        self.stopping_since = None;
        self.lives[index].image_id.clone_from(&image.id);
        if self.lives[index].is_running() {
            self.listen(index, id.clone());
            self.look_after(index, id, None);
        }
    }

    /// Nothing of the Pod can start without its sandbox. Its containers are still being created, and a condition says why.
    fn wait_for_sandbox(&mut self, error: &sandbox::Error) -> ControlFlow<(), Files> {
        let (reason, why) = error.event();
        let why = self.locate(why);
        self.shared.teller.of_pod(&self.pod, reason, &why.message);
        let until = Utc::now() + self.sandbox.back_off(error);
        for life in self.lives.iter_mut().filter(|life| !life.is_running()) {
            life.blocked = Some(Blocked { reason: String::new(), why: Diagnosis::default(), until });
            life.sandbox_error = Some((reason, why.clone()));
        }
        Break(())
    }

    fn block(&mut self, index: usize, reason: &str, why: Diagnosis) {
        let container = self.member(index).container;
        self.shared.teller.failed(&self.pod, container, &why.message);
        self.shared.metrics.start_failed(self.member(index).role, reason);
        let until = Utc::now() + BLOCKED;
        self.lives[index].blocked = Some(Blocked { reason: reason.to_owned(), why, until });
    }
}
