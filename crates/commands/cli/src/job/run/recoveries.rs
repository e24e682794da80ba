//! Says on stderr which tasks were stopped as stalled, and which run again with more memory.

use std::convert::Infallible;
use std::time::Duration;

use api::indexes::Indexes;
use api::job_memory::{self, Policy};
use api::job_state::JobState;
use api::meta::Object;
use api::why::reason::STALLED;
use proto::batch_v1::{Job, JobFailure, JobStatus};

use crate::connection::Session;
use crate::files::parameters::{Table, task};
use crate::job::command::pod_spec;
use crate::workload::delivery::report;

const POLL_EVERY: Duration = Duration::from_secs(1);
/// How many tasks are named for one size in one poll.
const NAMED_MAX: usize = 5;

/// What has happened to a task, or without an index to the command.
#[derive(Debug, PartialEq)]
struct Recovery {
    index: Option<i32>,
    /// How many further tasks it has happened to.
    others: i64,
    what: String,
}

pub struct Recoveries<'a> {
    session: &'a Session,
    job: &'a Job,
    table: Option<Table>,
    /// The status up to which they have been printed.
    printed: JobStatus,
}

impl<'a> Recoveries<'a> {
    pub fn new(session: &'a Session, job: &'a Job) -> Self {
        Recoveries { session, job, table: Table::of(session, job), printed: job.status.clone().unwrap_or_default() }
    }

    fn are_possible(&self) -> bool {
        self.job.spec.as_ref().is_some_and(|spec| spec.memory_retry.is_some())
            || pod_spec(self.job).is_some_and(|pod| pod.stall_deadline_seconds.is_some())
    }

    pub async fn follow(&mut self) -> Infallible {
        while self.are_possible() {
            tokio::time::sleep(POLL_EVERY).await;
            self.print().await;
        }
        std::future::pending().await
    }

    /// Prints those that are new. The log reader reports an outage.
    pub async fn print(&mut self) {
        if !self.are_possible() {
            return;
        }
        let current = self.session.client.get::<Job>(self.job.namespace(), self.job.name()).await;
        let Some(current) = current.ok().filter(|current| current.uid() == self.job.uid()) else { return };
        let mut lines = Vec::new();
        for Recovery { index, others, what } in
            growth(&current, &self.printed).into_iter().chain(stall(&current, &self.printed))
        {
            let subject = match (index, &mut self.table) {
                (Some(index), Some(table)) => task(index, table.row(index).await.as_ref()),
                (Some(index), None) => task(index, None),
                (None, _) => "the command".to_owned(),
            };
            let others = if others > 0 { format!(" (likewise {others} more)") } else { String::new() };
            lines.push(format!("{subject} {what}{others}"));
        }
        // Only now, because the end of the logs may cancel this while it reads a row.
        lines.iter().for_each(|line| report("raftsman", line));
        self.printed = current.status.unwrap_or_default();
    }
}

fn growth(job: &Job, before: &JobStatus) -> Vec<Recovery> {
    let Some((policy, status)) = job.spec.as_ref().and_then(Policy::of).zip(job.status.as_ref()) else {
        return Vec::new();
    };
    let mut found = Vec::new();
    for size in &status.memory_sizes {
        let memory = job_memory::memory(size);
        let what = format!("ran out of memory at {}, and runs again with {memory}", policy.before(memory));
        let known = before.memory_sizes.iter().find(|known| known.memory == size.memory && known.all == size.all);
        if size.all {
            found.extend(known.is_none().then_some(Recovery { index: None, others: 0, what }));
            continue;
        }
        let unknown = Indexes::known(known.map_or("", |known| &known.indexes), i32::MAX).missing(i32::MAX);
        let new = Indexes::known(&size.indexes, i32::MAX).common(&unknown);
        let named = Vec::from_iter(new.iter().take(NAMED_MAX));
        for index in &named {
            let others = if Some(index) == named.last() { new.len() - named.len() as i64 } else { 0 };
            found.push(Recovery { index: Some(*index), others, what: what.clone() });
        }
    }
    found
}

fn stall(job: &Job, before: &JobStatus) -> Option<Recovery> {
    let status = job.status.as_ref()?;
    let is_stall = |group: &&JobFailure| group.reason == STALLED;
    let group = status.failures.iter().find(is_stall)?;
    let known = before.failures.iter().find(is_stall);
    let new = group.pods - known.map_or(0, |known| known.pods);
    let is_final = group.decisive_pods > known.map_or(0, |known| known.decisive_pods)
        || matches!(JobState::of(job), JobState::Failing | JobState::Failed);
    // Once a stall has failed a task for good, the group names only such tasks.
    let index = group.last_index.filter(|_| is_final || group.decisive_pods == 0);
    let what = format!("{} and was stopped{}", group.message, if is_final { "" } else { "; retrying" });
    (new > 0).then_some(Recovery { index, others: i64::from(new) - 1, what })
}
