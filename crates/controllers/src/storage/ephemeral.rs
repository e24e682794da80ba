//! The claims of a Pod's ephemeral volumes; pure. The Pod owns them, so the garbage collector deletes them with it.

use std::time::Duration;

use api::kind::Kind;
use api::meta::{Object, key_of};
use api::proto::core_v1::{PersistentVolumeClaim, PersistentVolumeClaimTemplate, Pod};
use api::proto::meta_v1::{ObjectMeta, OwnerReference};

use super::observe::World;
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
