//! The claims of a Pod's ephemeral volumes; pure. The Pod owns them, so the garbage collector deletes them with it.

use std::time::Duration;

use api::cause::{CauseType, Diagnosis};
use api::kind::Kind;
use api::meta::{Object, key_of};
use api::proto::core_v1::{PersistentVolumeClaim, PersistentVolumeClaimTemplate, Pod};
use api::proto::meta_v1::{ObjectMeta, OwnerReference};
use api::volumes;

use super::observe::World;
use super::release;
use crate::cache::pod_claims::CLAIM_ERROR_CAUSE;
use crate::cache::pod_view::PodView;
use crate::runtime::plan::{EventDraft, Plan, Precondition, Write};

/// Claims that one Plan creates. A group has a limited size.
const CREATES_MAX: usize = 16;

pub fn decide(pod: &PodView, world: &impl World) -> Plan {
    if pod.deletion.is_some() || pod.is_terminal() {
        return Plan::nothing("the Pod will not start");
    }
    let mut plan = Plan::nothing("its claims exist");
    for (name, template) in pod.claims.iter().filter_map(|claim| Some((&claim.name, claim.template.as_deref()?))) {
        let key = key_of(&pod.namespace, name);
        match world.claim(&key) {
            None if plan.writes.len() < CREATES_MAX => plan.writes.push(Write::create(claim(pod, name, template))),
            None => plan.look_again(Duration::ZERO),
            Some(claim) if claim.controller().is_some_and(|owner| owner.uid == pod.uid) => {}
            Some(_) => {
                let owner = key_of(&pod.namespace, &pod.name);
                let message = format!("ephemeral volume: PVC {key} was not created for pod {owner} (pod is not owner)");
                plan.events.push(EventDraft::warning(pod.reference(), "FailedBinding", message));
            }
        }
    }
    if !plan.writes.is_empty() {
        "creating its claims".clone_into(&mut plan.why);
        let any_version = ObjectMeta { resource_version: String::new(), ..pod.seen() };
        plan.preconditions.push(Precondition::seen(Pod::INFO, &any_version));
    }
    plan
}

/// For a Pod whose claims the API has rejected. `error` is set once that has lasted. `None`: no quota stands in their way.
pub fn after_rejection(pod: &PodView, error: Option<&Diagnosis>, world: &impl World) -> Option<Plan> {
    if let Some(error) = error.filter(|_| !pod.has_claim_error) {
        let cause = if error.has(CauseType::QuotaExceeded) { CauseType::QuotaExceeded } else { CauseType::Other };
        let write = Write::annotate(Pod::INFO, &pod.seen(), volumes::CLAIM_ERROR, &error.message);
        let writes = vec![write.annotated(CLAIM_ERROR_CAUSE, cause.word())];
        return Some(Plan { writes, requeue_after: Some(Duration::ZERO), ..Plan::nothing("its claims are rejected") });
    }
    let missing = pod.claims.iter().filter(|it| world.claim(&key_of(&pod.namespace, &it.name)).is_none());
    let mut wanted: Vec<_> = missing.filter_map(|it| Some(claim(pod, &it.name, it.template.as_deref()?))).collect();
    let default_class = volumes::default_class(&world.classes()).map(|class| class.name().to_owned());
    for claim in wanted.iter_mut().filter(|claim| volumes::claim_class(claim).is_none()) {
        claim.spec.get_or_insert_default().storage_class_name.clone_from(&default_class);
    }
    release::for_quota(pod, &wanted, world)
}

fn claim(pod: &PodView, name: &str, template: &PersistentVolumeClaimTemplate) -> PersistentVolumeClaim {
    let ObjectMeta { labels, annotations, .. } = template.metadata.clone().unwrap_or_default();
    let owner = OwnerReference {
        api_version: Pod::INFO.api_version(),
        kind: Pod::INFO.kind.to_owned(),
        name: pod.name.clone(),
        uid: pod.uid.clone(),
        controller: Some(true),
        block_owner_deletion: Some(true),
    };
    let metadata = ObjectMeta {
        namespace: pod.namespace.clone(),
        name: name.to_owned(),
        labels,
        annotations,
        owner_references: vec![owner],
        ..Default::default()
    };
    PersistentVolumeClaim { metadata: Some(metadata), spec: template.spec.clone(), status: None }
}
