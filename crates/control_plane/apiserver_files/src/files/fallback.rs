//! Records that a task has failed right after resuming. Its next Pod finds that in the list of its checkpoints.

use api::checkpoint;
use api::status::{self, StatusError};
use apiserver_core::model::bundle::{Bundle, Fallback, Id, key};
use apiserver_core::model::context::RequestContext;
use apiserver_core::storage::records::Update;
use proto::raftsman_v1::{CheckpointOrigin, ResultSource, SkipCheckpointRequest};

use super::service::{Files, SUBJECT};

impl Files {
    pub async fn skip_checkpoint(
        &self,
        ctx: &RequestContext,
        request: SkipCheckpointRequest,
    ) -> Result<(), StatusError> {
        let SkipCheckpointRequest { namespace, source, id, failures } = request;
        let source = ResultSource { checkpoint: Some(CheckpointOrigin::default()), ..source.unwrap_or_default() };
        let own = self.result_id(ctx, &namespace, &source).await?;
        self.require_copies()?;
        let spec = self.pod(&namespace, &source.pod).and_then(|pod| pod.spec).unwrap_or_default();
        let attempt = checkpoint::of_pod(&spec).map_or(0, |own| own.attempt);
        let mut task = Id::parse(&own);
        // The chain of rank 0 decides for its gang.
        if attempt != 0 {
            task.index = task.index.and(Some(0));
        }
        if !task.is_of_task(&Id::parse(&id)) {
            return Err(status::not_found(SUBJECT, &id));
        }
        let fallback = Fallback { job_uid: source.job_uid, failures, attempt };
        let mark = |old: Option<Bundle>| {
            let old = old.ok_or_else(|| status::not_found(SUBJECT, &id))?;
            Ok((Update::Put(Bundle { fallback: Some(fallback.clone()), ..old }), ()))
        };
        self.handles.records().update(&key(&self.namespace(&namespace)?.uid, &id), mark).await
    }
}
