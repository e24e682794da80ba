//! Rejects a workload whose uploads do not exist, or whose results could not be stored.
//!
//! The write compares the revision of each upload's record, so it cannot race with a deletion. Controllers are skipped: their
//! templates keep the uploads, and a Pod that fails says more than one that is never created.

use std::collections::BTreeSet;

use api::cause::CauseType;
use api::meta::controller_of;
use api::{condition, files, status};
use apiserver_core::auth::is_component;
use apiserver_core::model::bundle::{self, Bundle, State};
use apiserver_core::model::keys;
use apiserver_core::model::object::Object;
use apiserver_core::model::resource::Part;
use apiserver_core::model::workload::Workload;
use apiserver_core::storage::commit::Condition;
use apiserver_core::storage::records;
use proto::core_v1::Pod;

use super::{Effects, Plugin, Request};
use crate::registry::StatusError;

pub(super) struct Files;

impl Plugin for Files {
    /// A restore between a node's Seal and its report has undone the Seal. The Pod must not succeed then.
    fn mutate(&self, request: &Request<'_>, object: &mut dyn Object, effects: &mut Effects) -> Result<(), StatusError> {
        let claims_results = |pod: &Pod| {
            pod.status.as_ref().is_some_and(|it| {
                it.phase == "Succeeded" && condition::is_true(&it.conditions, files::STORED_CONDITION)
            })
        };
        if let Some(pod) = object.downcast_mut::<Pod>().filter(|pod| claims_results(pod))
            && request.old.and_then(|old| old.downcast_ref()).is_some_and(|old| !claims_results(old))
            && request.registry.lacks_results(pod)
        {
            effects.needs_fresh = true;
            let status = pod.status.get_or_insert_default();
            status.conditions.retain(|known| known.r#type != files::STORED_CONDITION);
            (status.phase, status.reason) = ("Failed".to_owned(), files::COLLECT_FAILED.to_owned());
            "the servers have no record of the results that the node has stored".clone_into(&mut status.message);
            status.causes = vec![CauseType::FilesLost.into()];
        }
        Ok(())
    }

    fn validate(&self, request: &Request<'_>, object: &dyn Object, effects: &mut Effects) -> Result<(), StatusError> {
        let Request { registry, target, .. } = request;
        if request.part != Part::Main || is_component(&request.ctx.identity) {
            return Ok(());
        }
        let Some(Workload { spec, .. }) = Workload::of(object).filter(|new| files::is_used(new.spec)) else {
            return Ok(());
        };
        let reject = |cause: &str| Err(status::forbidden(target.resource.info, target.name, cause));
        if request.old.is_none() && files::stored(spec).is_some() {
            if object.kind().kind == "Pod" && controller_of(object.metadata()).is_none_or(|owner| owner.kind != "Job") {
                return reject("only the Pods of a Job can collect files or have a checkpoint");
            }
            if registry.caches.side.values(keys::FILE_STORES).is_empty() {
                return reject(bundle::NO_STORE);
            }
        }
        let known: BTreeSet<&str> =
            request.old.and_then(Workload::of).into_iter().flat_map(|old| files::uploads(old.spec)).collect();
        let namespace_uid = registry.namespace_uid(target.namespace).unwrap_or_default();
        for digest in files::uploads(spec).filter(|digest| !known.contains(digest)) {
            let record = records::get::<Bundle>(&registry.caches, &bundle::key(&namespace_uid, digest))?;
            let Some(record) = record.filter(|record| record.value.state == State::Sealed && !record.value.lost) else {
                let namespace = target.namespace;
                let notice = apiserver_files::files::eviction_notice(&registry.caches, &namespace_uid, digest);
                let cause = notice.map(|notice| format!(": {notice}")).unwrap_or_default();
                return reject(&format!(
                    "upload {digest} is not stored in namespace {namespace}{cause}; upload the files again with `raftsman files upload`"
                ));
            };
            effects.conditions.push(Condition { key: record.key, revision: record.revision });
        }
        Ok(())
    }
}
