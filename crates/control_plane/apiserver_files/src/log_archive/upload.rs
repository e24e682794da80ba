//! Accepts the logs of finished runs from agents.
//!
//! The Pod and the Job may be gone by then, so the Pod cannot vouch for the upload. Instead, the caller must be the agent of the
//! run's node, and the Job or its record must exist under that UID in that namespace. Nodes cannot read Jobs, so a node knows only
//! the UIDs of Jobs that it has had a Pod of.

use std::sync::OnceLock;
use std::sync::atomic::Ordering;
use std::time::Duration;

use api::status::{self, StatusError};
use apiserver_core::auth::{Attributes, Deed, OWN_GROUP};
use apiserver_core::job_lookup;
use apiserver_core::model::context::RequestContext;
use apiserver_core::model::resource::{Target, pods, resource_of};
use container_log::packed::{self, UPLOAD_RUNS_MAX};
use futures::StreamExt;
use proto::batch_v1::Job;
use proto::raftsman_v1::{LogRun, LogUpload, LogUploadResult};

use super::name;
use super::sources::LogArchive;
use super::store::{self, Store};

const WRITES_AT_ONCE: usize = 16;
/// No write starts later, so that the response comes before an agent's timeout.
const BATCH_TIME_MAX: Duration = Duration::from_secs(15);

enum Refusal {
    /// No server will ever store it.
    Discard(String),
    Retry(String),
}

impl From<StatusError> for Refusal {
    fn from(error: StatusError) -> Refusal {
        Refusal::Retry(error.message().to_owned())
    }
}

impl LogArchive {
    /// One result for each upload. A failing store is not an error, which would make the agent leave this server.
    pub async fn upload(
        &self,
        ctx: &RequestContext,
        uploads: Vec<LogUpload>,
    ) -> Result<Vec<LogUploadResult>, StatusError> {
        if uploads.len() > UPLOAD_RUNS_MAX {
            return Err(status::bad_request(format!("an upload may have at most {UPLOAD_RUNS_MAX} runs")));
        }
        // A renamed node still has runs under its old name. They must not block the rest of its spool.
        if !uploads.iter().any(|upload| self.require_agent(ctx, upload).is_ok()) {
            uploads.iter().try_for_each(|upload| self.require_agent(ctx, upload))?;
        }
        let started = std::time::Instant::now();
        let first_failure = &OnceLock::<String>::new();
        let accept = |upload: LogUpload| async move {
            self.require_agent(ctx, &upload).map_err(|denied| Refusal::Discard(denied.message().to_owned()))?;
            if let Some(cause) = first_failure.get() {
                return Err(Refusal::Retry(cause.clone()));
            }
            if started.elapsed() > BATCH_TIME_MAX {
                return Err(Refusal::Retry("an earlier log of this upload could not be stored in time".to_owned()));
            }
            let outcome = self.accept(upload).await;
            if let Err(Refusal::Retry(cause)) = &outcome {
                first_failure.get_or_init(|| cause.clone());
            }
            outcome
        };
        let writes: Vec<_> = uploads.into_iter().map(accept).collect();
        let outcomes: Vec<_> = futures::stream::iter(writes).buffered(WRITES_AT_ONCE).collect().await;
        Ok(outcomes.into_iter().map(|outcome| self.count(outcome)).collect())
    }

    /// Checks that the caller is the agent of the run's node.
    fn require_agent(&self, ctx: &RequestContext, upload: &LogUpload) -> Result<(), StatusError> {
        let node = upload.run.as_ref().map_or("", |run| &run.node);
        let deed = Deed { name: Some(node), ..Deed::cluster_wide("create", OWN_GROUP, "agents") };
        self.authorizer.authorize(&ctx.identity, &Attributes::Resource(deed))?;
        Ok(())
    }

    fn count(&self, outcome: Result<(), Refusal>) -> LogUploadResult {
        let (result, retry, message) = match outcome {
            Ok(()) => ("stored", false, String::new()),
            Err(Refusal::Discard(message)) => ("discarded", false, message),
            Err(Refusal::Retry(message)) => ("failed", true, message),
        };
        // A server without a store only sends agents on to one that has.
        if self.store.is_some() || !retry {
            self.metrics.uploads(result).inc();
        }
        LogUploadResult { retry, message }
    }

    async fn accept(&self, upload: LogUpload) -> Result<(), Refusal> {
        let Some(store) = &self.store else {
            self.handles.caches.consistent().await?;
            if self.other_locations().await.is_empty() {
                return Err(Refusal::Discard("the log archive is off".to_owned()));
            }
            return Err(Refusal::Retry("this server stores no logs, but another one does".to_owned()));
        };
        let run = LogRun { pod_exists: false, archived: false, ..upload.run.unwrap_or_default() };
        let log = upload.log.unwrap_or_default();
        name::validate(&run).map_err(|error| Refusal::Discard(error.to_string()))?;
        packed::validate(&log).map_err(|error| Refusal::Discard(error.to_string()))?;
        let job = self.job_prefix(&self.verify(&run).await?, &run.job_uid)?;
        let object = store::encode(&run, &log);
        drop(log);
        self.require_room(store, object.len() as u64)?;
        let _writing = Box::pin(self.begin_write(store)).await?;
        store.put(&job, &run, object).await.map_err(|error| self.failed(store, &error))?;
        let bytes = store.bytes.load(Ordering::Relaxed);
        self.metrics.bytes.set(bytes.try_into().unwrap_or(i64::MAX));
        if bytes > self.config.max_bytes {
            store.is_full.notify_one();
        }
        Ok(())
    }

    /// Returns the UID of the run's namespace.
    async fn verify(&self, run: &LogRun) -> Result<String, Refusal> {
        let (handles, namespace) = (&self.handles, run.namespace.as_str());
        let pod = handles.cached(Target { resource: pods(), namespace, name: &run.pod });
        if pod.is_some_and(|pod| pod.uid() == run.pod_uid && pod.field("spec.nodeName") != run.node) {
            return Err(Refusal::Discard(format!("pod {} is not on node {}", run.pod, run.node)));
        }
        let jobs = resource_of::<Job>();
        // Before the Job, because a namespace outlives its Jobs.
        let known_uid = handles.namespace_uid(namespace);
        let job = handles.cached(Target { resource: jobs, namespace, name: &run.job });
        if let Some(uid) = known_uid.filter(|_| job.is_some_and(|job| job.uid() == run.job_uid)) {
            return Ok(uid);
        }
        match job_lookup::find_unchecked(handles, namespace, &run.job, &run.job_uid).await? {
            Some(found) => Ok(found.namespace_uid),
            None => Err(Refusal::Discard(format!("Job {} was deleted and has no record", run.job))),
        }
    }

    /// Why the disk cannot take `bytes` more.
    pub(super) fn disk_shortage(&self, bytes: u64) -> Option<String> {
        let shortage = self.space().filter(|space| !space.fits(bytes))?.shortage(bytes);
        let name = &self.config.name;
        Some(format!("the disk of server {name} has less free space than --log-archive-min-free: {shortage}"))
    }

    fn require_room(&self, store: &Store, bytes: u64) -> Result<(), Refusal> {
        let (name, max_bytes) = (&self.config.name, self.config.max_bytes);
        let problem = if let Some(problem) = self.disk_shortage(bytes) {
            problem
        } else if store.bytes.load(Ordering::Relaxed) > max_bytes.saturating_add(max_bytes / 10) {
            format!("the log archive of server {name} exceeds --log-archive-max-size")
        } else {
            return Ok(());
        };
        store.is_full.notify_one();
        Err(Refusal::Retry(problem))
    }
}
