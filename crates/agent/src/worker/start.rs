//! The way to a running container: its image, its Pod's volumes, its command line. Whatever is missing is told, and tried again.

use chrono::{TimeDelta, Utc};
use images::{Image, Refused};

use super::Worker;
use super::decide::Plan;
use super::life::{Blocked, CANNOT_RUN, Exit, Role, Run, members, spec};
use crate::launch::downward::Facts;
use crate::runtime::{Deadline, Start, StartId};

/// Before a container that could not even be tried is tried again.
const BLOCKED: TimeDelta = TimeDelta::seconds(10);

impl Worker {
    /// The image of a container, which may have to be pulled. `None`: something came that decides anew; the pull goes on.
    pub(super) async fn image(&mut self, index: usize, plan: &Plan) -> Option<Result<Image, Refused>> {
        if self.shared.containers.runtime.is_simulated() {
            return Some(Ok(Image::default()));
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
        self.report(false);
        tokio::select! {
            image = &mut obtaining => Some(image),
            () = self.sleep(plan) => None,
        }
    }

    pub(super) fn refuse(&mut self, index: usize, refused: Refused) {
        let Refused { reason, message, again } = refused;
        self.shared.teller.failed(&self.pod, self.member(index).container, reason);
        let until = Utc::now() + again;
        self.lives[index].blocked = Some(Blocked { reason: reason.to_owned(), message, until });
    }

    pub(super) async fn start(&mut self, index: usize, image: &Image, tenure: u64) {
        if self.lives[index].blocked.as_ref().is_some_and(|blocked| Utc::now() < blocked.until) {
            // It was to start together with another one, which has found something missing for both.
            return;
        }
        let containers = &self.shared.containers;
        let facts = Facts { pod: &self.pod, node: &self.node };
        if let Err(why) = containers.volumes.prepare(&facts, &mut self.volumes).await {
            return self.wait_for_volumes(&why);
        }
        self.peers.meet(&containers.client, &self.pod).await;
        let id = self.start_id(index, self.lives[index].starts);
        let container = self.member(index).container;
        let launch = containers.launch(&facts, container, image, &self.peers).await;
        let launch = match launch {
            Ok(launch) => launch,
            // As with an engine, which finds this out when it runs the container.
            Err(cannot) if cannot.reason == CANNOT_RUN => {
                return self.started(index, id, image, Run::Exited(Exit::never_began(cannot.message, Utc::now())));
            }
            Err(cannot) => return self.block(index, cannot.reason, cannot.message),
        };
        let start = Start {
            id: &id,
            pod: &self.pod,
            launch: &launch,
            deadline: self.ends_after.map(|after| Deadline { after, grace: self.fence_grace, tenure }),
        };
        match self.shared.containers.runtime.start(start).await {
            Ok(run) => self.started(index, id, image, run),
            Err(error) => self.block(index, "RunContainerError", error.to_string()),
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

    /// Nothing of the Pod can start without its volumes. To the outside it is still being created.
    fn wait_for_volumes(&mut self, why: &str) {
        self.shared.teller.not_mounted(&self.pod, why);
        let until = Utc::now() + self.volumes.failed();
        for life in self.lives.iter_mut().filter(|life| !life.is_running()) {
            life.blocked = Some(Blocked { reason: String::new(), message: String::new(), until });
        }
    }

    fn block(&mut self, index: usize, reason: &str, message: String) {
        let container = self.member(index).container;
        self.shared.teller.failed(&self.pod, container, &message);
        self.shared.metrics.start_failed(self.member(index).role, reason);
        let until = Utc::now() + BLOCKED;
        self.lives[index].blocked = Some(Blocked { reason: reason.to_owned(), message, until });
    }
}
