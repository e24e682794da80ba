//! A new Job takes its name from the retries of any earlier Job of that name.
//!
//! Creation times cannot decide this alone: they have a resolution of one second, and the new Job may be deleted before those
//! retries. So the transaction that creates the Job also marks them.

use api::advice::Command;
use api::cron_backfill::progress;
use api::meta::Object;
use api::{retry, status};
use apiserver_core::job_lookup;
use apiserver_core::model::keys;
use apiserver_core::model::object::AnyObject;
use apiserver_core::model::resource::Target;
use apiserver_core::storage::commit::{Change, Condition, MAX_BYTES};
use bytes::Bytes;
use prost::Message;
use proto::batch_v1::Job;

use super::prepare::{Prepared, put};
use super::{Registry, StatusError};

/// The retries that one transaction marks.
const MARKED_MAX: usize = 32;

impl Registry {
    /// Adds the marks to the creation of a Job, starting with the latest retry.
    ///
    /// # Errors
    /// 409 if a backfill and a retry of the same run were planned at the same time. Marking that retry would discard its result.
    pub(super) fn mark_earlier_retries(&self, target: Target<'_>, prepared: &mut Prepared) -> Result<(), StatusError> {
        let Some(job) = prepared.object.downcast_mut::<Job>() else { return Ok(()) };
        if retry::known_as(job) != job.name() {
            let holder = self.cached(Target { name: retry::known_as(job), ..target });
            if let Some(holder) = holder.and_then(|holder| holder.decode().downcast::<Job>()) {
                if progress::name_of(&holder).is_some() && retry::are_unrelated(job, &holder) {
                    let cause = "a backfill has created that run again meanwhile; retry it when it has finished";
                    return Err(status::conflict(target.resource.info, holder.name(), cause));
                }
                retry::mark_if_taken(job, &holder);
            }
            // Every creation compares the guard, so a server that has not seen this retry yet cannot leave it unmarked.
            prepared.changes.push(Change::Put { key: keys::guard(target.namespace), value: Bytes::new(), lease: 0 });
        }
        let mut bytes = job.encoded_len();
        let mut retries = job_lookup::live_retries(&self.caches, target.namespace, target.name);
        retries.retain(|earlier| earlier.name() != target.name && !retry::is_name_reused(earlier));
        retries.sort_by_key(retry::order);
        if let Some(retry) = retries.last().filter(|_| progress::name_of(job).is_some()) {
            return Err(status::already_exists(target.resource.info, retry.name()));
        }
        for (count, mut earlier) in retries.into_iter().rev().enumerate() {
            let name = earlier.name().to_owned();
            bytes += earlier.encoded_len();
            if count == MARKED_MAX || bytes > MAX_BYTES {
                let delete = Command::on("kubectl delete job", &name, target.namespace);
                prepared.warnings.push(format!(
                    "once this Job is deleted, its name will mean {name}, a retry of an earlier Job; \
                     run {delete}, and delete the retries before it"
                ));
                return Ok(());
            }
            retry::mark_name_reused(&mut earlier);
            let revision = std::mem::take(&mut earlier.metadata.get_or_insert_default().resource_version)
                .parse()
                .unwrap_or_default();
            let key = keys::object(target.resource, target.namespace, &name);
            let earlier: AnyObject = Box::new(earlier);
            prepared.conditions.push(Condition { key, revision });
            prepared.changes.push(put(target.resource, target.namespace, &name, &earlier));
        }
        Ok(())
    }
}
