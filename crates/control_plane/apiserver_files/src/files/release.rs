//! Release: a client says that it has received results, which lets [`super::retention`] evict them.

use std::collections::BTreeMap;

use api::checkpoint;
use api::files::{self, RELEASED_MAX};
use api::status::{self, StatusError};
use apiserver_core::model::bundle::{Bundle, Id, State, key};
use apiserver_core::model::context::RequestContext;
use apiserver_core::storage::records::{self, Record};
use proto::raftsman_v1::ReleaseResultsRequest;

use super::deletion::ATTEMPTS;
use super::service::Files;

/// Whether `other`, a bundle of the same task, is released with `result`. Those of later attempts are not, because the task
/// has been repeated since.
fn is_released_with(result: &Record<Bundle>, other: &Record<Bundle>) -> bool {
    let is_same_pod = Id::of_key(&other.key).pod_uid == Id::of_key(&result.key).pod_uid;
    result.value.state == State::Counted
        && other.value.state != State::Open
        && (is_same_pod || other.value.time < result.value.time)
}

impl Files {
    pub async fn release(&self, ctx: &RequestContext, request: &ReleaseResultsRequest) -> Result<(), StatusError> {
        let ReleaseResultsRequest { namespace, results_id, ids } = request;
        self.authorize(ctx, "delete", namespace, results_id)?;
        if ids.len() > RELEASED_MAX {
            let count = ids.len();
            return Err(status::bad_request(format!(
                "ids has {count} entries, but at most {RELEASED_MAX} are allowed; send several requests"
            )));
        }
        if let Some(position) = ids.iter().position(|id| Id::parse(id).group != results_id) {
            return Err(status::bad_request(format!(
                "ids[{position}] does not belong to results_id; take both from one response of ListResults"
            )));
        }
        self.handles.caches.consistent().await?;
        let namespace = self.namespace(namespace)?;
        for _ in 0..ATTEMPTS {
            // By key, because a transaction may write each only once.
            let mut changed = BTreeMap::new();
            for id in ids {
                let released = self.newly_released(&namespace.uid, id)?;
                changed.extend(released.into_iter().map(|record| (record.key.clone(), record)));
            }
            if self.rewrite_all(&Vec::from_iter(changed.into_values())).await? {
                return Ok(());
            }
        }
        Err(status::service_unavailable("the results are being written; try again"))
    }

    /// The records that change if the result `id` is released. A checkpoint or a partial result of its task repeats its data,
    /// and would stay charged for it.
    fn newly_released(&self, namespace_uid: &str, id: &str) -> Result<Vec<Record<Bundle>>, StatusError> {
        let Some(result) = records::get::<Bundle>(&self.handles.caches, &key(namespace_uid, id))? else {
            return Ok(Vec::new());
        };
        let Id { group, index, .. } = Id::parse(id);
        let mut task = self.records(namespace_uid, &files::result_bundle(group, index, ""));
        task.extend(self.records(namespace_uid, &files::result_bundle(&checkpoint::id_beside(group), index, "")));
        task.retain(|record| !record.value.released && is_released_with(&result, record));
        for record in &mut task {
            record.value.released = true;
        }
        Ok(task)
    }
}

#[cfg(test)]
mod tests {
    use apiserver_core::model::bundle::{Checkpoint, Gang, split_key};

    use super::*;
    use crate::files::retention::{Rank, expendable};
    use crate::files::uses::{Need, User, Uses};

    fn stored(id: &str, state: State, time: i64, released: bool) -> Record<Bundle> {
        let checkpoint = checkpoint::is_id(Id::parse(id).group).then(Checkpoint::default);
        let value = Bundle { state, time, released, checkpoint, ..Bundle::default() };
        Record { key: key("ns", id), value, revision: 1 }
    }

    fn ranks<'a>(records: &'a [Record<Bundle>], uses: &Uses) -> Vec<(&'a str, Rank)> {
        expendable(records, uses, None, 0).into_iter().map(|(rank, record)| (split_key(&record.key).1, rank)).collect()
    }

    fn needed(need: Need) -> Uses {
        let users = ["job", "job-checkpoint"].map(|id| (id.to_owned(), User { name: String::new(), need }));
        Uses { users: users.into(), ..Uses::default() }
    }

    #[test]
    fn a_result_is_released_with_the_earlier_bundles_of_its_task() {
        let result = stored("job/0/b", State::Counted, 5, false);
        for (id, state, time, expected) in [
            ("job/0/b", State::Counted, 5, true),
            ("job/0/a", State::Sealed, 4, true),
            ("job/0/a", State::Open, 4, false),
            ("job/0/c", State::Counted, 6, false),
            ("job-checkpoint/0/a", State::Sealed, 4, true),
            ("job-checkpoint/0/b", State::Sealed, 6, true),
            ("job-checkpoint/0/c", State::Sealed, 6, false),
        ] {
            assert_eq!(is_released_with(&result, &stored(id, state, time, false)), expected, "{id} {state:?}");
        }
        let partial = stored("job/0/b", State::Sealed, 5, false);
        assert!(!is_released_with(&partial, &partial));
    }

    #[test]
    fn only_released_tasks_give_way_and_no_result_that_a_dependent_needs() {
        let records = [
            stored("job-checkpoint/0/a", State::Sealed, 0, true),
            stored("job-checkpoint/2/x", State::Sealed, 0, false),
            stored("job/0/a", State::Sealed, 0, true),
            stored("job/0/b", State::Counted, 1, true),
            stored("job/1/c", State::Counted, 1, false),
        ];
        let all = ["job-checkpoint/0/a", "job/0/a", "job/0/b"].map(|id| (id, Rank::Released));
        for mut uses in [Uses::default(), needed(Need::Run), needed(Need::Retry)] {
            assert_eq!(ranks(&records, &uses), all);
            uses.dependents.add_input("job");
            assert_eq!(ranks(&records, &uses), all[..2]);
        }
    }

    #[test]
    fn an_outdated_result_never_takes_the_place_of_an_evicted_one() {
        let records = [stored("job/0/a", State::Counted, 0, true), stored("job/0/b", State::Counted, 1, true)];
        assert_eq!(ranks(&records, &Uses::default()), [("job/0/a", Rank::Released)]);
        assert_eq!(ranks(&records[1..], &Uses::default()), [("job/0/b", Rank::Released)]);
    }

    #[test]
    fn a_gang_that_may_run_again_keeps_the_checkpoint_of_a_released_rank() {
        let mut records = [stored("job-checkpoint/0/a", State::Sealed, 0, true)];
        records[0].value.checkpoint.as_mut().unwrap().gang = Some(Gang { ranks: 1, progress: true, ..Gang::default() });
        assert_eq!(ranks(&records, &needed(Need::Retry)), []);
        assert_eq!(ranks(&records, &Uses::default()), [("job-checkpoint/0/a", Rank::Released)]);
    }
}
