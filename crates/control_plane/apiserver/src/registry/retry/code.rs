//! Which code the new attempts run: the caller's changes, and warnings wherever newer code exists.

use api::advice::Command;
use api::checkpoint::{self, Start};
use api::job_changes::{self, short_digest};
use api::kind::Kind;
use api::meta::Object;
use api::repair::code::Fix;
use api::retry::{self, Scope, template};
use api::{job_record, status};
use apiserver_core::model::bundle::{self, Bundle, State};
use apiserver_core::model::context::RequestContext;
use apiserver_core::model::resource::{Target, resource_of};
use apiserver_core::storage::records;
use proto::batch_v1::{CronJob, Job};
use proto::raftsman_v1::{JobChanges, JobRetryWithRequest};

use super::Mode;
use crate::registry::{Registry, StatusError};

/// The Jobs that a warning names.
const NAMED_MAX: usize = 10;

/// Parses `from_checkpoint`.
pub(super) fn checkpoint_start(request: &JobRetryWithRequest) -> Result<Option<Start>, StatusError> {
    match request.from_checkpoint.as_str() {
        "" => Ok(None),
        "latest" => Ok(Some(Start::Latest)),
        "previous" => Ok(Some(Start::Previous)),
        "none" => Ok(Some(Start::None)),
        _ => Err(status::bad_request("invalid checkpoint: expected latest, previous or none".to_owned())),
    }
}

/// The files of `start` that the request replaces.
pub(super) fn fix(request: &JobRetryWithRequest, start: &Job) -> Fix {
    let has_uploads = request.changes.as_ref().is_some_and(|changes| !changes.uploads.is_empty());
    let fix = if has_uploads { Fix::default().with_uploads(start) } else { Fix::default() };
    if request.table.is_some() { fix.with_table(start) } else { fix }
}

fn listed(names: &[String]) -> String {
    let more = names.len().saturating_sub(NAMED_MAX);
    let first = names[..names.len() - more].join(", ");
    if more == 0 { first } else { format!("{first} and {more} more") }
}

/// The warning about the `stale` runs of a retry of `start`.
pub(super) fn template_warning(start: &Job, stale: &[String], rerun: bool) -> Option<String> {
    let command = Command::new("raftsman job retry");
    let command = match stale.first()? {
        first if first == retry::known_as(start) => command.arg(first).words(if rerun { "--rerun" } else { "" }),
        _ => stale.iter().take(NAMED_MAX).fold(command, Command::arg),
    };
    let command = command.flag("-n", start.namespace()).words("--latest");
    Some(format!(
        "this retry runs the old code of {}: the CronJob's template has changed. To use the current one, run {command} \
         when no attempt is running",
        listed(stale)
    ))
}

impl Registry {
    /// Checks that the caller may give the `repeated` attempts, the named one first, their current templates.
    pub(super) fn require_templates(
        &self,
        ctx: &RequestContext,
        repeated: &[&Job],
        scope: &Scope,
    ) -> Result<(), StatusError> {
        for (position, job) in repeated.iter().enumerate() {
            if let Some(name) = job_record::cron_job(job) {
                self.permit(
                    ctx,
                    "get",
                    Target { resource: resource_of::<CronJob>(), namespace: job.namespace(), name },
                    "",
                )?;
            }
            let cause = match scope.template_for(job) {
                None if position == 0 => {
                    "--latest needs a run of a CronJob that exists; give this Job new code with --upload or --image"
                        .to_owned()
                }
                Some(cron_job) if template::has_parameters(job) => {
                    let run = Command::on("raftsman cron run", cron_job.name(), job.namespace());
                    format!(
                        "--latest would drop the arguments or variables of this manual run; add them to {run} instead"
                    )
                }
                _ => continue,
            };
            return Err(status::conflict(Job::INFO, job.name(), &cause));
        }
        Ok(())
    }

    /// Whether the Job is a run whose CronJob has another template now.
    pub(crate) fn has_newer_template(&self, job: &Job) -> bool {
        let target = |name| Target { resource: resource_of::<CronJob>(), namespace: job.namespace(), name };
        let cron_job =
            job_record::cron_job(job).and_then(|name| self.cached(target(name))?.decode().downcast::<CronJob>());
        cron_job.is_some_and(|cron_job| template::has_changed(job, &cron_job))
    }

    /// Applies the request's changes and checkpoint to the `retries` of the `repeated` attempts that it names. Returns warnings.
    pub(super) fn change_retries(
        &self,
        ctx: &RequestContext,
        request: &JobRetryWithRequest,
        repeated: &[&Job],
        retries: &mut [Job],
        scope: &Scope,
        mode: Mode<'_>,
    ) -> Result<Vec<String>, StatusError> {
        let (changes, start) = (request.changes.clone().unwrap_or_default(), checkpoint_start(request)?);
        let (mut warnings, mut unchanged) = (Vec::new(), Vec::new());
        for (position, (old, new)) in repeated.iter().zip(retries).enumerate() {
            let is_named =
                !retry::roots::is_blocked(old) && request.also_change.iter().any(|name| name == retry::known_as(old));
            let uploads = if scope.fix.gives_uploads(old) { changes.uploads.clone() } else { Vec::new() };
            let (changes, start) = match position == 0 || is_named {
                true if uploads != changes.uploads => {
                    let cause =
                        format!("it is retried with {}, but has other uploads; name only one", repeated[0].name());
                    return Err(status::conflict(Job::INFO, old.name(), &cause));
                }
                true => (changes.clone(), start),
                false => (JobChanges { uploads, ..JobChanges::default() }, None),
            };
            let failures = retry::decisive_failures(old);
            if let Mode::PlanOnly = mode {
                let without_files = JobChanges { uploads: Vec::new(), ..changes.clone() };
                warnings.extend(self.change_job(ctx, new, &without_files, &failures)?);
                let files = JobChanges { uploads: changes.uploads.clone(), ..JobChanges::default() };
                job_changes::apply(new, &files, &failures).map_err(|error| status::bad_request(error.to_string()))?;
            } else {
                warnings.extend(self.change_job(ctx, new, &changes, &failures)?);
            }
            if let Some(start) = start {
                checkpoint::start_from(new, start).map_err(|error| status::bad_request(error.to_string()))?;
            }
            if start == Some(Start::Previous) && new.spec.as_ref().is_some_and(|spec| spec.completions > Some(1)) {
                warnings.push(format!("every unfinished index of {} goes back by one checkpoint", new.name()));
            }
            let is_accepted = position == 0 && !request.accept_reason.is_empty();
            unchanged.extend((changes.uploads.is_empty() && !is_accepted).then_some(&*new));
        }
        warnings.extend(self.upload_warning(ctx, &unchanged));
        Ok(warnings)
    }

    /// About Jobs outside CronJobs whose upload has a successor: a later one of the caller with the same name.
    fn upload_warning(&self, ctx: &RequestContext, retries: &[&Job]) -> Option<String> {
        let is_uploaded = |job: &&&Job| job_record::cron_job(job).is_none() && !job_changes::uploads(job).is_empty();
        let namespace = retries.iter().find(is_uploaded)?.namespace();
        let prefix = bundle::key(&self.namespace_uid(namespace)?, "sha256:");
        let stored = threads::in_place(|| records::list::<Bundle>(&self.caches, &prefix));
        let sealed = || stored.iter().map(|record| &record.value).filter(|it| it.state == State::Sealed);
        let newer = |job: &Job| {
            let own = job_changes::uploads(job);
            let is_own = |it: &Bundle| own.contains(&it.digest.as_str());
            sealed().filter(|old| is_own(old)).find_map(|old| {
                let later = sealed().filter(|it| it.name == old.name && it.time > old.time && !is_own(it));
                later.filter(|it| it.creator == ctx.identity.name).max_by_key(|it| it.time)
            })
        };
        let stale =
            retries.iter().filter(is_uploaded).filter_map(|job| Some((retry::known_as(job).to_owned(), newer(job)?)));
        let (names, uploads): (Vec<String>, Vec<&Bundle>) = stale.unzip();
        let Bundle { name, digest, .. } = uploads.first()?;
        Some(format!(
            "this retry runs the old code of {}, although you have uploaded {name:?} again ({}); to use that, name the \
             Job in a retry with --upload",
            listed(&names),
            short_digest(digest)
        ))
    }
}
