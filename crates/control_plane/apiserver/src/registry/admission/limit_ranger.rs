//! LimitRange admission. The rules are in `api::limit_range`.
//!
//! | Object | Effect |
//! |---|---|
//! | a new Pod | gets the defaults, and must be within the bounds. Its resources cannot change later |
//! | a new claim, or one whose request changes | must be within the bounds |
//! | a Job, CronJob or PodTemplate | a warning if a limit range or a quota will reject every one of its Pods |

use std::sync::LazyLock;

use api::cause::CauseType;
use api::kind::Kind;
use api::{job_gang, limit_range, quota, status, volumes};
use apiserver_core::model::object::Object;
use apiserver_core::model::resource::{Resource, resource_of};
use proto::batch_v1::{CronJob, Job};
use proto::core_v1::{LimitRange, PersistentVolumeClaim, Pod, PodSpec, ResourceQuota};

use super::{Effects, Plugin, Request, priority};
use crate::registry::StatusError;

static RANGES: LazyLock<&'static Resource> = LazyLock::new(resource_of::<LimitRange>);
static QUOTAS: LazyLock<&'static Resource> = LazyLock::new(resource_of::<ResourceQuota>);

pub(super) struct LimitRanger;

impl Plugin for LimitRanger {
    fn admit(&self, request: &Request<'_>, object: &mut dyn Object, _: &mut Effects) -> Result<(), StatusError> {
        if let (Some(Pod { metadata, spec: Some(spec), .. }), None) = (object.downcast_mut::<Pod>(), request.old) {
            let ranges: Vec<LimitRange> = in_namespace(request, &RANGES);
            if !ranges.is_empty()
                && let Some(changes) = limit_range::apply(&ranges, spec)
            {
                metadata.get_or_insert_default().annotations.insert(limit_range::ANNOTATION.to_owned(), changes);
            }
        }
        Ok(())
    }

    fn validate(&self, request: &Request<'_>, object: &dyn Object, effects: &mut Effects) -> Result<(), StatusError> {
        let ranges = || in_namespace::<LimitRange>(request, &RANGES);
        let checked = if let (Some(Pod { spec: Some(spec), .. }), None) = (object.downcast_ref::<Pod>(), request.old) {
            limit_range::check_pod(&ranges(), spec)
        } else if let Some(claim) = object.downcast_ref::<PersistentVolumeClaim>() {
            // A claim that is older than the range must still be bound and released.
            let old = request.old.and_then(|old| old.downcast_ref::<PersistentVolumeClaim>());
            if old.is_some_and(|old| volumes::request(old) == volumes::request(claim)) {
                return Ok(());
            }
            effects.needs_fresh |= old.is_some();
            limit_range::check_claim(&ranges(), claim)
        } else {
            let template = priority::new_template(request, object);
            let problem = template.and_then(|spec| never_fits(request, spec, pods_together(object)));
            effects.warnings.extend(problem.map(|problem| format!("its Pods will be rejected: {problem}")));
            Ok(())
        };
        checked.map_err(|violation| {
            // A generated name differs in each attempt, and each message would become a new event of the Job.
            let prefix = Some(object.metadata().generate_name.as_str()).filter(|prefix| !prefix.is_empty());
            let name = prefix.filter(|_| request.old.is_none()).unwrap_or(request.target.name);
            status::forbidden(object.kind(), name, &violation.to_string()).because([CauseType::LimitRange.into()])
        })
    }
}

fn in_namespace<K: Kind>(request: &Request<'_>, resource: &Resource) -> Vec<K> {
    let stored = request.registry.caches.kind(resource).view(request.target.namespace, 0).objects;
    stored.iter().filter_map(|object| object.decode().downcast()).collect()
}

/// How many Pods of a Job, or of a CronJob's runs, must start together.
pub(super) fn pods_together(object: &dyn Object) -> usize {
    let of_runs = || object.downcast_ref::<CronJob>()?.spec.as_ref()?.job_template.as_ref()?.spec.as_ref();
    let spec = object.downcast_ref::<Job>().map_or_else(of_runs, |job| job.spec.as_ref());
    let size = spec.and_then(|spec| Some(job_gang::min_count(spec)?.min(spec.completions.unwrap_or(i32::MAX))));
    size.and_then(|size| usize::try_from(size).ok()).unwrap_or(1).max(1)
}

/// Why so many Pods of this template would be rejected even in an empty namespace.
pub(super) fn never_fits(request: &Request<'_>, template: &PodSpec, pods: usize) -> Option<String> {
    let (ranges, quotas) =
        (in_namespace::<LimitRange>(request, &RANGES), in_namespace::<ResourceQuota>(request, &QUOTAS));
    if ranges.is_empty() && quotas.is_empty() {
        return None;
    }
    let mut spec = template.clone();
    limit_range::apply(&ranges, &mut spec);
    priority::of_template(request, &mut Effects::default(), template).apply(&mut spec);
    let violation = limit_range::check_pod(&ranges, &spec).err().map(|violation| violation.to_string());
    violation.or_else(|| quota::never_fit(&quotas, &spec, pods))
}
