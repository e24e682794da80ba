//! Stores the default roles and bindings, by the rules of `auth::rbac::defaults`.

use std::time::Duration;

use api::meta::Object as _;
use api::status::{self, StatusError};
use apiserver_core::auth::rbac::defaults::{DEFAULTS, Reconciled, Repair, repair};
use apiserver_core::model::context::RequestContext;
use apiserver_core::model::resource::Part;

use crate::registry::{Ask, DeleteOptions, GroupAsk, Registry, Sent, replacement, target_of};

/// Other servers reconcile at the same time, and replacing a binding takes two rounds.
const ROUNDS_MAX: usize = 5;

/// Brings the stored defaults up to date.
pub(super) async fn reconcile(registry: &Registry) -> Result<(), StatusError> {
    let ctx = registry.internal_context();
    for _ in 0..ROUNDS_MAX {
        registry.caches.consistent().await?;
        let mut group = GroupAsk { writes: writes(registry, &ctx, &DEFAULTS.roles)?, ..GroupAsk::default() };
        group.writes.extend(writes(registry, &ctx, &DEFAULTS.bindings)?);
        if group.writes.is_empty() {
            return Ok(());
        }
        if let Some(Err(refused)) = registry.commit(&ctx, &mut [group], false, Duration::ZERO).await?.pop()
            && !matches!(refused.error.code(), 404 | 409)
        {
            return Err(refused.error);
        }
    }
    Err(status::service_unavailable("the default roles keep changing"))
}

fn writes<K: Reconciled>(
    registry: &Registry,
    ctx: &RequestContext,
    defaults: &'static [K],
) -> Result<Vec<Ask<'static>>, StatusError> {
    let mut writes = Vec::new();
    for default in defaults {
        let target = target_of(default);
        let stored = registry.cached(target).and_then(|stored| stored.decode().downcast());
        let permit = |verb| registry.permit(ctx, verb, target, "");
        writes.push(match repair(default, stored) {
            None => continue,
            Some(Repair::Create(new)) => {
                Ask::Create { permit: permit("create")?, object: Sent::Decoded(Box::new(new)), begun: false }
            }
            Some(Repair::Update(new)) => {
                Ask::Update { permit: permit("update")?, part: Part::Main, modify: replacement(&new), whole: true }
            }
            Some(Repair::Delete(old)) => {
                let resource_version = Some(old.meta().resource_version.clone());
                let preconditions = Some(proto::meta_v1::Preconditions { resource_version, uid: None });
                let options =
                    DeleteOptions::parse(&proto::meta_v1::DeleteOptions { preconditions, ..Default::default() });
                Ask::Delete { permit: permit("delete")?, options: options? }
            }
        });
    }
    Ok(writes)
}
