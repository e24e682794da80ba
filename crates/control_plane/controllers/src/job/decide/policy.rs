//! A Job's policies: what the failure of a Pod means, and which successes are enough.

use api::cause::{CauseType, Diagnosis};
use api::indexes::Indexes;
use api::proto::batch_v1::{
    JobSpec, PodFailurePolicyOnExitCodesRequirement, PodFailurePolicyOnPodConditionsPattern, PodFailurePolicyRule,
};

use super::fate::Failure;
use crate::cache::pod_view::PodView;

/// What the first rule that matches says of this failed Pod. Without one, the failure counts and no more follows.
pub(super) fn failure(spec: &JobSpec, pod: &PodView) -> Failure {
    let rules = spec.pod_failure_policy.iter().flat_map(|policy| &policy.rules);
    let matching = rules.enumerate().find_map(|(place, rule)| Some((place, rule, matches(rule, pod)?)));
    let Some((place, rule, why)) = matching else { return Failure::default() };
    let why = why.reworded(|why| format!("{why} matching {} rule at index {place}", rule.action));
    Failure {
        ignored: rule.action == "Ignore",
        loses_index: rule.action == "FailIndex",
        fails_job: (rule.action == "FailJob").then(|| why.with(CauseType::PolicyRule.counted(place))),
    }
}

/// Whether any rule matches this failed Pod.
pub(super) fn covers(spec: &JobSpec, pod: &PodView) -> bool {
    spec.pod_failure_policy.iter().flat_map(|policy| &policy.rules).any(|rule| matches(rule, pod).is_some())
}

/// Whether a rule on the condition `DisruptionTarget` matches the Pod.
pub(super) fn covers_disruption(spec: &JobSpec, pod: &PodView) -> bool {
    let rules = spec.pod_failure_policy.iter().flat_map(|policy| &policy.rules);
    let mut patterns = rules.flat_map(|rule| &rule.on_pod_conditions).filter(|it| it.r#type == "DisruptionTarget");
    patterns.any(|it| pod.conditions.iter().any(|(kind, status)| (kind, status) == (&it.r#type, &it.status)))
}

/// Why the rule holds for the Pod; `None`: it doesn't. An action of a later version is no rule.
fn matches(rule: &PodFailurePolicyRule, pod: &PodView) -> Option<Diagnosis> {
    if !["FailJob", "FailIndex", "Ignore", "Count"].contains(&rule.action.as_str()) {
        return None;
    }
    let (namespace, name) = (&pod.namespace, &pod.name);
    if let Some(codes) = &rule.on_exit_codes {
        let (container, code) = pod.exits.iter().find(|(container, code)| lists(codes, container, *code))?;
        let message = format!("Container {container} for pod {namespace}/{name} failed with exit code {code}");
        return Some(Diagnosis::new(message, CauseType::Pod.named(&**name)).with(CauseType::ExitCode.counted(*code)));
    }
    let is_meant = |kind: &str, status: &str| {
        let same =
            |pattern: &PodFailurePolicyOnPodConditionsPattern| pattern.r#type == kind && pattern.status == status;
        rule.on_pod_conditions.iter().any(same)
    };
    let (kind, _) = pod.conditions.iter().find(|(kind, status)| is_meant(kind, status))?;
    Some(Diagnosis::new(format!("Pod {namespace}/{name} has condition {kind}"), CauseType::Pod.named(&**name)))
}

fn lists(codes: &PodFailurePolicyOnExitCodesRequirement, container: &str, code: i32) -> bool {
    let is_meant = codes.container_name.as_deref().is_none_or(|name| name == container);
    let listed = codes.values.contains(&code);
    let holds = match codes.operator.as_str() {
        "In" => listed,
        "NotIn" => !listed,
        _ => false,
    };
    is_meant && holds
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
