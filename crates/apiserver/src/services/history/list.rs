//! Lists of records. The index finds and orders the matches, and only one page of them is read from the store.

use std::sync::Arc;

use api::job_record::RESULTS;
use api::status::{self, StatusError};
use api::time::{self, Instant};
use proto::raftsman_v1::{HistoryListRequest, HistoryListResponse};

use super::{catch_up, may_get, require_get};
use crate::model::context::RequestContext;
use crate::registry::Registry;
use crate::storage::job_record::Located;
use crate::storage::job_record::index::Entry;

const PAGE_DEFAULT: usize = 100;
const PAGE_MAX: usize = 1000;
/// Bytes of one page. Stock gRPC clients accept 4 MiB.
const PAGE_BYTES_MAX: u64 = 3 << 20;

const SEARCH_MAX: usize = 1024;

/// The sort key of an entry: end time, revision and UID.
type Position<'a> = (Instant, i64, &'a str);

/// A validated request.
struct Filter<'a> {
    request: &'a HistoryListRequest,
    since: Instant,
    /// In lower case, as all names are.
    words: Vec<String>,
    /// The last entry of the previous page.
    before: Option<Position<'a>>,
}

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
    let namespace = if request.namespace.is_empty() { "default" } else { &request.namespace };
    if !request.all_namespaces {
        require_get(registry, ctx, namespace, &request.name)?;
    }
    let now = registry.now();
    let filter = Filter::new(request, now, registry.history.cutoff(now))?;
    catch_up(registry).await?;
    let names: Vec<String> = if request.all_namespaces {
        let all = registry.caches.kind(crate::model::strategy::namespaces()).view("", 0).objects;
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
    let token = page.last().filter(|_| remaining > 0).map(|(_, entry)| token(entry)).unwrap_or_default();
    let records = registry.history.read(&page).await?;
    Ok(HistoryListResponse { records, r#continue: token, remaining: remaining as u64 })
}

/// The entries of one page, and the number of further matches.
fn select(registry: &Registry, scopes: &[Scope], filter: &Filter<'_>) -> (Vec<Located>, usize) {
    let index = registry.history.index();
    let mut matches: Vec<(&Arc<Entry>, &Arc<str>)> = Vec::new();
    for scope in scopes {
        let Some(namespace) = index.namespace(&scope.uid) else { continue };
        let entries: Box<dyn Iterator<Item = &Arc<Entry>>> = match filter.request.cron_job.as_str() {
            "" => Box::new(namespace.records.values()),
            cron_job => Box::new(namespace.runs.get(cron_job).into_iter().flatten()),
        };
        let parts = filter.name_parts(&namespace.name);
        let has_parts = |name: &str| {
            parts.iter().all(|(part, is_prefix)| if *is_prefix { name.starts_with(part) } else { name.contains(part) })
        };
        let matching = entries.filter(|entry| filter.matches(entry, scope.is_whole) && has_parts(&entry.name));
        matches.extend(matching.map(|entry| (entry, &scope.uid)));
    }
    let skip = usize::try_from(filter.request.skip).unwrap_or(usize::MAX).min(matches.len());
    let total = matches.len() - skip;
    if 0 < skip && skip < matches.len() {
        matches.select_nth_unstable(total);
    }
    matches.truncate(total);
    let limit = match filter.request.limit {
        0 => PAGE_DEFAULT,
        limit => PAGE_MAX.min(limit as usize),
    };
    if total > limit {
        matches.select_nth_unstable_by(limit, |a, b| b.cmp(a));
        matches.truncate(limit);
    }
    matches.sort_unstable_by(|a, b| b.cmp(a));
    let mut bytes = 0;
    let fitting = matches.into_iter().take_while(|(entry, _)| {
        let has_room = bytes < PAGE_BYTES_MAX;
        bytes += u64::from(entry.bytes);
        has_room
    });
    let page: Vec<_> = fitting.map(|(entry, namespace)| (namespace.clone(), entry.clone())).collect();
    let remaining = total - page.len();
    (page, remaining)
}

impl<'a> Filter<'a> {
    fn new(request: &'a HistoryListRequest, now: Instant, cutoff: Instant) -> Result<Self, StatusError> {
        if request.results.len() > RESULTS.len() || request.results.iter().any(|one| !RESULTS.contains(&one.as_str())) {
            return Err(status::bad_request("`results` may contain only Complete, Failed and Cancelled, once each"));
        }
        if request.since_seconds.is_some_and(|seconds| seconds < 0) {
            return Err(status::bad_request("`since_seconds` must not be negative"));
        }
        if request.search.len() > SEARCH_MAX {
            return Err(status::bad_request(format!("`search` may not be longer than {SEARCH_MAX} bytes")));
        }
        let words = request.search.split_whitespace().map(str::to_lowercase).collect();
        // End times have whole seconds.
        let recent = request.since_seconds.and_then(|seconds| Instant::from_timestamp(now.timestamp() - seconds, 0));
        let since = [time::opt(&request.since_time), recent].into_iter().flatten().fold(cutoff, Instant::max);
        let invalid = || status::bad_request("invalid `continue` token; pass the one of the previous page");
        let before = match request.r#continue.as_str() {
            "" => None,
            token => Some(parse_token(token).ok_or_else(invalid)?),
        };
        Ok(Filter { request, since, words, before })
    }

    /// What the name of a Job in this namespace must contain for the search to match, and whether at its start.
    fn name_parts(&self, namespace: &str) -> Vec<(&str, bool)> {
        let words = self.words.iter().filter(|word| !namespace.contains(word.as_str()));
        let parts = words.map(|word| match word.split_once('/') {
            Some((end, start)) if namespace.ends_with(end) => (start, true),
            _ => (word.as_str(), false),
        });
        parts.collect()
    }

    fn matches(&self, entry: &Entry, with_retries: bool) -> bool {
        let HistoryListRequest { name, results, .. } = self.request;
        entry.end >= self.since
            && (results.is_empty() || results.iter().any(|result| result == entry.result))
            && (name.is_empty() || *entry.name == **name || (with_retries && *entry.retry_of == **name))
            && self.before.is_none_or(|before| (entry.end, entry.revision, &*entry.uid) < before)
    }
}

fn token(entry: &Entry) -> String {
    format!("{}_{}_{}", entry.end.timestamp(), entry.revision, entry.uid)
}

fn parse_token(token: &str) -> Option<Position<'_>> {
    let (end, rest) = token.split_once('_')?;
    let (revision, uid) = rest.split_once('_')?;
    Some((Instant::from_timestamp(end.parse().ok()?, 0)?, revision.parse().ok()?, uid))
}
