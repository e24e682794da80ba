//! Gathers what [`api::repair::review`] needs to know, for retries and for backfills.

use std::collections::{BTreeMap, HashMap, HashSet};

use api::indexes::Indexes;
use api::kind::Kind;
use api::meta::Object;
use api::repair::code::{self, Source};
use api::repair::{self, Draft, Facts, Refusal, rows};
use api::retry::{self, Current, Scope};
use api::{cron_records, status};
use apiserver_core::model::bundle::{self, Bundle, Id, State};
use apiserver_core::model::context::RequestContext;
use apiserver_core::model::resource::resource_of;
use apiserver_core::storage::records;
use proto::batch_v1::{CronJob, Job};
use proto::raftsman_v1::JobRetryWithRequest;

use super::upstream::Lookup;
use crate::registry::runs::all;
use crate::registry::{Registry, StatusError};

pub(super) fn refused(name: &str, refusal: &Refusal) -> StatusError {
    status::conflict(Job::INFO, name, &refusal.to_string())
}

impl Registry {
    /// Returns the indexes that have results or checkpoints under an ID.
    pub(super) fn stored_indexes(&self, namespace: &str) -> impl Fn(&str) -> Indexes + use<'_> {
        let namespace_uid = self.namespace_uid(namespace).unwrap_or_default();
        move |id| {
            let stored = records::list::<Bundle>(&self.caches, &bundle::key(&namespace_uid, &format!("{id}/")));
            let is_usable = |bundle: &Bundle| {
                !bundle.lost
                    && (bundle.state == State::Counted
                        || (bundle.checkpoint.is_some() && bundle.state == State::Sealed))
            };
            let usable = stored.iter().filter(|record| is_usable(&record.value));
            usable.map(|record| Id::of_key(&record.key).index.unwrap_or_default().cast_signed()).collect()
        }
    }

    /// Reviews the `retries` of the `repeated` attempts.
    pub(super) async fn review_retries(
        &self,
        ctx: &RequestContext,
        request: &JobRetryWithRequest,
        repeated: &[&Job],
        retries: &[Job],
        jobs: &[Job],
        scope: &Scope,
    ) -> Result<repair::Plan, StatusError> {
        let mut drafts = Vec::new();
        for (previous, job) in repeated.iter().copied().zip(retries) {
            let is_accepted = drafts.is_empty() && !request.accept_reason.is_empty();
            drafts.push(Draft {
                job,
                source: if is_accepted { Source::None } else { Source::of_retry(previous, scope) },
                previous: Some(previous),
                previous_changes: code::changes(previous),
                replaces_success: false,
            });
        }
        let named = repeated[0];
        let reviewed = self.review(ctx, named.namespace(), &drafts, jobs, scope.upstream.clone()).await?;
        reviewed.map_err(|refusal| refused(named.name(), &refusal))
    }

    /// Reviews the Jobs that a backfill of the CronJob `name` would create. The cache must be current.
    ///
    /// # Errors
    /// 409 if an input is gone, or sweeps would pair different rows.
    pub(crate) async fn review_backfill(
        &self,
        ctx: &RequestContext,
        namespace: &str,
        name: &str,
        drafts: &[Draft<'_>],
        jobs: &[Job],
    ) -> Result<repair::Plan, StatusError> {
        let reviewed = self.review(ctx, namespace, drafts, jobs, Current::new()).await?;
        reviewed.map_err(|refusal| status::conflict(CronJob::INFO, name, &refusal.to_string()))
    }

    /// `upstream` has the dependencies that are already known.
    async fn review(
        &self,
        ctx: &RequestContext,
        namespace: &str,
        drafts: &[Draft<'_>],
        jobs: &[Job],
        mut upstream: Current,
    ) -> Result<Result<repair::Plan, Refusal>, StatusError> {
        let cron_jobs: BTreeMap<String, CronJob> = match drafts.iter().any(|draft| concerns_cron_jobs(draft.job)) {
            true => {
                all::<CronJob>(&self.caches, namespace).map(|cron_job| (cron_job.name().to_owned(), cron_job)).collect()
            }
            false => BTreeMap::new(),
        };
        let has_dependencies = drafts.iter().any(|draft| !api::dependency::of(draft.job).is_empty());
        let cached = if has_dependencies {
            self.caches.kind(resource_of::<Job>()).view(namespace, 0).objects
        } else {
            Default::default()
        };
        let lookup = Lookup::new(self, ctx, namespace, &cached);
        let planned: HashSet<&str> = drafts.iter().map(|draft| retry::known_as(draft.job)).collect();
        let mut read = HashMap::new();
        for draft in drafts {
            for on in repair::dependencies(draft.job, &cron_jobs) {
                if let Some(uid) = draft.previous.and_then(|previous| rows::read_by(previous, &on)) {
                    read.extend(lookup.by_uid(&on.name, uid).await?.map(|job| (uid.to_owned(), job)));
                }
                if planned.contains(on.name.as_str()) || upstream.contains_key(&on.name) {
                    continue;
                }
                let recalled = || cron_records::recall(cron_jobs.get(&on.cron_job)?, &on.name);
                let parent = lookup.attempt(draft.previous.unwrap_or(draft.job), &on.name).await?.or_else(recalled);
                upstream.extend(parent.map(|parent| (on.name, parent)));
            }
        }
        let stored = self.stored_indexes(namespace);
        let facts = Facts { cron_jobs: &cron_jobs, jobs, upstream: &upstream, read: &read, stored: &stored };
        Ok(threads::in_place(|| repair::review(drafts, &facts)))
    }
}

fn concerns_cron_jobs(job: &Job) -> bool {
    api::job_record::cron_job(job).is_some() || api::dependency::of(job).iter().any(|on| !on.cron_job.is_empty())
}
