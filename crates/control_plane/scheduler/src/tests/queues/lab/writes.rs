//! Carries a pass to the store, and the store's changes to the scheduler, the Jobs and the agents.

use std::cell::RefCell;

use api::meta::Object;
use futures::FutureExt;
use queueing::Id;

use super::{Lab, node_of};
use crate::model::pod::SeenPod;
use crate::pass::Pass;
use crate::testing::checked_message;
use crate::writes::act::write_pass;

impl Lab {
    /// Shows the scheduler up to so many changes of the store.
    pub(super) fn deliver(&mut self, most: usize) {
        let (count, now) = (self.store.watch.len().min(most), self.instant());
        for (name, pod) in self.store.watch.drain(..count) {
            match pod {
                Some(pod) => self.world.see_at(pod, now),
                None => self.world.pod_gone(&name),
            }
        }
    }

    pub(super) fn write(&mut self, mut pass: Pass) {
        self.yields += pass.yields;
        if pass.is_empty() {
            return;
        }
        for refusal in pass.refusals.iter().filter(|it| self.checked.insert(it.message.message.clone())) {
            checked_message(refusal);
        }
        self.skip_unstored(&mut pass);
        let now = self.instant();
        self.store.time = now;
        let outcome = write_pass(&RefCell::new(&mut self.store), &pass, now).now_or_never().unwrap();
        std::mem::take(&mut self.store.changed).iter().for_each(|name| self.react(name));
        if self.store.is_fenced { self.change_leader() } else { self.world.settle(outcome, now) }
    }

    /// A Pod that a test has shown only to the scheduler is not written, and stops at once if it is preempted.
    fn skip_unstored(&mut self, pass: &mut Pass) {
        let is_stored = |pod: &SeenPod| {
            pod.workload.is_some() || self.run_times.contains_key(&*pod.name) || self.starts.contains_key(&*pod.name)
        };
        pass.placements.retain(|it| is_stored(&it.pod));
        pass.gangs.retain(|gang| gang.iter().all(|it| is_stored(&it.pod)));
        pass.refusals.retain(|it| is_stored(&it.pod));
        for preemption in &mut pass.preemptions {
            preemption.victims.extract_if(.., |it| !is_stored(&it.pod)).for_each(|it| self.world.pod_gone(&it.pod.uid));
        }
    }

    fn react(&mut self, name: &str) {
        let id = Id::from(name.rsplit_once('-').map_or("", |(job, _)| job));
        let Some(task) = self.jobs.get(&id).and_then(|run| run.tasks.get(name)) else { return self.supervise(name) };
        match self.store.pods.get(name).filter(|pod| !pod.is_deleting()).map(|pod| node_of(pod).to_owned()) {
            None => self.delete(&id, name),
            Some(node) if task.started.is_none() && !node.is_empty() => self.bind(&id, name, node),
            Some(_) => {}
        }
    }

    pub(super) fn assert_not_overcommitted(&self) {
        for (_, node, offer) in self.world.cluster.offers() {
            assert!(
                node.load.requested.fits(&offer.allocatable, &Default::default()),
                "{} is overcommitted",
                node.name
            );
        }
    }
}
