//! Results outlive the history record of their Job. Before a record is pruned, one of its results notes how the Job has ended,
//! so that a download can still tell whether it has everything.

use std::collections::BTreeMap;

use api::indexes::is_indexed;
use api::job_record::{self, COMPLETE};
use api::meta::Object;
use api::repair::tasks;
use api::status::{self, StatusError};
use api::{files, job_state, retry, time};
use apiserver_core::job_lookup;
use apiserver_core::model::bundle::{Bundle, Id, Outcome, State, key};
use apiserver_core::storage::handles::Handles;
use apiserver_core::storage::job_record::Located;
use apiserver_core::storage::records::{self, Record, Transaction};
use futures::{StreamExt, TryStreamExt, stream};
use proto::batch_v1::Job;
use proto::raftsman_v1::{ListResultsRequest, ListResultsResponse};

use super::deletion::ATTEMPTS;
use super::objects::REQUESTS_AT_ONCE;
use super::retention::{Kind, groups};
use super::service::Files;

/// `end` is in Unix milliseconds.
fn outcome_of(job: &Job, end: i64) -> Outcome {
    let indexed = job.spec.as_ref().filter(|spec| is_indexed(spec));
    Outcome {
        name: retry::known_as(job).to_owned(),
        end,
        // A task that a retry was to repeat keeps its earlier files, which only the Job's status tells from a result.
        is_complete: job_record::result(job) == Some(COMPLETE) && tasks::without_result(job).is_empty(),
        completions: indexed.and_then(|spec| spec.completions).map(i32::cast_unsigned),
        succeeded: job.status.as_ref().map_or(0, |status| status.succeeded.cast_unsigned()),
    }
}

/// Orders the attempts that share results. Times have whole seconds, and a failure comes before the retry that completes it.
fn order(outcome: &Outcome) -> (i64, bool) {
    (outcome.end, outcome.is_complete)
}

fn noted(group: &[Record<Bundle>]) -> Option<&Outcome> {
    group.iter().filter_map(|record| record.value.outcome.as_ref()).max_by_key(|outcome| order(outcome))
}

/// The changed record that notes `outcome`, unless the group has that or a later one. It is the least likely to be evicted alone.
fn noting(group: &[Record<Bundle>], outcome: &Outcome) -> Option<Record<Bundle>> {
    if noted(group).is_some_and(|known| order(known) >= order(outcome)) {
        return None;
    }
    let bearer = group.iter().max_by_key(|record| (record.value.state == State::Counted, !record.value.released))?;
    Some(Record { value: Bundle { outcome: Some(outcome.clone()), ..bearer.value.clone() }, ..bearer.clone() })
}

/// The `resultsId` and the outcome of a recorded Job that collects files.
async fn recorded(handles: &Handles, located: Located) -> Result<Option<(String, Outcome)>, StatusError> {
    let (namespace_uid, entry) = located;
    let job = handles.history.read_whole(&namespace_uid, &entry).await?.and_then(|record| record.job);
    let end = entry.end.timestamp_millis();
    Ok(job.and_then(|job| Some((files::results_id(&job)?.to_owned(), outcome_of(&job, end)))))
}

/// Notes the outcomes of history records that are about to be pruned. They must fit into one transaction.
pub async fn keep_outcomes(handles: &Handles, pruned: &[Located]) -> Result<(), StatusError> {
    let prefix_of = |namespace_uid: &str, results_id: &str| key(namespace_uid, &format!("{results_id}/"));
    let mut readings = Vec::new();
    for (namespace_uid, entry) in pruned {
        // Only a retry stores its results under another ID than its own.
        if !entry.retry_of.is_empty() || !handles.caches.side.entries(&prefix_of(namespace_uid, &entry.uid)).is_empty()
        {
            let namespace_uid = namespace_uid.clone();
            let located = (namespace_uid.clone(), entry.clone());
            readings.push(async move {
                let found = recorded(handles, located).await?;
                Ok::<_, StatusError>(found.map(|(id, outcome)| (prefix_of(&namespace_uid, &id), outcome)))
            });
        }
    }
    let found: Vec<_> = stream::iter(readings).buffer_unordered(REQUESTS_AT_ONCE).try_collect().await?;
    let mut found: Vec<(String, Outcome)> = found.into_iter().flatten().collect();
    found.sort_by_key(|(_, outcome)| order(outcome));
    let latest: BTreeMap<String, Outcome> = found.into_iter().collect();
    for _ in 0..ATTEMPTS {
        let note = |(prefix, outcome): (&String, &Outcome)| noting(&records::list(&handles.caches, prefix), outcome);
        let changed: Vec<Record<Bundle>> = threads::in_place(|| latest.iter().filter_map(note).collect());
        let write = changed.iter().fold(Transaction::default(), |write, record| {
            write.require(&record.key, record.revision).put(&record.key, &record.value)
        });
        if changed.is_empty() || handles.records().commit(write).await?.is_some() {
            return Ok(());
        }
    }
    Err(status::service_unavailable("the results of the Jobs whose records are pruned keep changing"))
}

/// One generation of the results or checkpoints of a name.
#[derive(Debug, Default)]
struct Generation {
    /// When it last changed, in Unix milliseconds.
    time: i64,
    outcome: Option<Outcome>,
    /// One more than its highest index.
    indexes: Option<u32>,
}

impl Generation {
    fn of(group: &[Record<Bundle>]) -> Generation {
        let last_index = group.iter().filter_map(|record| Id::of_key(&record.key).index).max();
        let mut generation = Generation {
            time: group.iter().map(|record| record.value.time).max().unwrap_or_default(),
            outcome: None,
            indexes: last_index.map(|last| last.saturating_add(1)),
        };
        if let Some(outcome) = noted(group) {
            generation.add(outcome.clone());
        }
        generation
    }

    fn add(&mut self, outcome: Outcome) {
        self.time = self.time.max(outcome.end);
        self.outcome = self.outcome.take().into_iter().chain([outcome]).max_by_key(order);
    }

    fn describe(self, results_id: String, job: &str) -> ListResultsResponse {
        let unknown = ListResultsResponse {
            results_id,
            job: job.to_owned(),
            job_result: "Unknown".to_owned(),
            completions: self.indexes,
            ..Default::default()
        };
        let Some(outcome) = self.outcome.filter(|outcome| outcome.is_complete) else { return unknown };
        let end = chrono::DateTime::from_timestamp_millis(outcome.end).map(time::rfc3339).unwrap_or_default();
        ListResultsResponse {
            job_result: COMPLETE.to_owned(),
            completions: outcome.completions,
            succeeded: outcome.succeeded,
            warnings: vec![format!(
                "the history no longer has Job {job}; these are the latest results of that name, completed at {end}"
            )],
            ..unknown
        }
    }
}

impl Files {
    /// The latest results that a Job of this name, or a retry of it, has stored.
    pub(super) async fn without_record(
        &self,
        request: &ListResultsRequest,
    ) -> Result<Option<ListResultsResponse>, StatusError> {
        let Ok(namespace) = self.namespace(&request.namespace) else { return Ok(None) };
        // Before the bundles, which have the outcome once the record is gone.
        let known = if request.checkpoints { Vec::new() } else { self.attempts_of(request, &namespace.uid).await? };
        self.handles.caches.consistent().await?;
        let records = self.records(&namespace.uid, &request.uid);
        let kind = if request.checkpoints { Kind::Checkpoints } else { Kind::Results };
        let mut generations = BTreeMap::new();
        for group in groups(&records).filter(|group| Kind::of(&group[0]) == kind) {
            let id = Id::of_key(&group[0].key).group;
            let is_named = group.iter().any(|record| record.value.name == request.job)
                || noted(group).is_some_and(|outcome| outcome.name == request.job)
                || known.iter().any(|(known_id, _)| known_id == id);
            if is_named {
                generations.insert(id.to_owned(), Generation::of(group));
            }
        }
        if generations.is_empty() {
            return Ok(None);
        }
        for (id, outcome) in known.into_iter().filter(|(id, _)| id.starts_with(&request.uid)) {
            generations.entry(id).or_default().add(outcome);
        }
        // An earlier run must not pass for a later one that is gone.
        if kind == Kind::Results && request.uid.is_empty() {
            for (id, time) in self.evictions_of(&namespace.uid, &request.job) {
                generations.entry(id).or_insert(Generation { time, ..Generation::default() });
            }
        }
        let latest = generations.into_iter().max_by_key(|(_, generation)| generation.time);
        Ok(latest.map(|(id, generation)| generation.describe(id, &request.job)))
    }

    /// The retries that outlive their first attempt, and the records that have expired but are still stored.
    async fn attempts_of(
        &self,
        request: &ListResultsRequest,
        namespace_uid: &str,
    ) -> Result<Vec<(String, Outcome)>, StatusError> {
        let handles = &self.handles;
        let live = job_lookup::live_retries(&handles.caches, &request.namespace, &request.job);
        let entries: Vec<_> = {
            let index = handles.history.index();
            index.namespace(namespace_uid).into_iter().flat_map(|all| all.attempts(&request.job)).cloned().collect()
        };
        let mut known = Vec::new();
        for job in live.iter().filter(|job| entries.iter().all(|entry| *entry.uid != *job.uid())) {
            let end = job_state::ended_at(job).map_or_else(|| self.now(), |end| end.timestamp_millis());
            known.extend(files::results_id(job).map(|id| (id.to_owned(), outcome_of(job, end))));
        }
        for entry in entries {
            known.extend(recorded(handles, (namespace_uid.into(), entry)).await?);
        }
        Ok(known)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(end: i64, is_complete: bool) -> Outcome {
        Outcome { name: "train".into(), end, is_complete, completions: Some(3), succeeded: 3 }
    }

    #[test]
    fn results_are_complete_only_if_their_latest_attempt_was() {
        let record = |(id, state): (&str, State)| Record {
            key: key("ns", id),
            value: Bundle { state, ..Bundle::default() },
            revision: 1,
        };
        let mut group = [("id/0/a", State::Counted), ("id/1/b", State::Sealed)].map(record);
        let described = |group: &[Record<Bundle>]| {
            let response = Generation::of(group).describe("id".into(), "train");
            (response.job_result, response.completions)
        };
        assert_eq!(described(&group), ("Unknown".to_owned(), Some(2)));
        group[0] = noting(&group, &outcome(2000, true)).unwrap();
        assert_eq!(described(&group), ("Complete".to_owned(), Some(3)));
        assert_eq!(noting(&group, &outcome(1000, false)), None);
        assert_eq!(noting(&group, &outcome(2000, true)), None);
        group[0] = noting(&group, &outcome(3000, false)).unwrap();
        assert_eq!(described(&group), ("Unknown".to_owned(), Some(2)));
    }
}
