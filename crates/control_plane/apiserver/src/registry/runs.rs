//! The Jobs that the server builds for a caller: retries, manual runs and backfills.
//!
//! Pod Security, limit ranges and quotas judge Pods, and a queue judges a Job only when it asks for quota. A change that
//! they reject would leave a Job that waits forever, so it is tried out before the Job is created.

use std::slice;
use std::sync::Arc;

use api::job_state::JOB_TRACKING;
use api::kind::Kind;
use api::meta::{self, Object};
use api::{cron_slot, dependency, job_changes, job_gang, queue, quota, status};
use apiserver_core::model::context::{Identity, RequestContext};
use apiserver_core::model::managed::{self, Writer};
use apiserver_core::model::resource::{Part, Target, resource_of};
use apiserver_core::storage::cache::Caches;
use proto::batch_v1::{Job, JobFailure};
use proto::core_v1::{LimitRange, Namespace, Node, Pod, ResourceQuota};
use proto::kueue_v1beta2::{ClusterQueue, Cohort, LocalQueue, ResourceFlavor};
use proto::meta_v1::ObjectMeta;
use proto::raftsman_v1::JobChanges;
use queueing::{Amounts, Engine, Id, Workload, reason};

use super::quota::Tally;
use super::{Ask, Registry, StatusError, WriteOptions, manager};

/// The objects of a kind in `namespace`, or in all if that is empty.
pub(crate) fn all<K: Kind>(caches: &Caches, namespace: &str) -> impl Iterator<Item = K> + use<K> {
    caches.kind(resource_of::<K>()).view(namespace, 0).objects.into_iter().filter_map(|it| it.decode().downcast())
}

/// An engine that has these queues, and no workloads.
pub(crate) fn queue_engine<'a>(
    caches: &Caches,
    queues: &[&ClusterQueue],
    locals: impl Iterator<Item = &'a LocalQueue>,
) -> Engine {
    let mut engine = Engine::default();
    all::<ResourceFlavor>(caches, "").for_each(|flavor| engine.set_flavor(flavor.name(), Some(&flavor)));
    all::<Cohort>(caches, "").for_each(|cohort| engine.set_cohort(cohort.name(), Some(&cohort)));
    let mut specs = queues.iter().filter_map(|queue| queue.spec.as_ref());
    // The quota of such a queue may be the capacity of the nodes.
    if specs.any(|spec| !spec.cohort_name.is_empty() && spec.resource_groups.is_empty()) {
        let mut capacity = Amounts::new();
        for (resource, amount) in all::<Node>(caches, "").flat_map(|node| queueing::capacity_of(&node)) {
            *capacity.entry(resource).or_default() += amount;
        }
        engine.set_capacity(capacity);
    }
    queues.iter().for_each(|queue| engine.set_cluster_queue(queue.name(), Some(queue)));
    for queue in locals {
        let namespace = caches.kind(resource_of::<Namespace>()).get(queue.namespace());
        engine.set_namespace(queue.namespace(), namespace.map(|namespace| namespace.labels()).as_ref());
        engine.set_local_queue(queue.namespace(), queue.name(), Some(queue));
    }
    engine.refresh();
    engine
}

impl Registry {
    /// The write that creates `job`, with its status, in the caller's name.
    ///
    /// # Errors
    /// 403 unless the caller may create Jobs.
    pub(crate) fn job_creation<'a>(
        &self,
        ctx: &RequestContext,
        namespace: &'a str,
        job: Job,
        options: &WriteOptions,
    ) -> Result<Ask<'a>, StatusError> {
        let (resource, begun) = (resource_of::<Job>(), job.status.is_some());
        let permit = self.permit(ctx, "create", Target { resource, namespace, name: "" }, "")?;
        let writer = Writer { manager: manager(ctx, options), applies: false, subresource: "", now: ctx.now };
        let object = managed::recorded(resource, Part::Main, None, Box::new(job), &writer);
        Ok(Ask::Create { permit, object: super::Sent::Decoded(object), begun })
    }

    /// Checks that admission and quotas accept all of these writes together, however many they are. Stores nothing.
    ///
    /// # Errors
    /// That of the first one that is rejected.
    pub(crate) fn admit_all(&self, ctx: &RequestContext, asks: &[Ask<'_>]) -> Result<(), StatusError> {
        let mut tally = Tally::new(&self.caches, &self.ledger);
        for ask in asks {
            let prepared = self.prepare(ctx, ask)?;
            self.require_supported(ask, &*prepared.object)?;
            let charge = tally.check(slice::from_ref(ask), slice::from_ref(&prepared)).map_err(|it| it.error)?;
            tally.accept(&charge);
        }
        Ok(())
    }

    /// Applies changes to a Job that the caller is about to create, and returns admission's warnings about the result. The cache
    /// must be current.
    ///
    /// # Errors
    /// 400 or 422 if they are invalid, and 403 if the Job could never run with them.
    pub(crate) fn change_job(
        &self,
        ctx: &RequestContext,
        job: &mut Job,
        changes: &JobChanges,
        failures: &[JobFailure],
    ) -> Result<Vec<String>, StatusError> {
        if job_changes::is_empty(changes) {
            return Ok(Vec::new());
        }
        job_changes::apply(job, changes, failures).map_err(|error| status::bad_request(error.to_string()))?;
        let ask = self.job_creation(ctx, job.namespace(), job.clone(), &WriteOptions::default())?;
        let prepared = self.prepare(ctx, &ask)?;
        let admitted = prepared.object.downcast::<Job>().unwrap_or_default();
        let name = if job.name().is_empty() { &job.meta().generate_name } else { job.name() };
        match self.pod_obstacle(&admitted, ctx).or_else(|| self.queue_obstacle(admitted)) {
            Some(why) => {
                Err(status::forbidden(Job::INFO, name, &format!("it could not run with these changes: {why}")))
            }
            None => Ok(prepared.warnings),
        }
    }

    /// Why the Job controller could not create the Job's Pods, even in an empty namespace.
    fn pod_obstacle(&self, job: &Job, ctx: &RequestContext) -> Option<String> {
        let (spec, namespace) = (job.spec.as_ref()?, job.namespace());
        let template = spec.template.clone()?;
        let ObjectMeta { labels, annotations, .. } = template.metadata.unwrap_or_default();
        let metadata = ObjectMeta {
            generate_name: format!("{}-", job.name()),
            labels,
            annotations,
            owner_references: vec![meta::controller_reference(job)],
            finalizers: vec![JOB_TRACKING.to_owned()],
            ..ObjectMeta::default()
        };
        let object =
            super::Sent::Decoded(Box::new(Pod { metadata: Some(metadata), spec: template.spec, status: None }));
        // As the controller does, because the caller need not be allowed to create Pods.
        let ctx = RequestContext::new(Arc::new(Identity::internal()), ctx.now);
        let target = Target { resource: resource_of::<Pod>(), namespace, name: "" };
        let permit = self.authorizer.permit(&ctx.identity, "create", target, "");
        let pod = match permit.and_then(|it| self.prepare(&ctx, &Ask::Create { permit: it, object, begun: false })) {
            Ok(prepared) => prepared.object.downcast::<Pod>()?,
            Err(error) => return Some(error.message().to_owned()),
        };
        let together = job_gang::min_count(spec).map_or(1, |count| count.min(spec.completions.unwrap_or(count)));
        let quotas: Vec<ResourceQuota> = all(&self.caches, namespace).collect();
        quota::never_fit(&quotas, pod.spec.as_ref()?, usize::try_from(together).unwrap_or(1).max(1))
    }

    /// Why the Job's queue would not admit it, even if nothing else held quota.
    pub(super) fn queue_obstacle(&self, mut job: Job) -> Option<String> {
        let name = &queue::of_job(&job)?.name;
        let local = self.cached(Target { resource: resource_of::<LocalQueue>(), namespace: job.namespace(), name })?;
        let local: LocalQueue = local.decode().downcast()?;
        // It asks for quota only when it waits for nothing else.
        let (spec, annotations) = (job.spec.as_mut()?, &mut job.metadata.as_mut()?.annotations);
        (spec.suspend, spec.depends_on) = (None, Vec::new());
        annotations.retain(|key, _| ![dependency::ANNOTATION, cron_slot::WAIT].contains(&key.as_str()));
        job.status.as_mut()?.dependencies.clear();
        let ranges: Vec<Arc<LimitRange>> = all(&self.caches, job.namespace()).map(Arc::new).collect();
        let queues: Vec<ClusterQueue> = all(&self.caches, "").collect();
        let mut engine = queue_engine(&self.caches, &Vec::from_iter(&queues), [&local].into_iter());
        let id = Id::from(job.uid());
        engine.set(id.clone(), Workload::of_job(&job, &ranges));
        let notice = engine.explain(&id)?.notice;
        [reason::EXCEEDS_MAX_QUOTA, reason::NO_MATCHING_FLAVOR]
            .contains(&notice.reason)
            .then(|| notice.why.message.clone())
    }
}
