//! Compares a run with its CronJob's current template, and gives it that template.

use prost::Message;
use proto::batch_v1::{CronJob, Job, JobDependency, JobSpec};

use crate::indexes::is_indexed;
use crate::kind::Kind;
use crate::kinds::job::generated;
use crate::meta::Object;
use crate::repair::{code, rows};
use crate::{cron_run, dependency, files, job_record};

/// The annotation of a run with changes: the fingerprint of its spec before them.
const FINGERPRINT: &str = "raftsman.io/template-fingerprint";
/// The prefix of the labels that select a queue, a priority and a time limit.
const QUEUE_LABELS: &str = "kueue.x-k8s.io/";

/// A hash of the spec, without what differs from run to run. It is stored.
fn fingerprint(job: &Job) -> String {
    let mut depends_on = dependency::of(job);
    depends_on.iter_mut().filter(|on| !on.cron_job.is_empty()).for_each(|on| on.name.clear());
    let mut job = Job { spec: job.spec.clone(), ..Job::default() };
    job.set_defaults();
    generated::clear(&mut job);
    // `job cancel` sets the TTL.
    let spec = JobSpec { suspend: None, ttl_seconds_after_finished: None, depends_on, ..job.spec.unwrap_or_default() };
    format!("{:016x}", hash(spec.encode_to_vec()))
}

/// FNV-1a, which is the same in every release.
pub(crate) fn hash(bytes: Vec<u8>) -> u64 {
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    bytes.into_iter().fold(0xcbf2_9ce4_8422_2325, step)
}

/// Call this before a run gets changes, so that they are not taken for an edit of its CronJob.
pub(crate) fn remember(job: &mut Job) {
    if job_record::cron_job(job).is_some() && job.annotation(FINGERPRINT).is_none() {
        let fingerprint = fingerprint(job);
        job.metadata.get_or_insert_default().annotations.insert(FINGERPRINT.to_owned(), fingerprint);
    }
}

/// Whether the template of `cron_job` differs from the one that its run `job` was made from.
pub fn has_changed(job: &Job, cron_job: &CronJob) -> bool {
    original_fingerprint(job) != fingerprint(&cron_run::unnamed(cron_job))
}

/// The fingerprint of a run before its changes.
pub(crate) fn original_fingerprint(job: &Job) -> String {
    job.annotation(FINGERPRINT).map_or_else(|| fingerprint(job), str::to_owned)
}

/// Whether the tasks that have succeeded in `job` are still tasks of the current template, with the same parameters and
/// collected paths.
pub(super) fn keeps_progress(job: &Job, cron_job: &CronJob) -> bool {
    let has_results = job.status.as_ref().is_some_and(|status| status.succeeded > 0);
    let shape = |job: &Job| {
        let spec = job.spec.as_ref()?;
        let pod = spec.template.as_ref().and_then(|template| template.spec.as_ref());
        let tables = Vec::from_iter(pod.into_iter().flat_map(crate::parameters::uploads).map(str::to_owned));
        let volume = pod.and_then(files::collected);
        let paths = volume.and_then(files::source).map(|files| has_results.then(|| files.collect.clone()));
        Some((spec.completions, is_indexed(spec), super::runs_as_one(job), paths, tables))
    };
    let mut current = cron_run::unnamed(cron_job);
    current.set_defaults();
    shape(job) == shape(&current)
}

/// Gives a new attempt the current template instead of its spec and changes. It keeps its scheduled time, and depends on the
/// same runs. The server names the run of a dependency that is new.
pub fn renew(attempt: &mut Job, cron_job: &CronJob) {
    let mut current = cron_run::unnamed(cron_job);
    dependency::name_runs(&mut current, Some(attempt), |_| String::new());
    let (before, after) = (dependency::of(attempt), dependency::of(&current));
    let status = attempt.status.get_or_insert_default();
    status.changes.clear();
    status.memory_sizes.clear();
    status.dependencies.retain(|known| after.iter().any(|on| on.name == known.name && before.contains(on)));
    let template = cron_run::template_metadata(cron_job);
    let own = attempt.metadata.get_or_insert_default();
    own.labels.retain(|key, _| !key.starts_with(QUEUE_LABELS));
    own.labels.extend(template.labels);
    let of_old_spec =
        [FINGERPRINT, dependency::ANNOTATION, code::FIRST_UPLOADS, rows::FIRST_TABLE, rows::CONFLICTING_TABLES];
    own.annotations.retain(|key, _| !of_old_spec.contains(&key.as_str()));
    own.annotations.extend(template.annotations.into_iter().filter(|(key, _)| key != cron_run::SCHEDULED_TIMESTAMP));
    attempt.spec = current.spec;
}

/// Removes the dependencies that the current template no longer has, so that they do not block the Job's retry.
pub fn drop_removed_dependencies(job: &mut Job, cron_job: &CronJob) {
    let (current, mut kept) = (dependency::of_template(cron_job), dependency::of(job));
    let is_same = |a: &JobDependency, b: &JobDependency| {
        dependency::output_name(a) == dependency::output_name(b)
            && dependency::needs_success(a) == dependency::needs_success(b)
    };
    let blockers = super::blockers(job);
    let removed = kept.extract_if(.., |on| blockers.contains(&on.name) && !current.iter().any(|it| is_same(it, on)));
    if removed.count() == 0 {
        return;
    }
    remember(job);
    let status = job.status.get_or_insert_default();
    status.dependencies.retain(|known| kept.iter().any(|on| on.name == known.name));
    status.root_cause = None;
    job.metadata.get_or_insert_default().annotations.remove(dependency::ANNOTATION);
    job.spec.get_or_insert_default().depends_on = kept;
}

/// Whether the run was started with arguments or variables, such as `--dry-run`, without which it would do something else.
pub fn has_parameters(job: &Job) -> bool {
    let is_scheduled = cron_run::time_in(super::known_as(job)).is_some() && !cron_run::is_trial(job);
    let mut keys = changes(job).iter().filter_map(|entry| entry.split('=').next()?.rsplit('/').next());
    !is_scheduled && keys.any(|key| key == "args" || key.starts_with("env."))
}

fn changes(job: &Job) -> &[String] {
    job.status.as_ref().map_or(&[], |status| &status.changes)
}

/// The warning for a retry of `job` that loses its progress to the current template.
pub(super) fn lost_progress(job: &Job, next: &Job, cron_job: &CronJob) -> Option<String> {
    let has_progress = job.status.as_ref().is_some_and(|status| status.succeeded > 0 || status.checkpoints.is_some());
    (has_progress && !keeps_progress(job, cron_job)).then(|| {
        format!("{} starts over, because the current template has other tasks or collects other paths", next.name())
    })
}
