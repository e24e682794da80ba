//! A Job's policies: what the failure of a Pod means, and which successes are enough.

use api::cause::{CauseType, Diagnosis};
use api::failure_policy::{self, Action, Evidence, Match};
use api::indexes::Indexes;
use api::proto::batch_v1::JobSpec;

use super::fate::Failure;
use crate::cache::pod_view::PodView;

/// What the first rule that matches says of this failed Pod. Without one, the failure counts and no more follows.
pub(super) fn failure(spec: &JobSpec, pod: &PodView) -> Failure {
    let Some(found) = failure_policy::first_match(spec, &pod.exits, &pod.conditions) else { return Failure::default() };
    Failure {
        ignored: found.action == Action::Ignore,
        loses_index: found.action == Action::FailIndex,
        fails_job: (found.action == Action::FailJob).then(|| why_job_fails(found, pod)),
    }
}

/// Whether any rule matches this failed Pod.
pub(super) fn covers(spec: &JobSpec, pod: &PodView) -> bool {
    failure_policy::first_match(spec, &pod.exits, &pod.conditions).is_some()
}

fn why_job_fails(Match { position, evidence, .. }: Match<'_>, pod: &PodView) -> Diagnosis {
    let (namespace, name) = (&pod.namespace, &pod.name);
    let why = match evidence {
        Evidence::Exit { container, code } => {
            let message = format!("Container {container} for pod {namespace}/{name} failed with exit code {code}");
            Diagnosis::new(message, CauseType::Pod.named(&**name)).with(CauseType::ExitCode.counted(code))
        }
        Evidence::Condition(kind) => {
            Diagnosis::new(format!("Pod {namespace}/{name} has condition {kind}"), CauseType::Pod.named(&**name))
        }
    };
    why.reworded(|why| format!("{why} matching FailJob rule at index {position}"))
        .with(CauseType::PolicyRule.counted(position))
}

/// The first rule of the successPolicy that these indexes fulfil. Before the first success none is looked at, not even one that
/// asks for none.
pub(super) fn success(spec: &JobSpec, succeeded: &Indexes) -> Option<usize> {
    let rules = &spec.success_policy.as_ref().filter(|_| !succeeded.is_empty())?.rules;
    let completions = spec.completions.unwrap_or_default();
    rules.iter().position(|rule| match &rule.succeeded_indexes {
        None => rule.succeeded_count.is_some_and(|count| succeeded.len() >= i64::from(count)),
        Some(text) => {
            let listed = Indexes::known(text, completions);
            let enough = rule.succeeded_count.map_or(listed.len(), |count| listed.len().min(count.into()));
            !listed.is_empty() && succeeded.common(&listed).len() >= enough
        }
    })
}
