//! From groups of asks to answers: rounds of prepare and commit until each group has its answer.
//!
//! ```text
//!  pending groups --prepare--> ready (disjoint keys) --one Txn--> done
//!        ^            |                                  | conflict: the cache reaches the winner's revision
//!        |            +-- refused on a cache that may lag: a consistent read first, then for good
//!        +----------------------------------------------+
//! ```

use std::collections::{BTreeSet, HashSet};
use std::time::{Duration, Instant};

use api::kind::Kind;
use api::status;
use apiserver_core::model::context::RequestContext;
use apiserver_core::model::keys;
use apiserver_core::storage::commit::{self, Condition, MAX_BYTES, Outcome, PreparedGroup};
use apiserver_core::storage::job_record::write::{Attachment, attach};
use apiserver_core::storage::secrets;
use bytes::Bytes;
use futures::future::BoxFuture;
use proto::scheduling_v1::PriorityClass;

use super::ask::{Ask, Done, Effect, GroupAnswer, GroupAsk, Refused};
use super::commit_limits::{charge_events, require_limits, require_writer};
use super::essential::is_essential;
use super::event_lease::has_events;
use super::guards::Held;
use super::prepare::Prepared;
use super::quota::{self, Charge, Tally};
use super::{Registry, StatusError};

/// Rounds that a group may lose against other writers.
const MAX_ATTEMPTS: u32 = 6;
/// After this many lost rounds, a group writes the templates of its records instead of comparing them.
const UNCONDITIONAL_AFTER: u32 = 3;
/// Rounds that a group may lose on a key that many writes share. Each loss means that another server has made progress.
const MAX_SHARED_CONFLICTS: u32 = 200;

/// Where a condition came from.
#[derive(Clone, Copy)]
enum Source {
    /// The object of this write.
    Write(usize),
    /// Another key that this write depends on: a guard, a companion.
    Beside,
    Check,
    Fence,
}

/// A group that is ready: what is sent, and what is told when it has been written.
#[derive(Default)]
struct Ready {
    group: PreparedGroup,
    sources: Vec<Source>,
    writes: Vec<Prepared>,
    needs_fresh: bool,
    /// The attachments for which the group has no room.
    late: Vec<Attachment>,
    charge: Charge,
}

/// What all rounds of a Commit have in common.
struct Call<'a> {
    ctx: &'a RequestContext,
    groups: &'a [GroupAsk<'a>],
    dry_run: bool,
}

/// Groups that are sent together.
struct Round {
    indices: Vec<usize>,
    /// One for each index, and then those that rewrite guards.
    groups: Vec<PreparedGroup>,
    rests: Vec<(Vec<Source>, Vec<Prepared>, Vec<Attachment>)>,
    txn: Bytes,
}

impl Round {
    fn new(ready: Vec<(usize, Ready)>, bumps: Vec<PreparedGroup>) -> Self {
        let (mut indices, mut groups, mut rests) = (Vec::new(), Vec::new(), Vec::new());
        for (index, ready) in ready {
            indices.push(index);
            groups.push(ready.group);
            rests.push((ready.sources, ready.writes, ready.late));
        }
        groups.extend(bumps);
        let txn = commit::encode(&groups);
        Round { indices, groups, rests, txn }
    }
}

/// How far a group has come.
#[derive(Default)]
struct Progress {
    answer: Option<GroupAnswer>,
    attempts: u32,
    shared_conflicts: u32,
    /// The cache was as new as the store when this group began its current attempt.
    fresh: bool,
    /// It may be written while the store has raised an alarm.
    essential: bool,
    /// An alarm has rejected it although it is essential. etcd then takes only deletions, so they go without records.
    alarmed: bool,
}

impl Progress {
    fn new(ctx: &RequestContext, group: &GroupAsk<'_>) -> Self {
        Progress { essential: group.writes.iter().all(|ask| is_essential(&ctx.identity, ask)), ..Progress::default() }
    }

    /// After a consistent read. Where it failed the group can't go on; the answers of others, which may be written, stay.
    fn read(&mut self, fresh: &Result<i64, StatusError>) {
        self.fresh = true;
        if let (Err(error), None) = (fresh, &self.answer) {
            self.answer = Some(Err(Refused { error: error.clone(), index: 0 }));
        }
    }
}

impl Registry {
    /// One write, as a Commit of one.
    ///
    /// # Errors
    /// Why it was refused.
    pub(crate) fn one<'a>(
        &'a self,
        ctx: &'a RequestContext,
        ask: Ask<'a>,
        dry_run: bool,
    ) -> BoxFuture<'a, Result<Done, StatusError>> {
        Box::pin(async move {
            if dry_run {
                apiserver_core::auth::audit::dry_run();
            }
            let group = GroupAsk { writes: vec![ask], ..GroupAsk::default() };
            let answer =
                self.commit(ctx, &mut [group], dry_run, Duration::ZERO).await?.pop().expect("one answer a group");
            let (_, mut done) = answer.map_err(|refused| refused.error)?;
            Ok(done.pop().expect("one entry a write"))
        })
    }

    /// Groups of writes: each is atomic, all go in one Txn where their objects are disjoint. They are made ready now, and sent to the
    /// store when `hold` is over and it is their turn.
    ///
    /// # Errors
    /// Only what concerns the whole request (limits); everything else is told group by group.
    pub async fn commit(
        &self,
        ctx: &RequestContext,
        groups: &mut [GroupAsk<'_>],
        dry_run: bool,
        hold: Duration,
    ) -> Result<Vec<GroupAnswer>, StatusError> {
        let due = tokio::time::Instant::now() + hold;
        require_limits(groups)?;
        require_writer(&self.authorizer, &ctx.identity, groups, hold)?;
        let mut progress: Vec<Progress> = groups.iter().map(|group| Progress::new(ctx, group)).collect();
        let mut wanted = BTreeSet::new();
        while progress.iter().any(|group| group.answer.is_none()) {
            let mut held = self.locks.acquire(wanted).await;
            // Locks are not kept during a hold. A group that conflicts after it takes them then.
            let locks = (hold.is_zero() || tokio::time::Instant::now() >= due).then_some(&mut held);
            let (ready, bumps, lagging) = self.round(&Call { ctx, groups, dry_run }, &mut progress, locks);
            let round = self.leased(ready, &mut progress).await.map(|ready| Round::new(ready, bumps));
            if !hold.is_zero() {
                tokio::time::sleep_until(due).await;
            }
            if let Some(round) = round {
                let turn = if hold.is_zero() || !held.is_empty() { None } else { Some(self.committer.turn().await) };
                let revision = self.send(round, &mut progress).await;
                drop(turn);
                if !held.is_empty() {
                    // The next holder counts what was written. After a timeout it conflicts instead.
                    self.caches.reached(revision).await.ok();
                }
            }
            wanted = held.release();
            if lagging {
                let fresh = self.caches.consistent().await;
                progress.iter_mut().for_each(|group| group.read(&fresh));
            }
        }
        if !hold.is_zero() {
            self.committer.others_first().await;
        }
        Ok(progress.into_iter().map(|group| group.answer.expect("the loop ended")).collect())
    }

    /// Prepares the groups without an answer, and returns those that go into the next Txn, and its writes of guards. The
    /// flag says that others wait for a consistent read.
    fn round(
        &self,
        call: &Call<'_>,
        progress: &mut [Progress],
        mut locks: Option<&mut Held<'_>>,
    ) -> (Vec<(usize, Ready)>, Vec<PreparedGroup>, bool) {
        let (mut round, mut taken, mut guards) = (Vec::new(), HashSet::new(), HashSet::new());
        let mut tally = Tally::new(&self.caches, &self.ledger);
        let (mut bytes, mut widest, mut lagging) = (0, 0, false);
        let pending = call.groups.iter().zip(progress).enumerate().filter(|(_, (_, state))| state.answer.is_none());
        for (index, (group, state)) in pending {
            match self.ready(call.ctx, group, &mut tally).map(|ready| self.attached(ready, state)) {
                Err(_) if !state.fresh => lagging = true,
                // It may fit a limit after all, if a group before it fails.
                Err(_) if !call.dry_run && !tally.is_empty() => {}
                Err(refused) => state.answer = Some(Err(refused)),
                // Nothing to write, or nothing to be written: the answer must be true of the store, not of a lagging cache.
                Ok(ready) if !state.fresh && (call.dry_run || ready.needs_fresh || ready.group.changes.is_empty()) => {
                    lagging = true;
                }
                Ok(mut ready) if call.dry_run || (ready.group.changes.is_empty() && group.writes.len() == 1) => {
                    let charge = std::mem::take(&mut ready.charge);
                    if state.answer.insert(self.unsent(ready)).is_ok() && call.dry_run {
                        tally.accept(&charge);
                    }
                }
                Ok(ready) => {
                    // A key twice in one Txn, or too many bytes, is refused by the store: the later group waits for
                    // the next round.
                    let most = widest.max(ready.group.width());
                    let nested = round.len() + 1 + guards.len() + ready.charge.guards.len();
                    let fits = round.is_empty()
                        || bytes + ready.group.bytes() <= MAX_BYTES && nested + most <= self.committer.room();
                    if !fits
                        || ready.group.changes.iter().any(|change| taken.contains(change.key()))
                        || locks.as_mut().is_some_and(|locks| !locks.try_take(&ready.charge.guards))
                    {
                        continue;
                    }
                    let leave = self.write_rate.take(&call.ctx.identity, ready.group.bytes(), Instant::now());
                    if let Err(error) = leave.and_then(|()| charge_events(call.ctx, &ready.writes)) {
                        state.answer = Some(Err(Refused { error, index: 0 }));
                        continue;
                    }
                    taken.extend(ready.group.changes.iter().map(|change| change.key().to_string()));
                    guards.extend(ready.charge.guards.iter().map(|guard| guard.key.clone()));
                    tally.accept(&ready.charge);
                    bytes += ready.group.bytes();
                    widest = most;
                    round.push((index, ready));
                }
            }
        }
        (round, tally.bumps(), lagging)
    }

    /// Attaches the Events to leases. A group that gets none fails, and the others wait for the next round.
    async fn leased(&self, mut round: Vec<(usize, Ready)>, progress: &mut [Progress]) -> Option<Vec<(usize, Ready)>> {
        let mut failure = None;
        for (index, ready) in round.iter_mut().filter(|(_, ready)| has_events(&ready.writes)) {
            if failure.is_none() {
                failure = self.lease_events(&ready.writes, &mut ready.group).await.err();
            }
            progress[*index].answer = failure.clone().map(|error| Err(Refused { error, index: 0 }));
        }
        (failure.is_none() && !round.is_empty()).then_some(round)
    }

    /// Prepares all writes and checks of one group.
    fn ready(&self, ctx: &RequestContext, group: &GroupAsk<'_>, tally: &mut Tally<'_>) -> Result<Ready, Refused> {
        let mut ready = Ready::default();
        for (index, ask) in group.writes.iter().enumerate() {
            let refused = |error| Refused { error, index: i32::try_from(index).unwrap_or(i32::MAX) };
            self.require_readable(ask).map_err(refused)?;
            let mut prepared = self.prepare(ctx, ask).map_err(refused)?;
            self.require_supported(ask, &*prepared.object).map_err(refused)?;
            if group.identities_only {
                prepared.release_object();
            }
            if group.writes.len() > 1 {
                prepared.write_anyway(ask.target());
            }
            for (at, condition) in prepared.conditions.drain(..).enumerate() {
                // What many writes depend on (their namespace) is compared once.
                if at == 0 || !ready.group.conditions.contains(&condition) {
                    ready.sources.push(if at == 0 { Source::Write(index) } else { Source::Beside });
                    ready.group.conditions.push(condition);
                }
            }
            ready.needs_fresh |= prepared.needs_fresh;
            for (at, change) in prepared.changes.drain(..).enumerate() {
                // What many writes change alike (their namespace's guard) is written once.
                if at == 0 || !ready.group.changes.contains(&change) {
                    ready.group.changes.push(change);
                }
            }
            ready.writes.push(prepared);
        }
        for hold in ready.writes.iter_mut().flat_map(|prepared| prepared.holds.drain(..)) {
            if ready.group.changes.iter().all(|change| change.key() != hold.key()) {
                ready.group.changes.push(hold);
            }
        }
        let mut written = HashSet::new();
        if let Some(twice) = ready.group.changes.iter().find(|change| !written.insert(change.key())) {
            // The store would refuse the whole Txn, and with it the groups of others.
            let error = status::bad_request(format!("a group may not write {} twice", twice.key()));
            return Err(Refused { error, index: 0 });
        }
        for (index, check) in group.checks.iter().enumerate() {
            let at = i32::try_from(group.writes.len() + index).unwrap_or(i32::MAX);
            let condition = self.condition(ctx, check).map_err(|error| Refused { error, index: at })?;
            ready.group.conditions.push(condition);
            ready.sources.push(Source::Check);
        }
        if let Some(fence) = &group.fence {
            ready.group.conditions.push(Condition { key: keys::claim(&fence.claim), revision: fence.epoch });
            ready.sources.push(Source::Fence);
        }
        ready.charge = tally.check(&group.writes, &ready.writes)?;
        for condition in ready.charge.guards.iter().chain(&ready.charge.namespaces) {
            if !ready.group.conditions.contains(condition) {
                ready.group.conditions.push(condition.clone());
            }
        }
        quota::touch_namespaces(&self.caches, &group.writes, &ready.writes, &mut ready.group);
        secrets::delete_unreadable_with_namespace(&self.caches, &mut ready.group);
        secrets::encrypt_secrets(&self.caches, &mut ready.group).map_err(|error| Refused { error, index: 0 })?;
        ready.sources.resize(ready.group.conditions.len(), Source::Beside);
        let (width, room) = (ready.group.width() + ready.charge.guards.len(), self.committer.room());
        if width >= room {
            let error = status::request_entity_too_large(format!(
                "a group's writes and preconditions need {width} compare operations; the store's limit is {room}"
            ));
            return Err(Refused { error, index: 0 });
        }
        Ok(ready)
    }

    /// Adds the attachments of a group's writes, as far as it has room.
    fn attached(&self, mut ready: Ready, state: &Progress) -> Ready {
        let mut attachments = Vec::new();
        for write in ready.writes.iter_mut().filter(|write| !write.attachment.is_empty()) {
            if state.alarmed && write.effect == Effect::Removed {
                write.attachment.dropped = Some("alarm");
            } else {
                attachments.push(write.attachment.take(state.attempts < UNCONDITIONAL_AFTER));
            }
        }
        ready.late = attach(&mut ready.group, attachments, self.committer.room() - ready.charge.guards.len());
        ready.sources.resize(ready.group.conditions.len(), Source::Beside);
        ready
    }

    /// Of a name that is taken by an object on its way out, that it is on its way out.
    fn leaving(&self, refused: Refused, writes: &[Prepared]) -> Refused {
        let write = usize::try_from(refused.index).ok().and_then(|index| writes.get(index));
        let Some(write) = write.filter(|_| refused.error.is_already_exists()) else { return refused };
        let (info, meta) = (write.object.kind(), write.object.metadata());
        let key = if info.namespaced { format!("{}/{}", meta.namespace, meta.name) } else { meta.name.clone() };
        let resource = self.resource(info.group, info.version, info.resource);
        let there = resource.and_then(|resource| self.caches.kind(resource).get(&key));
        match there.is_some_and(|there| api::meta::is_deleting(there.decode().metadata())) {
            true => Refused { error: status::being_deleted(info, &meta.name), ..refused },
            false => refused,
        }
    }

    /// The answer of a group that is not sent: a dry run, or a single write that changes nothing.
    fn unsent(&self, ready: Ready) -> GroupAnswer {
        for condition in &ready.group.conditions {
            if condition.revision == 0 && self.caches.holds(&condition.key) {
                let write = ready.writes.first().expect("a condition has a write");
                let error = status::already_exists(write.object.kind(), &write.object.metadata().name);
                return Err(self.leaving(Refused { error, index: 0 }, &ready.writes));
            }
        }
        let done = ready.writes.into_iter().map(|write| Done {
            object: write.object,
            warnings: write.warnings,
            effect: write.effect,
        });
        Ok((0, done.collect()))
    }

    /// Returns the revision of the Txn; 0 if nothing is known to be written.
    async fn send(&self, round: Round, progress: &mut [Progress]) -> i64 {
        let Round { indices, groups, rests, txn } = round;
        let essential = indices.iter().all(|index| progress[*index].essential);
        let outcomes = match self.committer.send(&groups, txn, essential).await {
            Ok(outcomes) => outcomes,
            // They go again, in smaller Txns.
            Err(failure) if self.committer.was_too_much(&groups, &failure) => return 0,
            Err(failure) => {
                if proto::etcd::Error::of(&failure) == Some(proto::etcd::Error::LeaseNotFound) {
                    self.event_lease.forget(&groups).await;
                    indices.iter().for_each(|index| progress[*index].attempts += 1);
                    if indices.iter().all(|index| progress[*index].attempts < MAX_ATTEMPTS) {
                        return 0;
                    }
                }
                let error = apiserver_core::storage::client::unavailable(&failure);
                // Essential groups that an alarm rejected go again: without the other groups, and then without records.
                let is_last_try = essential && indices.iter().all(|index| progress[*index].alarmed);
                let again = !is_last_try && apiserver_core::storage::client::is_alarm(&failure);
                for index in indices {
                    progress[index].alarmed |= again && essential;
                    if !(again && progress[index].essential) {
                        progress[index].answer = Some(Err(Refused { error: error.clone(), index: 0 }));
                    }
                }
                return 0;
            }
        };
        let mut written = 0;
        let results = outcomes.into_iter().zip(&groups);
        for ((index, (outcome, group)), (sources, writes, late)) in indices.into_iter().zip(results).zip(rests) {
            let state = &mut progress[index];
            match outcome {
                Outcome::Done { revision } => {
                    written = revision;
                    let policy_groups = [api::kinds::rbac::GROUP, PriorityClass::INFO.group];
                    if writes.iter().any(|write| policy_groups.contains(&write.object.kind().group)) {
                        // The next request to this server is decided with the change. A timeout does not undo the write.
                        self.caches.reached(revision).await.ok();
                    }
                    let dropped = writes.iter().filter_map(|write| write.attachment.dropped);
                    dropped.for_each(|reason| self.history.metrics.dropped(reason, 1));
                    self.write_late(late).await;
                    state.answer = Some(Ok((revision, finished(writes, revision))));
                }
                Outcome::Conflict { found, revision } => {
                    let is_shared = found.iter().all(|(at, _)| quota::is_shared(&group.conditions[*at].key));
                    state.shared_conflicts += u32::from(is_shared);
                    state.attempts += u32::from(!is_shared || state.shared_conflicts > MAX_SHARED_CONFLICTS);
                    let error = lost(&found, &sources, &writes, state.attempts);
                    if let Some(refused) = error {
                        state.answer = Some(Err(self.leaving(refused, &writes)));
                    } else if let Err(error) = self.caches.reached(revision).await {
                        state.answer = Some(Err(Refused { error, index: 0 }));
                    } else {
                        state.fresh = true;
                    }
                }
            }
        }
        written
    }
}

fn finished(writes: Vec<Prepared>, revision: i64) -> Vec<Done> {
    let finish = |mut write: Prepared| {
        if write.effect != Effect::Unchanged {
            write.object.metadata_mut().resource_version = revision.to_string();
        }
        Done { object: write.object, warnings: write.warnings, effect: write.effect }
    };
    writes.into_iter().map(finish).collect()
}

/// The error of a group that lost, or `None` when it may try again on the winner's state.
fn lost(found: &[(usize, i64)], sources: &[Source], writes: &[Prepared], attempts: u32) -> Option<Refused> {
    for (condition, revision) in found {
        match sources[*condition] {
            Source::Fence => {
                let subject = status::Subject { group: "raftsman.io", resource: "claims" };
                let error = status::conflict(subject, "", "the writer no longer holds the leader lock in this epoch");
                return Some(Refused { error, index: -1 });
            }
            Source::Check | Source::Beside => {}
            Source::Write(index) => {
                let write = &writes[index];
                let (info, name) = (write.object.kind(), write.object.metadata().name.clone());
                let index = i32::try_from(index).unwrap_or(i32::MAX);
                if !write.retry && *revision > 0 {
                    return Some(Refused { error: status::already_exists(info, &name), index });
                }
                if attempts >= MAX_ATTEMPTS {
                    return Some(Refused { error: status::conflict(info, &name, status::MODIFIED), index });
                }
            }
        }
    }
    if attempts >= MAX_ATTEMPTS {
        let error = status::failure(409, "Conflict", "too many conflicts with concurrent writes; try again");
        return Some(Refused { error, index: 0 });
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_stays_told_when_the_store_goes_away() {
        let mut written = Progress { answer: Some(Ok((7, Vec::new()))), ..Progress::default() };
        let mut waiting = Progress::default();
        for group in [&mut written, &mut waiting] {
            group.read(&Err(status::service_unavailable("no leader")));
        }
        assert!(matches!(written.answer, Some(Ok((7, _)))));
        let Some(Err(refused)) = waiting.answer else { panic!("it has no answer") };
        assert_eq!(refused.error.status().code, 503);
    }
}
