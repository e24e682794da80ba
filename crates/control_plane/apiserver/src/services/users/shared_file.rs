//! Copies this server's tokens file to the store, so that its tokens work on every server and its revocations reach them all.
//!
//! A record names the files that list its token. When the token leaves one of them, the record is marked as revoked and kept:
//! a replaced server may start with an old copy of the file.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use api::status::StatusError;
use api::time::Instant;
use apiserver_core::auth::{Authenticator, FileTokens, UserToken};
use apiserver_core::reconciler::Reconciler;
use apiserver_core::storage::records::{Record, Transaction};

use super::BATCH;
use crate::registry::Registry;

const INTERVAL: Duration = Duration::from_millis(500);
/// How many files a record names. A server in a container may have another hostname at each start.
const FILES_MAX: usize = 32;

/// Keeps the store in step with this server's tokens file. Never returns.
pub(crate) async fn share_tokens_file(registry: Arc<Registry>, authenticator: Arc<Authenticator>) {
    let mut shared: Option<Arc<FileTokens>> = None;
    let mut reconciler = Reconciler::periodic("copy the tokens file to the store", INTERVAL).quiet();
    loop {
        let is_new = |file: Arc<FileTokens>| shared.as_ref().is_none_or(|shared| !Arc::ptr_eq(shared, &file));
        if authenticator.tokens.read().is_some_and(is_new) {
            let Some(file) = reconciler.attempt(share(&registry, &authenticator)).await else { continue };
            shared = file;
        }
        reconciler.next_due().await;
    }
}

/// Returns the contents that the store now matches; `None` if the file has become unreadable.
async fn share(registry: &Registry, authenticator: &Authenticator) -> Result<Option<Arc<FileTokens>>, StatusError> {
    loop {
        // The store is read first. Otherwise a token that was added to the file meanwhile could look as if it had left it.
        let stored = registry.records().list::<UserToken>(UserToken::PREFIX).await?;
        let Some(file) = authenticator.tokens.read() else { return Ok(None) };
        let writes = plan(&file, authenticator.tokens.source(), &stored, registry.now());
        if writes.is_empty() {
            return Ok(Some(file));
        }
        for batch in writes.chunks(BATCH) {
            let put = |all: Transaction, write: &Record<UserToken>| {
                all.require(&write.key, write.revision).put(&write.key, &write.value)
            };
            if registry.records().commit(batch.iter().fold(Transaction::default(), put)).await?.is_none() {
                return Ok(None);
            }
        }
    }
}

/// The records to write, each with the revision that it replaces. `source` names the file.
fn plan(file: &FileTokens, source: &str, stored: &[Record<UserToken>], now: Instant) -> Vec<Record<UserToken>> {
    let stored: HashMap<&str, &Record<UserToken>> =
        stored.iter().filter_map(|record| Some((record.key.strip_prefix(UserToken::PREFIX)?, record))).collect();
    let mut writes = Vec::new();
    let mut write = |hash: &str, value: UserToken| {
        let old = stored.get(hash);
        if old.is_none_or(|old| !old.value.revoked && old.value != value) {
            writes.push(Record { key: UserToken::key(hash), value, revision: old.map_or(0, |old| old.revision) });
        }
    };
    for (hash, listed) in file {
        let is_current = listed.expires.is_none_or(|expires| now.timestamp() < expires);
        match stored.get(hash.as_str()) {
            Some(old) => write(hash, merged(&old.value, listed, source)),
            None if is_current => {
                write(hash, UserToken { created: now.timestamp(), files: vec![source.to_owned()], ..listed.clone() });
            }
            None => {}
        }
    }
    for (hash, Record { value, .. }) in &stored {
        if value.files.iter().any(|listed| listed == source) && !file.contains_key(*hash) {
            write(hash, UserToken { revoked: true, ..value.clone() });
        }
    }
    writes
}

/// Where files disagree about a token, the first one that listed it decides, except that any of them may revoke it.
fn merged(old: &UserToken, listed: &UserToken, source: &str) -> UserToken {
    let mut files = old.files.clone();
    if !files.iter().any(|known| known == source) {
        files.drain(..files.len().saturating_sub(FILES_MAX - 1));
        files.push(source.to_owned());
    }
    let fields = if files[0] == source { listed } else { old };
    UserToken { created: old.created, files, revoked: listed.revoked, ..fields.clone() }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Applies the plan for a file with the given hashes and revocations, and returns the number of writes.
    fn sync(store: &mut Vec<Record<UserToken>>, source: &str, tokens: &[(&str, bool)]) -> usize {
        let token = |revoked| UserToken { user: source.into(), revoked, ..UserToken::default() };
        let file = tokens.iter().map(|(hash, revoked)| ((*hash).to_owned(), token(*revoked))).collect();
        let writes = plan(&file, source, store, Instant::default());
        store.retain(|record| writes.iter().all(|write| write.key != record.key));
        store.extend_from_slice(&writes);
        writes.len()
    }

    fn valid(store: &[Record<UserToken>]) -> Vec<&str> {
        let valid = store.iter().filter(|record| !record.value.revoked);
        valid.filter_map(|record| record.key.strip_prefix(UserToken::PREFIX)).collect()
    }

    #[test]
    fn a_token_that_leaves_one_file_stays_revoked() {
        let store = &mut Vec::new();
        assert_eq!(sync(store, "a", &[("admin", false), ("ci", false)]), 2);
        assert_eq!(sync(store, "b", &[("admin", false)]), 1, "b does not revoke what it never listed");
        assert_eq!(sync(store, "a", &[("admin", false), ("ci", false)]), 0, "files that disagree do not take turns");
        assert_eq!(sync(store, "b", &[]), 1);
        assert_eq!(sync(store, "c", &[("admin", false)]), 0);
        assert_eq!(valid(store), ["ci"]);
    }

    #[test]
    fn a_revocation_counts_even_if_the_store_has_not_seen_the_token_in_that_file() {
        let store = &mut Vec::new();
        sync(store, "a", &[("known", false)]);
        sync(store, "b", &[("known", true), ("unknown", true)]);
        assert_eq!(sync(store, "a", &[("known", false), ("unknown", false)]), 0);
        assert!(valid(store).is_empty());
    }
}
