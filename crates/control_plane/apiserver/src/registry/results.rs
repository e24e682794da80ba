//! Ties the results that nodes store to their Jobs.

use api::files::{self, RESULT_ANNOTATION};
use api::indexes::Indexes;
use api::kind::Kind;
use api::meta::Object as _;
use apiserver_core::model::bundle::{self, Bundle, Id, State};
use apiserver_core::model::object::AnyObject;
use apiserver_core::model::resource::{Target, resource_of};
use apiserver_core::storage::commit::{Change, Condition};
use apiserver_core::storage::records::{self, Record};
use proto::batch_v1::Job;
use proto::core_v1::Pod;

use super::{Registry, StatusError};

/// A new Job that collects files starts a generation of results, unless it is a retry that continues one.
pub(super) fn set_id(new: &mut AnyObject) {
    let Some(job) = new.downcast_mut::<Job>() else { return };
    api::checkpoint::set_id(job);
    if job.spec.as_ref().is_some_and(files::collects) && files::results_id(job).is_none() {
        job.status.get_or_insert_default().results_id = job.uid().to_owned();
    }
}

impl Registry {
    /// Checks that a retry can rely on the successes that it inherits. A result that was delivered need not be stored.
    pub(super) fn require_results(&self, retry: &Job) -> Result<(), StatusError> {
        let (Some(id), Some(status)) = (files::results_id(retry), &retry.status) else { return Ok(()) };
        let namespace_uid = self.namespace_uid(retry.namespace()).unwrap_or_default();
        let prefix = bundle::key(&namespace_uid, &format!("{id}/"));
        let mut kept = threads::in_place(|| records::list::<Bundle>(&self.caches, &prefix));
        kept.retain(|record| record.value.state == State::Counted && !record.value.lost);
        let stored: Indexes =
            kept.iter().map(|record| Id::of_key(&record.key).index.unwrap_or_default().cast_signed()).collect();
        let evicted = apiserver_files::files::evicted_indexes(&self.caches, &namespace_uid, id);
        if stored.union(&evicted).len() < i64::from(status.succeeded) {
            let cause =
                "the results of tasks that had succeeded were deleted or are lost; use --rerun to repeat all tasks";
            return Err(api::status::conflict(Job::INFO, &status.retry_of, cause));
        }
        Ok(())
    }

    /// Whether the results of a Pod have no sealed record, although its Job expects some.
    pub(super) fn lacks_results(&self, pod: &Pod) -> bool {
        let lacks = || {
            let (owner, namespace) = (pod.controller()?, pod.namespace());
            let job = self.cached(Target { resource: resource_of::<Job>(), namespace, name: &owner.name })?;
            let job = job.decode().downcast::<Job>().filter(|job| job.uid() == owner.uid)?;
            let index = pod.annotation(api::indexes::INDEX).and_then(|index| index.parse().ok());
            let key = bundle::key(
                &self.namespace_uid(namespace)?,
                &files::result_bundle(files::results_id(&job)?, index, pod.uid()),
            );
            Some(
                records::get::<Bundle>(&self.caches, &key)
                    .ok()?
                    .is_none_or(|it| it.value.state == State::Open || it.value.partial),
            )
        };
        lacks().unwrap_or_default()
    }

    /// If this write counts a Pod as a success: the change that makes its bundle a result, in the same transaction.
    ///
    /// The cache has the bundle's record, because the node sealed it before it reported the success.
    pub(super) fn counted_result(&self, new: &AnyObject) -> Option<(Condition, Change)> {
        let pod = new.downcast_ref::<Pod>()?;
        let id = pod.annotation(RESULT_ANNOTATION).filter(|id| Id::parse(id).pod_uid == Some(pod.uid()))?;
        let key = bundle::key(&self.namespace_uid(pod.namespace())?, id);
        let Record { value, revision, .. } = records::get::<Bundle>(&self.caches, &key).ok()??;
        if value.state != State::Sealed || value.partial || pod.status.as_ref()?.phase != "Succeeded" {
            return None;
        }
        let value = serde_json::to_vec(&Bundle { state: State::Counted, ..value }).expect("a record has no maps");
        Some((Condition { key: key.clone(), revision }, Change::Put { key, value: value.into(), lease: 0 }))
    }
}
