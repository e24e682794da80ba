//! Finds the rule of a Job's `podFailurePolicy` that applies to a failed Pod.

use proto::batch_v1::{JobSpec, PodFailurePolicyOnExitCodesRequirement, PodFailurePolicyRule};

/// What a rule does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    FailJob,
    FailIndex,
    Ignore,
    Count,
}

impl Action {
    /// `None` for an action of a later version, whose rule is skipped.
    fn of(rule: &PodFailurePolicyRule) -> Option<Action> {
        match rule.action.as_str() {
            "FailJob" => Some(Action::FailJob),
            "FailIndex" => Some(Action::FailIndex),
            "Ignore" => Some(Action::Ignore),
            "Count" => Some(Action::Count),
            _ => None,
        }
    }
}

/// The part of a Pod's status for which a rule holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Evidence<'a> {
    Exit { container: &'a str, code: i32 },
    Condition(&'a str),
}

/// A rule that holds for a Pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Match<'a> {
    /// The rule's index in the policy.
    pub position: usize,
    pub action: Action,
    pub evidence: Evidence<'a>,
}

/// The first rule that holds. `exits` are the Pod's containers with a code other than 0, and `conditions` have a type and a status.
pub fn first_match<'a>(
    spec: &JobSpec,
    exits: &'a [(String, i32)],
    conditions: &'a [(String, String)],
) -> Option<Match<'a>> {
    let rules = spec.pod_failure_policy.iter().flat_map(|policy| &policy.rules);
    rules.enumerate().find_map(|(position, rule)| {
        Some(Match { position, action: Action::of(rule)?, evidence: evidence(rule, exits, conditions)? })
    })
}

/// Whether a rule on the condition `DisruptionTarget` matches a Pod with these conditions.
pub fn covers_disruption(spec: &JobSpec, conditions: &[(String, String)]) -> bool {
    let rules = spec.pod_failure_policy.iter().flat_map(|policy| &policy.rules);
    let mut patterns = rules.flat_map(|rule| &rule.on_pod_conditions).filter(|it| it.r#type == "DisruptionTarget");
    patterns.any(|it| conditions.iter().any(|(kind, status)| (kind, status) == (&it.r#type, &it.status)))
}

fn evidence<'a>(
    rule: &PodFailurePolicyRule,
    exits: &'a [(String, i32)],
    conditions: &'a [(String, String)],
) -> Option<Evidence<'a>> {
    if let Some(codes) = &rule.on_exit_codes {
        let (container, code) = exits.iter().find(|(container, code)| lists(codes, container, *code))?;
        return Some(Evidence::Exit { container, code: *code });
    }
    let (kind, _) = conditions.iter().find(|(kind, status)| {
        rule.on_pod_conditions.iter().any(|pattern| pattern.r#type == *kind && pattern.status == *status)
    })?;
    Some(Evidence::Condition(kind))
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
