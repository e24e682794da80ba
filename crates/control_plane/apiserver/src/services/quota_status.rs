//! Reports the usage of ResourceQuotas in their status.
//!
//! Admission does not read the status; both come from the ledger (`registry/quota/`). Every API server does this. The result
//! depends only on the stored objects and each write is conditional, so they need no leader.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use api::quantity::Quantity;
use api::resources::Amounts;
use api::status::StatusError;
use apiserver_core::model::resource::{Part, resource_of};
use apiserver_core::reconciler::Reconciler;
use apiserver_core::storage::cache::CachedObject;
use apiserver_core::storage::commit::MAX_GROUPS;
use proto::core_v1::ResourceQuota;

use crate::registry::{Ask, GroupAsk, Registry};
use crate::registry::{replacement, target_of};

const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Runs until it is aborted.
pub(crate) async fn run(registry: Arc<Registry>) {
    let (caches, cache) = (&registry.caches, registry.caches.kind(resource_of::<ResourceQuota>()));
    let reconciler = || Reconciler::new("update the status of a ResourceQuota", RETRY_PAUSE).quiet();
    // Any object may change the usage, but without quotas no write should wake this task.
    let (mut active, mut idle) =
        (reconciler().on_change(caches.subscribe()), reconciler().on_change(cache.subscribe()));
    // The revision at which each quota was last looked at, and the size of its namespace's files then.
    let mut seen: HashMap<String, (i64, u64)> = HashMap::new();
    loop {
        let pass = async {
            let quotas = cache.view("", 0).objects;
            let limited: HashSet<&str> = quotas.iter().map(|quota| quota.namespace()).collect();
            let changed = registry.ledger.take_changed(caches, |namespace| limited.contains(namespace));
            let states: HashMap<String, _> = quotas
                .iter()
                .map(|quota| (quota.key().to_owned(), (quota.revision(), file_bytes(&registry, quota))))
                .collect();
            let due = quotas.iter().filter(|quota| {
                changed.contains(quota.namespace()) || seen.get(quota.key()) != states.get(quota.key())
            });
            let outdated: Vec<ResourceQuota> = due.filter_map(|quota| with_new_status(&registry, quota)).collect();
            seen = states;
            write(&registry, &outdated).await.map(|()| quotas.len())
        };
        match active.attempt(pass).await {
            None => seen.clear(),
            Some(0) => idle.next_due().await,
            Some(_) => active.next_due().await,
        }
    }
}

fn file_bytes(registry: &Registry, quota: &CachedObject) -> u64 {
    let usages = &registry.caches.side.files;
    let has_files = usages.borrow().total.bundles > 0;
    let namespace = has_files.then(|| registry.namespace_uid(quota.namespace())).flatten();
    namespace.map_or(0, |uid| usages.borrow().of(&uid).bytes)
}

/// `None` if the stored status is right.
fn with_new_status(registry: &Registry, stored: &CachedObject) -> Option<ResourceQuota> {
    let quota = stored.decode().downcast::<ResourceQuota>()?;
    let spec = quota.spec.as_ref()?;
    let kinds: Vec<_> = spec.hard.keys().filter_map(|name| api::quota::kind_of(name)).collect();
    let mut used = Amounts::new();
    for resource in registry.resources().iter().filter(|resource| kinds.contains(&resource.info)) {
        used.extend(registry.ledger.used(&registry.caches, resource, stored.namespace(), spec));
    }
    let files = Quantity::parse(&format!("{}Ki", file_bytes(registry, stored).div_ceil(1024)));
    used.extend(files.map(|size| (api::files::QUOTA.to_owned(), size)));
    let status = api::quota::status(spec, &used);
    (quota.status.clone().unwrap_or_default() != status).then_some(ResourceQuota { status: Some(status), ..quota })
}

async fn write(registry: &Registry, quotas: &[ResourceQuota]) -> Result<(), StatusError> {
    let mut result = Ok(());
    for quotas in quotas.chunks(MAX_GROUPS) {
        let ctx = registry.internal_context();
        let mut groups = Vec::new();
        for quota in quotas {
            let permit = registry.permit(&ctx, "update", target_of(quota), "status")?;
            let update = Ask::Update { permit, part: Part::Status, modify: replacement(quota), whole: true };
            groups.push(GroupAsk { writes: vec![update], ..GroupAsk::default() });
        }
        let answers = registry.commit(&ctx, &mut groups, false, Duration::ZERO).await?;
        // After a conflict, the quota's new revision makes it due again.
        let mut errors = answers.into_iter().filter_map(|answer| answer.err()).map(|refused| refused.error);
        if let Some(error) = errors.find(|error| !error.is_conflict() && !error.is_not_found()) {
            result = Err(error);
        }
    }
    result
}
