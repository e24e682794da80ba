//! Lists of records. The index finds and orders the matches, and only one page of them is read from the store.

use std::sync::Arc;

use api::status::StatusError;
use apiserver_core::model::context::RequestContext;
use apiserver_core::storage::job_record::Located;
use apiserver_core::storage::job_record::index::Entry;
use proto::raftsman_v1::{HistoryListRequest, HistoryListResponse};

use super::filter::{Filter, ScheduledZone};
use super::{catch_up, may_get, require_get, with_verdict};
use crate::registry::Registry;

const PAGE_DEFAULT: usize = 100;
const PAGE_MAX: usize = 1000;
/// Bytes of one page. Stock gRPC clients accept 4 MiB.
const PAGE_BYTES_MAX: u64 = 3 << 20;

/// A namespace that the caller may look into.
struct Scope {
    uid: Arc<str>,
    /// False if the caller may get only the Job of the requested name, and so not its retries.
    is_whole: bool,
}

/// One page of the records that match, newest first.
///
/// # Errors
/// 400 for an invalid filter, 403.
pub(crate) async fn list(
    registry: &Registry,
    ctx: &RequestContext,
    request: &HistoryListRequest,
) -> Result<HistoryListResponse, StatusError> {
    list_in(registry, ctx, request, ScheduledZone::Utc).await
}

/// Like [`list`], with the range of scheduled times in `zone`.
pub(crate) async fn list_in(
    registry: &Registry,
    ctx: &RequestContext,
    request: &HistoryListRequest,
    zone: ScheduledZone,
) -> Result<HistoryListResponse, StatusError> {
    let namespace = if request.namespace.is_empty() { "default" } else { &request.namespace };
    if !request.all_namespaces {
        require_get(registry, ctx, namespace, &request.name)?;
    }
    let now = registry.now();
    let filter = Filter::new(request, now, registry.history.cutoff(now))?.in_zone(zone);
    catch_up(registry).await?;
    let names: Vec<String> = if request.all_namespaces {
        let all = registry.caches.kind(apiserver_core::model::strategy::namespaces()).view("", 0).objects;
        all.iter().map(|namespace| namespace.name().to_owned()).collect()
    } else {
        vec![namespace.to_owned()]
    };
    let scope = |name: &String| {
        let uid = registry.namespace_uid(name).filter(|uid| registry.history.index().namespace(uid).is_some())?;
        let is_whole = may_get(registry, &ctx.identity, name, "");
        (is_whole || may_get(registry, &ctx.identity, name, &request.name)).then(|| Scope { uid: uid.into(), is_whole })
    };
    let scopes: Vec<Scope> = names.iter().filter_map(scope).collect();
    let (page, remaining) = select(registry, &scopes, &filter);
    let token = page.last().filter(|_| remaining > 0).map(|(_, entry)| filter.token(entry)).unwrap_or_default();
    let records = registry.history.read(&page).await?.into_iter().map(with_verdict).collect();
    Ok(HistoryListResponse { records, r#continue: token, remaining: remaining as u64 })
}

/// The entries of one page, and the number of further matches.
fn select(registry: &Registry, scopes: &[Scope], filter: &Filter<'_>) -> (Vec<Located>, usize) {
    let index = registry.history.index();
    let mut matches: Vec<(&Arc<Entry>, &Arc<str>)> = Vec::new();
    for scope in scopes {
        let Some(namespace) = index.namespace(&scope.uid) else { continue };
        let entries: Box<dyn Iterator<Item = &Arc<Entry>>> = match filter.request.cron_job.as_str() {
            "" if filter.request.name.is_empty() => Box::new(namespace.records.values()),
            "" => Box::new(namespace.attempts(&filter.request.name)),
            cron_job => Box::new(namespace.runs.get(cron_job).into_iter().flatten()),
        };
        let words = filter.words(&namespace.name);
        let matching = entries.filter(|entry| {
            filter.matches(entry, scope.is_whole)
                && filter.selects(entry, || namespace.labels.get(entry.template.as_ref()?))
                && words.iter().all(|word| word.matches(entry))
        });
        matches.extend(matching.map(|entry| (entry, &scope.uid)));
    }
    let latest_first =
        |(a, _): &(&Arc<Entry>, _), (b, _): &(&Arc<Entry>, _)| filter.position(b).cmp(&filter.position(a));
    let skip = usize::try_from(filter.request.skip).unwrap_or(usize::MAX).min(matches.len());
    let total = matches.len() - skip;
    if 0 < skip && skip < matches.len() {
        matches.select_nth_unstable_by(total, |a, b| latest_first(b, a));
    }
    matches.truncate(total);
    let limit = match filter.request.limit {
        0 => PAGE_DEFAULT,
        limit => PAGE_MAX.min(limit as usize),
    };
    if total > limit {
        matches.select_nth_unstable_by(limit, latest_first);
        matches.truncate(limit);
    }
    matches.sort_unstable_by(latest_first);
    let mut bytes = 0;
    let fitting = matches.into_iter().take_while(|(entry, _)| {
        let has_room = bytes < PAGE_BYTES_MAX;
        // The verdict repeats some of the record's text.
        bytes += u64::from(entry.bytes) + (entry.message.len() + entry.name.len() + entry.cron_job.len()) as u64;
        has_room
    });
    let page: Vec<_> = fitting.map(|(entry, namespace)| (namespace.clone(), entry.clone())).collect();
    let remaining = total - page.len();
    (page, remaining)
}
