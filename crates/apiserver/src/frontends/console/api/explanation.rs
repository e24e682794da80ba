//! `GET /ui/api/explain`: what `raftsman job why` prints.

use api::status::StatusError;
use proto::raftsman_v1::FailureGroup;
use serde_json::{Value, json};

use super::call::{Call, non_empty};
use super::params::Params;

pub(super) async fn get(call: &Call) -> Result<Value, StatusError> {
    call.params.require_object(true)?;
    let Params { namespace, name, uid, .. } = &call.params;
    let explanation = call.sources.explainer.explain(&call.ctx, namespace, name, uid).await?;
    let failure = |group: &FailureGroup| {
        let failure = group.failure.clone().unwrap_or_default();
        json!({
            "cause": api::why::describe(&failure),
            "summary": group.summary,
            "nextStep": group.next_step,
            "pods": failure.pods,
            "pod": non_empty(&group.log_pod).unwrap_or(&failure.last_pod),
            "container": failure.container,
            "lines": group.log_lines,
        })
    };
    Ok(json!({
        "why": explanation.message,
        "nextStep": explanation.next_step,
        "notice": non_empty(&explanation.log_notice),
        "failures": explanation.failures.iter().map(failure).collect::<Value>(),
    }))
}
