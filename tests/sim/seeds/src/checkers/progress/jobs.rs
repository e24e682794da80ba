//! When each step of the probes' Jobs and of their CronJob happened.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::checkers::replay::{Write, replay};
use crate::object::Object;
use crate::probe::{NAMESPACE, NODE_LABEL};
use crate::record::{ContainerRun, Record};

#[derive(Default)]
pub struct Job<'a> {
    uid: &'a str,
    pub node: &'a str,
    pub created: Duration,
    pub run: Option<&'a ContainerRun>,
    /// When the store showed its Pod as ended or removed. `alive` checks that the container had stopped by then.
    pub pod_ended: Option<Duration>,
    pub finished: Option<Duration>,
    pub has_failed: bool,
    pub deleted: Option<Duration>,
}

#[derive(Default)]
pub struct History<'a> {
    /// By name. A delayed request can create a cancelled Job again, and that one is ignored.
    pub jobs: BTreeMap<&'a str, Job<'a>>,
    pub cron_key: &'a str,
    /// The creation of the CronJob, and then that of each run.
    pub ticks: Vec<Duration>,
    pub suspended: Option<Duration>,
}

impl<'a> History<'a> {
    pub fn of(record: &'a Record) -> History<'a> {
        let mut history = History::default();
        let is_probe = |write: &Write| [write.old, write.new].iter().any(|it| it.namespace() == NAMESPACE);
        replay(&record.branches[0], |step| {
            for write in step.writes("CronJob").filter(is_probe) {
                history.cron_key = write.key;
                history.ticks.extend(write.old.is_null().then_some(step.at));
                note(&mut history.suspended, write.new.is_suspended(), step.at);
            }
            step.writes("Job").filter(is_probe).for_each(|write| history.follow_job(write, step.at));
            for Write { old, new, .. } in step.writes("Pod").filter(is_probe) {
                let pod = if new.is_null() { old } else { new };
                let Some(job) = history.jobs.values_mut().find(|job| job.uid == pod.owner()) else { continue };
                job.run = job.run.or_else(|| record.runs.iter().find(|run| run.pod_uid == pod.uid()));
                note(&mut job.pod_ended, new.is_null() || !new.is_live(), step.at);
            }
        });
        history
    }

    fn follow_job(&mut self, Write { old, new, .. }: Write<'a>, at: Duration) {
        let object = if new.is_null() { old } else { new };
        if !object.owner().is_empty() {
            self.ticks.extend(old.is_null().then_some(at));
            return;
        }
        let node = object.at("spec.template.spec.nodeSelector")[NODE_LABEL].as_str().expect("a probe selects a node");
        let job =
            self.jobs.entry(object.name()).or_insert(Job { uid: object.uid(), node, created: at, ..Job::default() });
        if job.uid == object.uid() {
            note(&mut job.finished, new.result().is_some(), at);
            note(&mut job.deleted, new.is_null() || new.is_deleting(), at);
            job.has_failed |= new.result() == Some("Failed") && job.deleted.is_none();
        }
    }
}

/// Keeps the first time at which something `holds`.
fn note(first: &mut Option<Duration>, holds: bool, at: Duration) {
    *first = first.or(holds.then_some(at));
}
