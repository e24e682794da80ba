//! Accepts the logs of finished runs from agents.
//!
//! The Pod and the Job may be gone by then, so the Pod cannot vouch for the upload. Instead, the caller must be the agent of the
//! run's node, and the Job or its record must exist under that UID in that namespace. Nodes cannot read Jobs, so a node knows only
//! the UIDs of Jobs that it has had a Pod of. After a restore, the logs of unknown Jobs become [orphans](super::orphans).

use std::sync::OnceLock;
use std::sync::atomic::Ordering;
use std::time::Duration;

use api::status::{self, StatusError};
use apiserver_core::auth::{Attributes, Deed, OWN_GROUP};
use apiserver_core::job_lookup;
use apiserver_core::model::context::RequestContext;
use apiserver_core::model::resource::{Target, pods, resource_of};
use container_log::packed::UPLOAD_RUNS_MAX;
use container_log::{packed, parts};
use futures::StreamExt;
use object_store::path::Path as Key;
use prost::Message;
use proto::batch_v1::Job;
use proto::raftsman_v1::{LogRun, LogUpload, LogUploadResult, PackedLog, PackedLogPart, UploadLogsRequest};

use super::sources::LogArchive;
use super::store::{Object, Store, WRITES_AT_ONCE};
use super::{name, object};

/// No write starts later, so that the response comes before an agent's timeout.
const BATCH_TIME_MAX: Duration = Duration::from_secs(15);

enum Refusal {
    /// No server will ever store it.
    Discard(String),
    Retry(String),
    /// The digests of the parts that have to come first.
    MissingParts(Vec<String>),
}

#[derive(Clone, Copy, PartialEq)]
enum Content {
    Log,
    /// A log that lists its parts.
    Manifest,
    Part,
}

/// An upload that has been written.
struct Written {
    object: Object,
    content: Content,
}

impl From<StatusError> for Refusal {
    fn from(error: StatusError) -> Refusal {
        Refusal::Retry(error.message().to_owned())
    }
}

impl LogArchive {
    /// One result for each upload and each check. A failing store is not an error, which would make the agent leave this server.
    pub async fn upload(
        &self,
        ctx: &RequestContext,
        request: UploadLogsRequest,
    ) -> Result<Vec<LogUploadResult>, StatusError> {
        self.require_some_run(ctx, &request)?;
        let UploadLogsRequest { uploads, mut checks } = request;
        for check in &mut checks {
            check.run.take_if(|run| self.require_agent(ctx, Some(&*run)).is_err());
        }
        let mut results = Vec::new();
        if !uploads.is_empty() {
            let outcomes = Box::pin(self.write_all(ctx, uploads)).await;
            results = Box::pin(self.complete(outcomes)).await;
        }
        results.extend(Box::pin(self.check_copies(&checks)).await);
        Ok(results)
    }

    /// A renamed node still has runs under its old name. They must not block the rest of its spool.
    fn require_some_run(&self, ctx: &RequestContext, request: &UploadLogsRequest) -> Result<(), StatusError> {
        if request.uploads.len() + request.checks.len() > UPLOAD_RUNS_MAX {
            return Err(status::bad_request(format!("an upload may have at most {UPLOAD_RUNS_MAX} runs")));
        }
        let uploaded = request.uploads.iter().map(|upload| &upload.run);
        let mut outcome = Ok(());
        for run in uploaded.chain(request.checks.iter().map(|check| &check.run)) {
            match self.require_agent(ctx, run.as_ref()) {
                Ok(()) => return Ok(()),
                denied => outcome = outcome.and(denied),
            }
        }
        outcome
    }

    async fn write_all(&self, ctx: &RequestContext, uploads: Vec<LogUpload>) -> Vec<Result<Written, Refusal>> {
        let started = std::time::Instant::now();
        let first_failure = &OnceLock::<String>::new();
        let accept = |upload: LogUpload| async move {
            self.require_agent(ctx, upload.run.as_ref())
                .map_err(|denied| Refusal::Discard(denied.message().to_owned()))?;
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
        futures::stream::iter(writes).buffered(WRITES_AT_ONCE).collect().await
    }

    /// Makes the written objects durable, and gives them their second copies.
    async fn complete(&self, mut outcomes: Vec<Result<Written, Refusal>>) -> Vec<LogUploadResult> {
        let objects: Vec<Object> = outcomes.iter().flatten().map(|written| written.object.clone()).collect();
        let mut uncopied = None;
        if let Some(store) = self.store.as_ref().filter(|_| !objects.is_empty()) {
            let keys: Vec<Key> = objects.iter().map(|object| object.key.clone()).collect();
            match store.sync(&keys).await {
                Ok(()) => uncopied = self.copy_uploads(store, &objects).await,
                Err(error) => {
                    let error = self.failed(store, &error);
                    for outcome in outcomes.iter_mut().filter(|outcome| outcome.is_ok()) {
                        *outcome = Err(error.clone().into());
                    }
                }
            }
        }
        // Only a check tells whether all parts have their copies.
        let needs_copy = |written: &Written| {
            uncopied
                .as_ref()
                .is_some_and(|keys| written.content == Content::Manifest || keys.contains(&written.object.key))
        };
        let result = |outcome: Result<Written, Refusal>| match outcome {
            Ok(written) => {
                self.metrics.uploads("stored").inc_by(u64::from(written.content != Content::Part));
                LogUploadResult { needs_copy: needs_copy(&written), ..LogUploadResult::default() }
            }
            Err(refusal) => self.refuse(refusal),
        };
        outcomes.into_iter().map(result).collect()
    }

    /// Checks that the caller is the agent of the run's node.
    fn require_agent(&self, ctx: &RequestContext, run: Option<&LogRun>) -> Result<(), StatusError> {
        let node = run.map_or("", |run| &run.node);
        let deed = Deed { name: Some(node), ..Deed::cluster_wide("create", OWN_GROUP, "agents") };
        self.authorizer.authorize(&ctx.identity, &Attributes::Resource(deed))?;
        Ok(())
    }

    fn refuse(&self, refusal: Refusal) -> LogUploadResult {
        match refusal {
            Refusal::Discard(message) => {
                self.metrics.uploads("discarded").inc();
                LogUploadResult { message, ..LogUploadResult::default() }
            }
            Refusal::Retry(message) => {
                // A server without a store only sends agents on to one that has.
                self.metrics.uploads("failed").inc_by(u64::from(self.store.is_some()));
                LogUploadResult { retry: true, message, ..LogUploadResult::default() }
            }
            Refusal::MissingParts(missing_parts) => {
                let message = "parts of the log are missing".to_owned();
                LogUploadResult { message, missing_parts, ..LogUploadResult::default() }
            }
        }
    }

    async fn accept(&self, upload: LogUpload) -> Result<Written, Refusal> {
        let Some(store) = &self.store else {
            self.handles.caches.consistent().await?;
            if self.other_locations().await.is_empty() {
                return Err(Refusal::Discard("the log archive is off".to_owned()));
            }
            return Err(Refusal::Retry("this server stores no logs, but another one does".to_owned()));
        };
        let run = LogRun { pod_exists: false, archived: false, ..upload.run.unwrap_or_default() };
        let mut log = upload.log.unwrap_or_default();
        let invalid = |error: packed::Invalid| Refusal::Discard(error.to_string());
        name::validate(&run).map_err(|error| Refusal::Discard(error.to_string()))?;
        packed::validate(&log).map_err(invalid)?;
        let content = match upload.is_part {
            true => Content::Part,
            false if log.parts.is_empty() => Content::Log,
            false => Content::Manifest,
        };
        if content != Content::Log && !self.has_upgraded_peers() {
            return Err(Refusal::Retry(format!("a log in parts needs cluster version {}", parts::SINCE)));
        }
        let job = self.job_prefix(&self.verify(&run, log.encoded_len() as u64).await?, &run.job_uid)?;
        self.require_room(store, log.encoded_len() as u64)?;
        let _writing = Box::pin(self.begin_write(store)).await?;
        let object = if content == Content::Part {
            let digest = parts::validate(&log).map_err(invalid)?.digest;
            Object { key: job.join(name::part(&run, &digest)), data: log.encode_to_vec().into() }
        } else {
            if content == Content::Manifest {
                // Otherwise its last parts would push out its first.
                parts::cut(&mut log, parts::TOTAL_BYTES_MAX.min(self.config.max_bytes / 2));
                Box::pin(self.require_parts(store, &job, &run, &log)).await?;
            }
            Object { key: job.join(name::object(&run)), data: object::encode(&run, &log) }
        };
        drop(log);
        self.write_new(store, &object).await?;
        Ok(Written { object, content })
    }

    /// Asks for the missing parts of a manifest only if they can fit, because their uploads push out other logs.
    async fn require_parts(&self, store: &Store, job: &Key, run: &LogRun, log: &PackedLog) -> Result<(), Refusal> {
        let keys: Vec<Key> = log.parts.iter().map(|part| job.clone().join(name::part(run, &part.digest))).collect();
        let sizes = store.sizes(&keys).await.map_err(|error| self.failed(store, &error))?;
        let absent = log.parts.iter().zip(sizes).filter(|(_, size)| size.is_none());
        let missing: Vec<PackedLogPart> = absent.map(|(part, _)| part.clone()).collect();
        if missing.is_empty() {
            return Ok(());
        }
        let bytes = parts::total_bytes(&missing);
        if bytes > self.config.max_bytes / 2 {
            let name = &self.config.name;
            return Err(Refusal::Retry(format!("the --log-archive-max-size of server {name} is too small for a log")));
        }
        if let Some(problem) = self.disk_shortage(bytes.saturating_sub(store.bytes.load(Ordering::Relaxed) / 2)) {
            return Err(Refusal::Retry(problem));
        }
        Err(Refusal::MissingParts(missing.into_iter().map(|part| part.digest).collect()))
    }

    /// Writes an upload or its second copy, and has the retention make room.
    pub(super) async fn write_new(&self, store: &Store, object: &Object) -> Result<(), StatusError> {
        store.write(&object.key, object.data.clone(), None).await.map_err(|error| self.failed(store, &error))?;
        let bytes = store.bytes.load(Ordering::Relaxed);
        self.metrics.bytes.set(bytes.try_into().unwrap_or(i64::MAX));
        if bytes > self.config.max_bytes {
            store.is_full.notify_one();
        }
        Ok(())
    }

    /// Returns the UID of the run's namespace.
    async fn verify(&self, run: &LogRun, bytes: u64) -> Result<String, Refusal> {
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
        if let Some(found) = job_lookup::find_unchecked(handles, namespace, &run.job, &run.job_uid).await? {
            return Ok(found.namespace_uid);
        }
        let heir = Box::pin(self.adopt_upload(run, bytes)).await?;
        heir.ok_or_else(|| Refusal::Discard(format!("Job {} was deleted and has no record", run.job)))
    }

    /// For an upload or its second copy.
    pub(super) fn require_room(&self, store: &Store, bytes: u64) -> Result<(), StatusError> {
        let (name, max_bytes) = (&self.config.name, self.config.max_bytes);
        let problem = if let Some(problem) = self.disk_shortage(bytes) {
            problem
        } else if store.bytes.load(Ordering::Relaxed) > max_bytes.saturating_add(max_bytes / 10) {
            format!("the log archive of server {name} exceeds --log-archive-max-size")
        } else {
            return Ok(());
        };
        store.is_full.notify_one();
        Err(status::service_unavailable(problem))
    }
}
