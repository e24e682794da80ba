//! What Jobs wait for outside their own objects, and who wakes them: room in a ResourceQuota, and the turn to
//! create a large gang.

use std::collections::HashMap;
use std::sync::Arc;

use api::meta::Object;
use api::proto::batch_v1::Job;
use client::WorkQueue;
use parking_lot::Mutex;

use super::decide::Needs;
use crate::cache::informers::Informers;
use crate::job::quota_waiters::QuotaWaiters;

pub(super) struct Waiters {
    quotas: QuotaWaiters,
    /// By namespace, the key of the Job whose gang is being created in several Commits.
    assembling: Mutex<HashMap<String, String>>,
}

impl Waiters {
    pub(super) fn start(informers: &Arc<Informers>, queue: &WorkQueue) -> Waiters {
        Waiters { quotas: QuotaWaiters::start(informers, queue.clone()), assembling: Mutex::default() }
    }

    /// Whether another Job in this namespace is creating a gang.
    pub(super) fn is_other_assembling(&self, namespace: &str, key: &str) -> bool {
        self.assembling.lock().get(namespace).is_some_and(|holder| holder != key)
    }

    /// Records what a reconcile found.
    pub(super) fn record(&self, key: &str, job: &Job, needs: &Needs) {
        if let Some((shortage, pods)) = &needs.quota {
            self.quotas.wait(job, shortage, *pods);
        }
        if needs.is_assembling {
            self.assembling.lock().insert(job.namespace().to_owned(), key.to_owned());
        } else {
            self.forget(key);
        }
    }

    /// The Job no longer creates a gang.
    pub(super) fn forget(&self, key: &str) {
        self.assembling.lock().retain(|_, holder| holder != key);
    }
}
