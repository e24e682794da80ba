//! Which permissions of some rules are not included in others.
//!
//! A rule stands for every combination of its groups, resources, verbs and names, and each combination must be included in one
//! of the held rules. A wildcard is included only in a wildcard.

use std::collections::BTreeMap;

use api::field::quote;
use proto::rbac_v1::PolicyRule;

use super::rule::{has, has_name, has_resource, has_url};

/// How many entries of held rules one check may compare. A rule of a few kilobytes can stand for billions of combinations.
const COMPARISONS_MAX: usize = 20_000_000;
/// The search ends after this many missing combinations.
const MISSING_MAX: usize = 1000;

/// The check was given up.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the rules have too many combinations to check for privilege escalation; split the role or use wildcards")]
pub(super) struct TooComplex;

/// What one combination applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Object<'a> {
    Resource { group: &'a str, resource: &'a str, name: Option<&'a str> },
    Url(&'a str),
}

impl Object<'_> {
    fn is_in(self, rule: &PolicyRule) -> bool {
        match self {
            Object::Url(url) => rule.resource_names.is_empty() && has_url(&rule.non_resource_urls, url),
            Object::Resource { group, resource, name } => {
                let has_resource = match resource.split_once('/') {
                    Some((parent, subresource)) if !subresource.is_empty() => {
                        has_resource(&rule.resources, parent, subresource)
                    }
                    _ => has(&rule.resources, resource),
                };
                let names = &rule.resource_names;
                has(&rule.api_groups, group) && has_resource && name.map_or(names.is_empty(), |n| has_name(names, n))
            }
        }
    }

    fn rule(self, verbs: Vec<String>) -> PolicyRule {
        let one = |text: &str| vec![text.to_owned()];
        match self {
            Object::Url(url) => PolicyRule { verbs, non_resource_urls: one(url), ..PolicyRule::default() },
            Object::Resource { group, resource, name } => PolicyRule {
                verbs,
                api_groups: one(group),
                resources: one(resource),
                resource_names: name.map(one).unwrap_or_default(),
                ..PolicyRule::default()
            },
        }
    }
}

fn objects(rule: &PolicyRule) -> impl Iterator<Item = Object<'_>> {
    let names = || rule.resource_names.iter().map(|name| Some(name.as_str()));
    let resources = rule.api_groups.iter().flat_map(move |group| {
        rule.resources.iter().flat_map(move |resource| {
            let names = names().chain(rule.resource_names.is_empty().then_some(None));
            names.map(move |name| Object::Resource { group, resource, name })
        })
    });
    resources.chain(rule.non_resource_urls.iter().map(|url| Object::Url(url)))
}

/// The permissions in `wanted` that `held` lacks, as one rule for each resource or URL.
pub(super) fn missing(held: &[&PolicyRule], wanted: &[PolicyRule]) -> Result<Vec<PolicyRule>, TooComplex> {
    let size = |rule: &PolicyRule| {
        let PolicyRule { verbs, api_groups, resources, resource_names, non_resource_urls } = rule;
        verbs.len() + api_groups.len() + resources.len() + resource_names.len() + non_resource_urls.len()
    };
    let mut budget = COMPARISONS_MAX;
    let mut spend = |cost: usize| budget.checked_sub(cost + 1).map(|left| budget = left).ok_or(TooComplex);
    let held_size: usize = held.iter().map(|rule| size(rule)).sum();
    let mut missing: BTreeMap<Object<'_>, Vec<String>> = BTreeMap::new();
    let mut count = 0;
    'search: for rule in wanted {
        for object in objects(rule) {
            spend(held_size)?;
            let candidates: Vec<_> = held.iter().filter(|held| object.is_in(held)).collect();
            spend(rule.verbs.len() * candidates.iter().map(|held| held.verbs.len()).sum::<usize>())?;
            for verb in rule.verbs.iter().filter(|verb| !candidates.iter().any(|held| has(&held.verbs, verb))) {
                missing.entry(object).or_default().push(verb.clone());
                count += 1;
                if count == MISSING_MAX {
                    break 'search;
                }
            }
        }
    }
    Ok(missing.into_iter().map(|(object, verbs)| object.rule(verbs)).collect())
}

/// Rules as Kubernetes lists them in an error: one sorted line each, and one for each verb on a URL.
pub(super) fn describe(rules: &[PolicyRule]) -> String {
    let list = |title: &str, values: &[String]| {
        let values: Vec<String> = values.iter().map(|value| quote(value)).collect();
        (!values.is_empty()).then(|| format!("{title}:[{}]", values.join(" ")))
    };
    let line = |rule: &PolicyRule, verbs: &[String]| {
        let parts = [
            list("APIGroups", &rule.api_groups),
            list("Resources", &rule.resources),
            list("NonResourceURLs", &rule.non_resource_urls),
            list("ResourceNames", &rule.resource_names),
            list("Verbs", verbs),
        ];
        format!("{{{}}}", parts.into_iter().flatten().collect::<Vec<_>>().join(", "))
    };
    let mut lines: Vec<String> = Vec::new();
    for rule in rules {
        let per_line = if rule.non_resource_urls.is_empty() { usize::MAX } else { 1 };
        lines.extend(rule.verbs.chunks(per_line).map(|verbs| line(rule, verbs)));
    }
    lines.sort();
    lines.dedup();
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(verbs: &str, resources: &str, names: &str) -> PolicyRule {
        let list = |text: &str| text.split_whitespace().map(str::to_owned).collect();
        let api_groups = vec!["batch".to_owned()];
        PolicyRule {
            verbs: list(verbs),
            api_groups,
            resources: list(resources),
            resource_names: list(names),
            ..Default::default()
        }
    }

    #[test]
    fn each_combination_needs_one_held_rule() {
        let held = [rule("get", "jobs", ""), rule("list", "jobs", "a"), rule("*", "*/status", "")];
        let lacks = |wanted| describe(&missing(&held.each_ref(), &[wanted]).unwrap());
        assert_eq!(lacks(rule("get list", "jobs jobs/status", "a")), "");
        assert_eq!(
            lacks(rule("get list *", "jobs", "")),
            r#"{APIGroups:["batch"], Resources:["jobs"], Verbs:["list" "*"]}"#
        );
    }

    #[test]
    fn the_work_is_bounded() {
        let many = (0..3000).map(|number| format!("x{number} ")).collect::<String>();
        let huge = [rule(&many, &many, &many)];
        assert_eq!(missing(&[&rule("*", "*", "")], &huge), Err(TooComplex));
        assert_eq!(missing(&[], &huge).unwrap()[0].verbs.len(), MISSING_MAX);
    }
}
