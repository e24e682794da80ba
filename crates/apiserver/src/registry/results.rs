//! Ties the results that nodes store to their Jobs.

use api::files::{self, RESULT_ANNOTATION};
use api::meta::Object as _;
use proto::batch_v1::Job;
use proto::core_v1::Pod;

use super::Registry;
use crate::model::bundle::{self, Bundle, Id, State};
use crate::model::object::AnyObject;
use crate::storage::commit::{Change, Condition};
use crate::storage::records::{self, Record};

/// A new Job that collects files starts a generation of results, unless it is a retry that continues one.
pub(super) fn set_id(new: &mut AnyObject) {
    let Some(job) = new.downcast_mut::<Job>() else { return };
    if job.spec.as_ref().is_some_and(files::collects) && files::results_id(job).is_none() {
        job.status.get_or_insert_default().results_id = job.uid().to_owned();
    }
}

/// No update changes `status.resultsId`.
pub(super) fn keep_id(new: &mut AnyObject, old: &AnyObject) {
    let (Some(new), Some(old)) = (new.downcast_mut::<Job>(), old.downcast_ref::<Job>()) else { return };
    if files::results_id(new) != files::results_id(old) {
        new.status.get_or_insert_default().results_id = files::results_id(old).unwrap_or_default().to_owned();
    }
}

impl Registry {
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
