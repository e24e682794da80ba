//! Which servers store blobs. A server's record stays while it is down, so that readers know what they may be missing.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use api::status::{self, StatusError};
use apiserver_core::reconciler::Reconciler;
use apiserver_core::storage::cache::Caches;
use apiserver_core::storage::client::{health, unavailable};
use apiserver_core::storage::handles::Handles;
use apiserver_core::storage::records::{self, Record, Transaction};
use futures::future;
use serde::{Deserialize, Serialize};

use super::config::{Config, PeerError, Peers};
use super::store::{FAILURE_LOG_INTERVAL, Store};

const INTERVAL: Duration = Duration::from_secs(2);
const RENEW_SECONDS: i64 = 3600;
/// Without a retention, how long a server is awaited that is no member, and so cannot be removed.
const ABSENCE_MAX: Duration = Duration::from_secs(30 * 24 * 3600);
/// The same for a member. Servers of 0.5.0 need a time.
const FOR_EVER: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holder {
    pub name: String,
    pub url: String,
    /// The ID of its directory or bucket.
    pub location: String,
    #[serde(default)]
    pub bucket: bool,
    pub member: bool,
    /// The Unix time after which its data has expired or is given up, unless it renews this.
    expires: i64,
    /// The Unix time from which blobs have been stored there. 0 if an older server advertised it first.
    #[serde(default)]
    pub since: i64,
    /// The same for the whole cluster. A new server inherits it, so it survives the replacement of all servers.
    #[serde(default)]
    cluster_since: Option<i64>,
}

/// The Unix time from which these servers, or those that they have replaced, have stored blobs.
pub fn cluster_since<'a>(holders: impl IntoIterator<Item = &'a Holder>) -> Option<i64> {
    holders.into_iter().map(|holder| holder.cluster_since.unwrap_or(holder.since)).min()
}

pub(crate) fn key(prefix: &str, name: &str, location: &str) -> String {
    format!("{prefix}{name}/{location}")
}

/// Whether readers know that this server stores blobs.
pub fn is_advertised(caches: &Caches, prefix: &str, name: &str, location: &str) -> bool {
    caches.side.get(&key(prefix, name, location)).is_some()
}

/// For each directory or bucket other than `own`, the servers that can read it.
pub async fn others(caches: &Caches, prefix: &str, own: Option<&Store>) -> Vec<Vec<Holder>> {
    let own = match own {
        Some(store) => store.id().await.ok(),
        None => None,
    };
    let mut locations = BTreeMap::<String, Vec<Holder>>::new();
    for Record { value, .. } in records::list::<Holder>(caches, prefix) {
        if Some(value.location.as_str()) != own {
            locations.entry(value.location.clone()).or_default().push(value);
        }
    }
    locations.into_values().collect()
}

pub async fn run(handles: &Handles, prefix: &str, config: &Config, store: Option<&Store>) {
    let (mut reconciler, mut is_first) =
        (Reconciler::periodic("advertise the log archive or the file store", INTERVAL), true);
    loop {
        is_first &= !reconciler.pass(maintain(handles, prefix, config, store, is_first)).await;
    }
}

async fn maintain(
    handles: &Handles,
    prefix: &str,
    config: &Config,
    store: Option<&Store>,
    is_first: bool,
) -> Result<(), StatusError> {
    if handles.caches.subscribe().wait_for(|revision| *revision > 0).await.is_err() {
        return Ok(());
    }
    let (now, mut stored) = (handles.now().timestamp(), records::list::<Holder>(&handles.caches, prefix));
    let mut own_key = None;
    if let Some(store) = store {
        let location = store.id().await.map_err(status::internal_error)?.to_owned();
        let key = own_key.insert(key(prefix, &config.name, &location));
        let lifetime = config.max_age.unwrap_or(if config.is_member { FOR_EVER } else { ABSENCE_MAX });
        let expires = now.saturating_add_unsigned(lifetime.as_secs()) + RENEW_SECONDS;
        // A bucket outlives the servers that share it.
        let sharing = stored.iter().filter(|record| record.value.location == location);
        let since = sharing.map(|record| record.value.since).min().unwrap_or(now);
        let own = Holder {
            name: config.name.clone(),
            url: config.url.clone(),
            location,
            bucket: store.directory().is_none(),
            member: config.is_member,
            expires,
            since,
            cluster_since: cluster_since(stored.iter().map(|record| &record.value)).or(Some(since)),
        };
        let is_current = |record: &Record<Holder>| {
            record.key == *key
                && (&record.value.url, record.value.bucket) == (&own.url, own.bucket)
                && record.value.cluster_since == own.cluster_since
                && record.value.expires.abs_diff(expires) < RENEW_SECONDS.unsigned_abs()
        };
        if !stored.iter().any(is_current) {
            handles.records().commit(Transaction::default().put(key, &own)).await?;
        }
    }
    stored.retain(|record| Some(&record.key) != own_key.as_ref());
    for record in &stored {
        let holder = &record.value;
        let is_replaced =
            holder.name == config.name && (holder.url == config.url || (holder.member && config.is_member));
        // Only at the start, so that two servers which look alike do not keep deleting each other's record.
        if (is_first && is_replaced) || holder.expires < now || was_removed(handles, holder).await? {
            let deletion = Transaction::default().require(&record.key, record.revision).delete(&record.key);
            handles.records().commit(deletion).await?;
        }
    }
    Ok(())
}

async fn was_removed(handles: &Handles, holder: &Holder) -> Result<bool, StatusError> {
    // The list of API servers has every member that advertises itself, which saves asking the store.
    if !holder.member
        || apiserver_core::storage::api_servers::list(&handles.caches).iter().any(|server| server.name == holder.name)
    {
        return Ok(false);
    }
    let members = health::member_names(handles.committer.storage()).await.map_err(|error| unavailable(&error))?;
    Ok(!members.contains(&holder.name))
}

/// The response of the first of these servers that gives one. Otherwise 503 with the last cause, or `FilesFull`.
pub async fn ask<'a, T>(
    config: &'a Config,
    what: &str,
    holders: &'a [Holder],
    call: impl Fn(&'a dyn Peers, &'a str) -> future::BoxFuture<'a, Result<T, PeerError>>,
) -> Result<T, StatusError> {
    let mut failure = status::service_unavailable(format!("{what} of another server cannot be reached"));
    for Holder { name, url, .. } in holders {
        let outcome = match config.peers.as_deref() {
            // This server would ask itself.
            _ if *url == config.url => Err("it has this server's URL; set --advertise-api".into()),
            Some(peers) => call(peers, url).await,
            None => Err("this server has no control-plane.kubeconfig".into()),
        };
        let error = match outcome {
            Ok(response) => return Ok(response),
            Err(error) => error,
        };
        if is_warning_due(url) {
            tracing::warn!(server = name, url, %error, "cannot use {what} of a server");
        }
        failure = match error.downcast::<StatusError>() {
            Ok(refusal) if refusal.reason() == api::files::FULL => *refusal,
            Ok(refusal) => status::service_unavailable(format!("server {name}: {}", refusal.message())),
            Err(error) => status::service_unavailable(format!("{what} of server {name} cannot be reached: {error}")),
        };
    }
    Err(failure)
}

/// While a server is down, every upload fails to reach it.
fn is_warning_due(url: &str) -> bool {
    static WARNED: parking_lot::Mutex<BTreeMap<String, Instant>> = parking_lot::Mutex::new(BTreeMap::new());
    let mut warned = WARNED.lock();
    warned.retain(|_, at| at.elapsed() < FAILURE_LOG_INTERVAL);
    !warned.contains_key(url) && warned.insert(url.to_owned(), Instant::now()).is_none()
}
