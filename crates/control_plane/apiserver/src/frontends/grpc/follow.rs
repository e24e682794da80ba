//! `JobService/Follow`: a Job's progress as messages, and its result as the call's status.

use std::sync::Arc;

use api::field::quote;
use api::job_state::{self, JobState};
use api::meta::Object;
use api::verdict::{self, Verdict};
use api::why::{failure, obstacle};
use apiserver_core::model::resource::{Resource, Target};
use bytes::Bytes;
use futures::StreamExt;
use prost::Message;
use proto::batch_v1::Job;
use proto::raftsman_v1::{JobFollowRequest, JobProgress};
use tonic::{Request, Response, Status};

use super::kinds::decoded;
use super::unbuffered::Messages;
use super::watch::stopping;
use super::{context, namespace};
use crate::frontends::grpc_status::{elide, grpc, invalid_argument};
use crate::registry::{Followed, Registry};

/// Bytes of the reason in the status of a failed Job. The last message has all of it.
const REASON_MAX: usize = 1000;

pub(super) async fn serve(
    registry: Arc<Registry>,
    resource: &'static Resource,
    request: Request<Bytes>,
) -> Result<Response<Messages>, Status> {
    let ctx = context(request.extensions());
    let asked: JobFollowRequest = decoded(request.into_inner())?;
    if asked.name.is_empty() {
        return Err(invalid_argument("name: Required value"));
    }
    let target = namespace::target(resource, &asked.namespace, &asked.name);
    // A retry has another name, so a permission for this name is not enough.
    let permit = registry.permit(&ctx, "watch", Target { name: "", ..target }, "").map_err(grpc)?;
    let steps = registry.follow(&ctx, permit.one(target.name, target.namespace)).await.map_err(grpc)?;
    let messages = futures::stream::unfold(Some((steps, JobProgress::default())), |following| async move {
        let (mut steps, mut sent) = following?;
        let (messages, goes_on) = respond(steps.next().await, &mut sent);
        Some((futures::stream::iter(messages), goes_on.then_some((steps, sent))))
    });
    Ok(Response::new(messages.flatten().boxed()))
}

/// What to send for one step, and whether the call goes on. It ends without an error only for a completed or skipped Job.
fn respond(step: Option<Followed>, sent: &mut JobProgress) -> (Vec<Result<Bytes, Status>>, bool) {
    let job = match step {
        Some(Followed::State(job)) => job,
        Some(Followed::Deleted(name)) => {
            let message = format!("Job {} was deleted before its result was observed", quote(&name));
            return (vec![Err(Status::aborted(message))], false);
        }
        None => return (vec![Err(stopping())], false),
    };
    let (state, progress, mut messages) = (JobState::of(&job), progress(&job), Vec::new());
    if progress != *sent {
        messages.push(Ok(progress.encode_to_vec().into()));
    }
    if state == JobState::Failed && Verdict::ended(&job) != Some(Verdict::Skipped) {
        let cause = progress.verdict.as_ref().map_or("", |verdict| &verdict.message);
        let mut why = format!("{}: {}", progress.reason, progress.message);
        if !why.contains(cause) {
            why = format!("{why}; {cause}");
        }
        let why = elide(&why, REASON_MAX);
        let end = if verdict::has_failed(&job) { "failed" } else { "did not run" };
        messages.push(Err(Status::failed_precondition(format!("Job {} {end}: {why}", quote(job.name())))));
    }
    *sent = progress;
    (messages, !state.is_finished())
}

fn progress(job: &Job) -> JobProgress {
    let (state, status) = (JobState::of(job), job.status.clone().unwrap_or_default());
    let condition = state.condition(&status).cloned().unwrap_or_default();
    let message = if state == JobState::Waiting { job_state::waits_for(job, &status) } else { condition.message };
    let cause = failure::causes(job).next().filter(|_| Verdict::ended(job) == Some(Verdict::Failed));
    let notice = obstacle::notice(job);
    JobProgress {
        name: job.name().to_owned(),
        uid: job.uid().to_owned(),
        state: state.word().to_owned(),
        active: status.active,
        succeeded: status.succeeded,
        failed: status.failed,
        completions: job_state::completions(job),
        reason: condition.reason,
        message,
        verdict: state.is_finished().then(|| verdict::of(job, job_state::ended_at(job).unwrap_or_default())),
        exit_code: cause.and_then(|cause| cause.exit_code),
        root_cause: status.root_cause,
        obstacle: notice.as_ref().map(|notice| notice.line.clone()).unwrap_or_default(),
        next_step: notice.map(|notice| notice.next_step).unwrap_or_default(),
    }
}
