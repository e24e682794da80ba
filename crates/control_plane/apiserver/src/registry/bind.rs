//! A Pod's subresources that write: `binding` and `eviction`.

use api::field::{Error, Path};
use api::meta::Object;
use api::status;
use apiserver_core::auth::Permit;
use apiserver_core::model::context::RequestContext;
use apiserver_core::model::object::AnyObject;
use apiserver_core::model::resource::{Part, resource_of};
use proto::batch_v1::Job;
use proto::core_v1::{Binding, Pod, PodCondition};
use proto::policy_v1::Eviction;
use proto::raftsman_v1::Disruption;

use super::ask::Ask;
use super::{DeleteOptions, Registry, StatusError, WriteOptions};

const BINDING: status::Subject<'static> = status::Subject { group: "", resource: "pods/binding" };

/// The ask that gives the Pod its node. `uid` and `revision` are compared where they are not empty.
pub(crate) fn binding_ask<'a>(
    ctx: &RequestContext,
    permit: Permit<'a>,
    node: String,
    uid: String,
    revision: String,
) -> Ask<'a> {
    let now = api::time::to_time(ctx.now);
    let name = permit.target().name.to_string();
    let modify = move |current: &AnyObject| -> Result<AnyObject, StatusError> {
        let mut object = current.clone_box();
        let pod =
            object.downcast_mut::<Pod>().ok_or_else(|| status::internal_error("the stored object is not a Pod"))?;
        assign(pod, &name, &node, now)?;
        let meta = object.metadata_mut();
        if !uid.is_empty() {
            meta.uid = uid.clone();
        }
        meta.resource_version = revision.clone();
        Ok(object)
    };
    Ask::Update { permit, part: Part::Binding, modify: Box::new(modify), whole: true }
}

/// Writes the node and the condition PodScheduled.
fn assign(pod: &mut Pod, name: &str, node: &str, now: proto::meta_v1::Time) -> Result<(), StatusError> {
    let conflict = |cause: &str| status::conflict(BINDING, name, cause);
    // Its Job deletes it next, and would not count a run.
    let is_given_up = |meta: &proto::meta_v1::ObjectMeta| {
        meta.annotations.contains_key(api::job_state::INTERRUPTED)
            && meta.owner_references.iter().any(|owner| owner.kind == "Job")
            && !api::meta::has_finalizer(meta, api::job_state::JOB_TRACKING)
    };
    if pod.metadata.as_ref().is_some_and(|meta| api::meta::is_deleting(meta) || is_given_up(meta)) {
        return Err(conflict(&format!("pod {name} is being deleted, cannot be assigned to a host")));
    }
    let spec = pod.spec.get_or_insert_default();
    if !spec.node_name.is_empty() {
        return Err(conflict(&format!(
            "pod {name} is already assigned to node {}",
            api::field::quote(&spec.node_name)
        )));
    }
    spec.node_name = node.to_string();
    let status = pod.status.get_or_insert_default();
    status.nominated_node_name.clear();
    let conditions = &mut status.conditions;
    conditions.retain(|condition| condition.r#type != "PodScheduled");
    conditions.push(PodCondition {
        r#type: "PodScheduled".into(),
        status: "True".into(),
        last_transition_time: Some(now),
        ..PodCondition::default()
    });
    Ok(())
}

impl Registry {
    /// A node that fails Pods quickly would take many more of them while their Job replaces its backlog.
    pub(super) fn check_binding(&self, bound: &AnyObject, now: api::time::Instant) -> Result<(), StatusError> {
        let Some(pod) = bound.downcast_ref::<Pod>() else { return Ok(()) };
        let job = pod.controller().and_then(|owner| {
            let cached = self.caches.kind(resource_of::<Job>()).get(&api::meta::key_of(pod.namespace(), &owner.name));
            cached.filter(|it| it.closes_nodes)?.decode().downcast::<Job>().filter(|job| job.uid() == owner.uid)
        });
        if job.zip(pod.spec.as_ref()).is_some_and(|(job, spec)| api::avoidance::is_misplaced(&job, spec, now)) {
            return Err(status::conflict(BINDING, pod.name(), "its Job avoids that node, and is replacing the Pod"));
        }
        Ok(())
    }

    /// `pods/binding`: gives the Pod its node.
    ///
    /// # Errors
    /// 404, 409 when it has a node already or is being deleted, 422.
    pub async fn bind(
        &self,
        ctx: &RequestContext,
        permit: Permit<'_>,
        binding: &Binding,
        options: &WriteOptions,
    ) -> Result<(), StatusError> {
        let reference = binding.target.clone().unwrap_or_default();
        let mut errors = Vec::new();
        let target_path = Path::new("target");
        if !reference.kind.is_empty() && reference.kind != "Node" {
            errors.push(Error::not_supported(
                &target_path.child("kind"),
                reference.kind.as_str(),
                &["Node", "<empty>"],
            ));
        }
        if reference.name.is_empty() {
            errors.push(Error::required(&target_path.child("name"), ""));
        }
        if !errors.is_empty() {
            return Err(status::invalid_kind("", "Binding", permit.target().name, &errors));
        }
        let meta = binding.metadata.clone().unwrap_or_default();
        let ask = binding_ask(ctx, permit, reference.name, meta.uid, meta.resource_version);
        self.one(ctx, ask, options.dry_run).await.map(|_| ())
    }

    /// `pods/eviction`: a graceful delete of the Pod, which says that it is evicted.
    ///
    /// # Errors
    /// As [`Registry::delete`].
    pub async fn evict(
        &self,
        ctx: &RequestContext,
        permit: Permit<'_>,
        eviction: &Eviction,
        options: &WriteOptions,
    ) -> Result<(), StatusError> {
        let asked = eviction.delete_options.clone().unwrap_or_default();
        let mut delete = DeleteOptions::parse(&asked)?;
        delete.dry_run |= options.dry_run;
        let (reason, message) = (api::drain::EVICTION.to_string(), "Eviction API: evicting".to_string());
        delete.disruption = Some(Disruption { reason, message });
        self.delete(ctx, permit, &delete).await.map(|_| ())
    }
}
