//! Priority admission: gives a new Pod the priority of its class, and allows one default class. The rules are in `api::priority`.

use std::sync::LazyLock;

use api::meta::Object as _;
use api::pod_security::Level;
use api::priority::{self, Classes, Resolved};
use api::status;
use apiserver_core::auth::is_component;
use apiserver_core::model::object::Object;
use apiserver_core::model::resource::{Part, Resource, resource_of};
use apiserver_core::storage::commit::Condition;
use proto::batch_v1::{CronJob, Job};
use proto::core_v1::{Pod, PodSpec};
use proto::kueue_v1beta2::WorkloadPriorityClass;
use proto::scheduling_v1::PriorityClass;

use super::{Effects, Plugin, Request, pod_security};
use crate::registry::StatusError;
use crate::registry::guards::{GUARDS, Slot};

static CLASSES: LazyLock<&'static Resource> = LazyLock::new(resource_of::<PriorityClass>);

pub(super) struct Priority;

impl Plugin for Priority {
    fn admit(&self, request: &Request<'_>, object: &mut dyn Object, effects: &mut Effects) -> Result<(), StatusError> {
        let Some(Pod { spec: Some(spec), .. }) = object.downcast_mut::<Pod>() else { return Ok(()) };
        match request.old.and_then(|old| old.downcast_ref::<Pod>()) {
            None => {
                let resolved = of_template(request, effects, spec);
                resolved.apply(spec);
                effects.warnings.extend(resolved.warnings.iter().map(|warning| format!("spec.{warning}")));
            }
            Some(Pod { spec: Some(old), .. }) if request.part == Part::Main => priority::keep(spec, old),
            Some(_) => {}
        }
        Ok(())
    }

    fn validate(&self, request: &Request<'_>, object: &dyn Object, effects: &mut Effects) -> Result<(), StatusError> {
        let is_default =
            |object: &dyn Object| object.downcast_ref::<PriorityClass>().is_some_and(|class| class.global_default);
        if is_default(object) && !request.old.is_some_and(is_default) {
            effects.slots.push(default_slot(request));
        }
        if let Some(spec) = new_template(request, object) {
            let at = if object.downcast_ref::<CronJob>().is_some() {
                "spec.jobTemplate.spec.template.spec"
            } else if object.downcast_ref::<Job>().is_some() {
                "spec.template.spec"
            } else {
                "template.spec"
            };
            let warnings = of_template(request, effects, spec).warnings;
            effects.warnings.extend(warnings.iter().map(|warning| format!("{at}.{warning}")));
        }
        Ok(())
    }
}

/// The Pod template that a user creates or changes. Nobody reads the warnings of controllers.
pub(super) fn new_template<'a>(request: &Request<'_>, object: &'a dyn Object) -> Option<&'a PodSpec> {
    if request.part != Part::Main || is_component(&request.ctx.identity) {
        return None;
    }
    let spec = pod_security::template(object)?.spec.as_ref()?;
    let old = request.old.and_then(pod_security::template).and_then(|old| old.spec.as_ref());
    (old != Some(spec)).then_some(spec)
}

/// The priority that a new Pod with this spec gets in the request's namespace.
pub(super) fn of_template(request: &Request<'_>, effects: &mut Effects, spec: &PodSpec) -> Resolved {
    let name = &spec.priority_class_name;
    let named =
        request.registry.caches.kind(&CLASSES).get(name).and_then(|class| class.decode().downcast::<PriorityClass>());
    // The previous request may have created it.
    effects.needs_fresh |= named.is_none() && !name.is_empty();
    let allows_system =
        name.starts_with(priority::SYSTEM_PREFIX) && pod_security::policy(request).enforce.level == Level::Privileged;
    let defaults = defaults(request);
    let classes = Classes { named: named.as_ref(), default: priority::global_default(&defaults), allows_system };
    match workload_class(request, spec) {
        // The name is not that of a missing PriorityClass, so it gets no warning.
        Some(_) => priority::resolve(&PodSpec { priority_class_name: String::new(), ..spec.clone() }, classes),
        None => priority::resolve(spec, classes),
    }
}

/// The value of the WorkloadPriorityClass that `priorityClassName` names, if no PriorityClass has that name. The server
/// resolves this, because most users may read neither kind.
pub(super) fn workload_class(request: &Request<'_>, spec: &PodSpec) -> Option<i32> {
    let caches = &request.registry.caches;
    let name =
        Some(&spec.priority_class_name).filter(|it| !it.is_empty() && caches.kind(&CLASSES).get(it).is_none())?;
    caches.kind(resource_of::<WorkloadPriorityClass>()).get(name)?.decode().downcast::<WorkloadPriorityClass>()?.value
}

fn defaults(request: &Request<'_>) -> Vec<PriorityClass> {
    let classes = request.registry.caches.kind(&CLASSES).view("", 0).objects;
    let defaults = classes.iter().filter(|class| class.field("globalDefault") == "true");
    defaults.filter_map(|class| class.decode().downcast()).collect()
}

/// There is one slot for a class that becomes the default.
fn default_slot(request: &Request<'_>) -> Slot {
    let key = format!("{GUARDS}_default-priority-class");
    let guard = Condition { revision: request.registry.caches.side.revision(&key), key };
    let other = defaults(request).into_iter().find(|other| other.name() != request.target.name);
    let holder =
        other.as_ref().map_or("another PriorityClass".to_owned(), |other| format!("PriorityClass {}", other.name()));
    let cause = format!("{holder} is already marked as default. Only one default can exist");
    Slot {
        guard,
        free: usize::from(other.is_none()),
        full: status::forbidden(CLASSES.info, request.target.name, &cause),
    }
}
