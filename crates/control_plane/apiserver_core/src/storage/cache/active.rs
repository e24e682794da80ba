//! The unfinished Jobs, and the Jobs and Pods that matter to a queue. A scan of them costs nothing for finished work.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::RwLock;

use super::CachedObject;

type Objects = BTreeMap<Box<str>, Arc<CachedObject>>;

/// Those of one kind. The feed updates them just before the kind's cache.
#[derive(Default)]
pub(super) struct Active(RwLock<Objects>);

fn is_active(object: &CachedObject) -> bool {
    let is_unfinished_job = object.resource().info.kind == "Job" && object.finished().is_none();
    is_unfinished_job || object.queued().is_some() || object.waits_in().is_some()
}

impl Active {
    pub fn list(&self) -> Vec<Arc<CachedObject>> {
        self.0.read().values().cloned().collect()
    }

    pub fn fill(&self, objects: &Objects) {
        let active = objects.iter().filter(|(_, object)| is_active(object));
        *self.0.write() = active.map(|(key, object)| (key.clone(), object.clone())).collect();
    }

    pub fn apply(&self, changes: &[(Box<str>, Option<Arc<CachedObject>>)]) {
        let mut active = self.0.write();
        for (key, after) in changes {
            match after.as_ref().filter(|object| is_active(object)) {
                Some(object) => active.insert(key.clone(), object.clone()),
                None => active.remove(key),
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use proto::batch_v1::{Job, JobStatus};

    use super::*;
    use crate::model::resource::resource_of;

    fn job(key: &str, condition: &str) -> (Box<str>, Arc<CachedObject>) {
        let conditions = vec![api::condition::job(condition, true, "", "", Default::default())];
        let job = Job { status: Some(JobStatus { conditions, ..JobStatus::default() }), ..Job::default() };
        (key.into(), Arc::new(CachedObject::new(resource_of::<Job>(), key, job.encode_to_vec().into(), 1).unwrap()))
    }

    #[test]
    fn finished_and_deleted_jobs_are_not_scanned() {
        let active = Active::default();
        let keys = || active.list().iter().map(|job| job.key().to_owned()).collect::<Vec<_>>();
        active.fill(&[job("a", "Complete"), job("b", "Suspended"), job("c", "FailureTarget")].into());
        assert_eq!(keys(), ["b", "c"]);
        active.apply(&[job("c", "Failed"), job("d", "Suspended")].map(|(key, job)| (key, Some(job))));
        active.apply(&[("b".into(), None)]);
        assert_eq!(keys(), ["d"]);
    }
}
