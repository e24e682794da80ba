//! Records the store's history. Every member is watched, and the first to deliver a revision adds it to the branch.

use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse};
use proto::mvccpb::Event;
use proto::mvccpb::event::EventType;
use tests::sim::now;
use tests::store_client::limited;
use tonic::{Status, Streaming};

use super::member::{Member, Progress, all_keys, revision, text};
use crate::record::{Stored, Watch};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(3);

impl Member {
    /// Reads the current state, or the one that a restore has left: the oldest that is not compacted.
    pub async fn read_initial(&self, is_restored: bool) -> Result<(), Status> {
        let mut oldest = 0;
        if is_restored {
            let mut responses = self.open("", 1).await?;
            while oldest == 0 {
                oldest = responses.message().await?.ok_or_else(|| Status::aborted("the watch ended"))?.compact_revision;
            }
        }
        let found = limited(self.client.kv().range(all_keys(oldest))).await?;
        let branch = &mut self.shared.lock().branch;
        branch.initial_revision = if is_restored { oldest } else { revision(found.header) };
        for kv in found.kvs {
            let stored = Stored { revision: kv.mod_revision, ..Stored::new(&kv.value) };
            branch.initial.insert(text(&kv.key), Arc::new(stored));
        }
        branch.last = branch.initial.clone();
        Ok(())
    }

    /// Records one stream until it ends. `next` is the revision at which it starts, and then the one at which to resume.
    pub async fn watch(&self, prefix: &str, next: &mut i64) -> Result<(), Status> {
        let mut responses = self.open(prefix, *next).await?;
        let index = {
            let (member, prefix, from) = (self.name.clone(), prefix.to_owned(), *next);
            let watches = &mut self.shared.lock().branch.watches;
            watches.push(Watch { member, opened: now(), prefix, from, through: from - 1, ..Watch::default() });
            watches.len() - 1
        };
        while let Some(response) = responses.message().await? {
            let mut state = self.shared.lock();
            if response.canceled {
                state.skipped = state.skipped.max(response.compact_revision - 1);
                *next = response.compact_revision.max(*next);
                break;
            }
            if prefix.is_empty() {
                extend(&mut state, &response.events);
            }
            let watch = &mut state.branch.watches[index];
            if let Some(last) = response.events.last() {
                watch.through = watch.through.max(revision_of(last));
            } else if !response.created {
                watch.through = watch.through.max(revision(response.header));
                watch.progress.push((revision(response.header), watch.events.len()));
            }
            watch.events.extend(response.events);
            *next = (watch.through + 1).min(state.branch.last_revision() + 1);
        }
        Ok(())
    }

    async fn open(&self, prefix: &str, start_revision: i64) -> Result<Streaming<WatchResponse>, Status> {
        let bound = |last: u8| [prefix.as_bytes(), &[last]].concat().into();
        let create = WatchCreateRequest { key: bound(0), range_end: bound(0xff), start_revision, ..Default::default() };
        // The first progress request reaches a watcher that is still catching up.
        let progress = stream::unfold(Duration::ZERO, |pause| async move {
            tokio::time::sleep(pause).await;
            Some((RequestUnion::ProgressRequest(WatchProgressRequest {}), PROGRESS_INTERVAL))
        });
        let requests = stream::iter([RequestUnion::CreateRequest(create)]).chain(progress);
        limited(self.client.watch().watch(requests.map(|request| WatchRequest { request_union: Some(request) }))).await
    }
}

fn extend(state: &mut Progress, events: &[Event]) {
    for events in events.chunk_by(|a, b| revision_of(a) == revision_of(b)) {
        let previous = revision_of(&events[0]) - 1;
        state.skipped = state.skipped.max(previous);
        if previous == state.branch.last_revision() {
            let write = |event: &Event| {
                let kv = event.kv.as_ref()?;
                Some((text(&kv.key), (event.r#type() == EventType::Put).then(|| Stored::new(&kv.value))))
            };
            state.branch.push(now(), events.iter().filter_map(write));
        }
    }
}

fn revision_of(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}
