//! Finds the inputs that a new attempt needs and that no longer exist.

use proto::batch_v1::{Job, JobDependency};

use super::{Draft, Facts, Refusal, rerun_command, tasks};
use crate::dependency::{self, INDEX_COMPLETE, STATE_MET, Verdict};
use crate::indexes::Indexes;
use crate::meta::Object;
use crate::{cron_run, files, upstream};

/// An input that is gone.
pub(super) struct Gone<'a> {
    dependent: &'a Job,
    on: JobDependency,
    /// It has a result, but not its files.
    has_result: bool,
}

/// The files that Pods would mount.
struct Mounted {
    results_id: String,
    indexes: Indexes,
}

/// `parent` is what the dependency means, and is not part of the repair.
pub(super) fn find_gone<'a>(
    draft: &Draft<'a>,
    on: &JobDependency,
    parent: Option<&Job>,
    facts: &Facts<'_>,
) -> Option<Gone<'a>> {
    let gone = |has_result| Gone { dependent: draft.job, on: on.clone(), has_result };
    if draft.replaces_success
        && dependency::needs_success(on)
        && dependency::judge(&on.condition, parent) == Verdict::Failed
    {
        return Some(gone(false));
    }
    let Mounted { results_id, mut indexes } = mounted(draft.job, on, parent)?;
    if on.condition == INDEX_COMPLETE && indexes.len() > 1 {
        indexes = indexes.common(&tasks::unfinished(draft.job));
    }
    (indexes.common(&(facts.stored)(&results_id)) != indexes).then(|| gone(true))
}

fn mounted(dependent: &Job, on: &JobDependency, parent: Option<&Job>) -> Option<Mounted> {
    if on.files == Some(false) {
        return None;
    }
    let listed = |text: &str| if text.is_empty() { Indexes::between(0, 1) } else { Indexes::known(text, i32::MAX) };
    if let Some(known) = upstream::recorded(dependent, &on.name).filter(|known| known.state == STATE_MET) {
        let indexes = known.summary.as_ref().map_or(&known.result_indexes, |summary| &summary.completed_indexes);
        let results_id = Some(known.results_id.clone()).filter(|id| !id.is_empty())?;
        return Some(Mounted { results_id, indexes: listed(indexes) });
    }
    let parent = parent.filter(|parent| dependency::judge(&on.condition, Some(parent)) == Verdict::Met)?;
    // The stand-in for a deleted Job has no counters, and has an ID only if there are results.
    let status = parent.status.as_ref().filter(|status| status.succeeded > 0 || parent.uid().is_empty())?;
    let is_list_lost = status.completed_indexes.is_empty() && tasks::count(parent).is_some();
    let indexes =
        if is_list_lost { Indexes::between(0, tasks::count(parent)?) } else { listed(&status.completed_indexes) };
    Some(Mounted { results_id: files::results_id(parent)?.to_owned(), indexes })
}

/// Names the first input, and the rerun that makes it again together with all others of its CronJob.
pub(super) fn refusal(gone: &[Gone<'_>]) -> Option<Refusal> {
    let cron_job = &gone.first()?.on.cron_job;
    let mut alike: Vec<&Gone<'_>> = gone.iter().filter(|other| other.on.cron_job == *cron_job).collect();
    alike.sort_by_key(|other| cron_run::time_in(&other.on.name));
    let Gone { dependent, on, has_result } = alike[0];
    let needed = match has_result {
        true => format!("the files of {}, which have expired, were deleted or are lost", on.name),
        false => format!("{}, which has failed or is no longer recorded", on.name),
    };
    let more = if gone.len() > 1 { format!(" ({} inputs are gone in all)", gone.len()) } else { String::new() };
    let rerun = rerun_command(on, &alike[alike.len() - 1].on.name, dependent.namespace());
    Some(Refusal::new(
        format!("{} needs {needed}{more}", dependent.name()),
        format!("run {rerun}, which also repeats what follows it"),
    ))
}
