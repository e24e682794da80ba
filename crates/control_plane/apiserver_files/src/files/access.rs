//! Who may use which bundle. Users need a permission on `files` in its namespace. A node reads only what its Pods name, and
//! writes only its Pods' results.

use api::meta::Object;
use api::status::{self, StatusError};
use api::{checkpoint, files, indexes, names, node_features};
use apiserver_core::auth::{Attributes, Deed, OWN_GROUP, audit};
use apiserver_core::job_lookup;
use apiserver_core::model::context::RequestContext;
use apiserver_core::model::resource::{Target, pods, resource_of};
use apiserver_core::model::workload;
use apiserver_core::storage::version;
use proto::core_v1::{Node, Pod};
use proto::raftsman_v1::ResultSource;

use super::service::{Files, SUBJECT};
use crate::blobs::restored;

impl Files {
    /// `name` is a digest or a Job's `resultsId`, or empty.
    pub(super) fn authorize(
        &self,
        ctx: &RequestContext,
        verb: &str,
        namespace: &str,
        name: &str,
    ) -> Result<(), StatusError> {
        let deed = Deed {
            namespace: Some(namespace),
            name: Some(name),
            ..Deed::cluster_wide(verb, OWN_GROUP, files::RESOURCE)
        };
        audit::namespace(namespace);
        audit::name(name);
        self.authorizer.authorize(&ctx.identity, &Attributes::Resource(deed))
    }

    /// Checks that the caller is the agent of `node`, or of any node if that is `None`.
    pub(super) fn require_agent(&self, ctx: &RequestContext, node: Option<&str>) -> Result<(), StatusError> {
        // To the authorizer, an empty name also means any node.
        if node == Some("") {
            return Err(status::forbidden(SUBJECT, "", "only the agent of a Pod's node may do this"));
        }
        let deed = Deed { name: node, ..Deed::cluster_wide("create", OWN_GROUP, "agents") };
        self.authorizer.authorize(&ctx.identity, &Attributes::Resource(deed))
    }

    pub(super) fn require_reader(
        &self,
        ctx: &RequestContext,
        namespace: &str,
        name: &str,
        pod: &str,
    ) -> Result<(), StatusError> {
        self.authorize(ctx, "get", namespace, name).or_else(|denied| {
            let spec = self.pod(namespace, pod).and_then(|pod| pod.spec).unwrap_or_default();
            let checkpoints = checkpoint::of_pod(&spec).map(|it| it.id.as_str()).filter(|id| checkpoint::is_id(id));
            let is_named =
                files::uploads(&spec).chain(files::inputs(&spec)).chain(checkpoints).any(|used| used == name);
            if is_named && self.require_agent(ctx, Some(&spec.node_name)).is_ok() { Ok(()) } else { Err(denied) }
        })
    }

    /// Whether the caller has `get files` for this upload or these results.
    pub fn may_get(&self, ctx: &RequestContext, namespace: &str, name: &str) -> bool {
        self.authorize(ctx, "get", namespace, name).is_ok()
    }

    /// The ID of the bundle in which the caller may store this Pod's results.
    ///
    /// The Pod of a partial result may be gone. As for logs, the Job's UID then vouches for it, which only its nodes know.
    pub(super) async fn result_id(
        &self,
        ctx: &RequestContext,
        namespace: &str,
        source: &ResultSource,
    ) -> Result<String, StatusError> {
        self.require_agent(ctx, Some(&source.node))?;
        let has_uids = [&source.job_uid, &source.pod_uid].iter().all(|uid| names::dns_label(uid).is_empty());
        if !has_uids || !names::dns_subdomain(&source.pod).is_empty() {
            return Err(status::bad_request("a result needs a valid Pod name, Pod UID and Job UID"));
        }
        if let Some(origin) = &source.checkpoint {
            self.handles.caches.consistent().await?;
            let copy = if origin.copy == 0 {
                String::new()
            } else {
                self.require_copies().map(|()| format!(".{}", origin.copy))?
            };
            let pod = self.unfinished_pod(namespace, &source.pod, &source.pod_uid)?;
            let group = pod.spec.as_ref().and_then(checkpoint::of_pod).map(|it| it.id.as_str());
            let suffix = if source.collected { checkpoint::COLLECTED_SUFFIX } else { "" };
            return match group.filter(|id| checkpoint::is_id(id) && is_described(&pod, source)) {
                Some(group) => Ok(files::result_bundle(group, source.index, &source.pod_uid) + &copy + suffix),
                None => Err(status::forbidden(SUBJECT, "", "the Pod has no checkpoint, or another node, Job or index")),
            };
        }
        let job = job_lookup::find_unchecked(&self.handles, namespace, &source.job, &source.job_uid).await?;
        // A node deletes the partial results of a Job that is not found, and keeps those that are rejected.
        if job.is_none() && source.partial && restored::heir(&self.handles, namespace).is_some() {
            return Err(status::bad_request("a restore may have forgotten the Pod's Job; --rescue gets its files"));
        }
        let Some(results_id) = job.as_ref().and_then(|found| files::results_id(&found.job)) else {
            return Err(status::failure(404, "NotFound", "the Pod's Job has been deleted, or collects no files"));
        };
        match self.pod(namespace, &source.pod).filter(|pod| pod.uid() == source.pod_uid) {
            Some(pod) if !is_described(&pod, source) => {
                Err(status::forbidden(SUBJECT, "", "the Pod has another node, Job or index"))
            }
            None if !source.partial => Err(status::not_found(pods().info, &source.pod)),
            _ => Ok(files::result_bundle(results_id, source.index, &source.pod_uid)),
        }
    }

    /// Whether these are the results of a Pod that an outdated agent has started from a checkpoint. That agent neither restores
    /// the collected files of earlier attempts nor warns of it.
    pub(super) fn has_resumed_without_files(&self, namespace: &str, source: &ResultSource) -> bool {
        let has_resumed = || {
            let spec = self.pod(namespace, &source.pod)?.spec?;
            let own = checkpoint::of_pod(&spec).filter(|own| !checkpoint::is_executor(&own.path))?;
            let collected = &files::source(files::collected(&spec)?)?.collect;
            checkpoint::collected_beside(&own.path, collected).first()?;
            let node =
                self.handles.cached(Target { resource: resource_of::<Node>(), namespace: "", name: &source.node })?;
            let is_outdated = node_features::is_outdated(&node.decode().downcast::<Node>()?);
            let task = files::result_bundle(&own.id, source.index, "");
            Some(is_outdated && !self.records(&self.namespace(namespace).ok()?.uid, &task).is_empty())
        };
        source.checkpoint.is_none() && !source.partial && has_resumed() == Some(true)
    }

    /// A server of 0.5.0 would delete copies that are needed, and reject their size.
    pub(super) fn require_copies(&self) -> Result<(), StatusError> {
        if version::current(&self.handles.caches) >= checkpoint::COPIES_SINCE {
            return Ok(());
        }
        Err(status::bad_request(format!(
            "copies of a running task's checkpoint need cluster version {}; upgrade every server",
            checkpoint::COPIES_SINCE
        )))
    }

    /// Fences a lost node: once its Pod has ended, the next attempt may have started from the previous checkpoint.
    pub(super) fn unfinished_pod(&self, namespace: &str, name: &str, uid: &str) -> Result<Pod, StatusError> {
        let pod = self.pod(namespace, name).filter(|pod| pod.uid() == uid && !workload::is_finished(pod));
        pod.ok_or_else(|| status::failure(404, "NotFound", "the Pod has ended, so it cannot store a checkpoint"))
    }

    /// When the Pod of a result was created, in Unix seconds.
    pub(super) fn pod_created(&self, namespace: &str, source: &ResultSource) -> Option<i64> {
        let pod = self.pod(namespace, &source.pod).filter(|pod| pod.uid() == source.pod_uid);
        let known = pod.and_then(|pod| api::time::opt(&pod.metadata?.creation_timestamp)).map(|at| at.timestamp());
        known.or((source.pod_created > 0).then(|| source.pod_created.min(self.handles.now().timestamp())))
    }

    pub(super) fn pod(&self, namespace: &str, name: &str) -> Option<Pod> {
        self.handles.cached(Target { resource: pods(), namespace, name })?.decode().downcast()
    }
}

fn is_described(pod: &Pod, source: &ResultSource) -> bool {
    pod.spec.as_ref().is_some_and(|spec| spec.node_name == source.node)
        && pod.controller().is_some_and(|job| job.uid == source.job_uid)
        && pod.annotation(indexes::INDEX).and_then(|index| index.parse().ok()) == source.index
}
