//! Whether a rule allows a request. Rules only add permissions, so the first match decides.

use proto::rbac_v1::PolicyRule;

use crate::auth::{Attributes, Deed};

pub(super) const ALL: &str = "*";

pub(super) fn allows(rule: &PolicyRule, asked: &Attributes<'_>) -> bool {
    match asked {
        Attributes::Path { verb, path } => has(&rule.verbs, verb) && has_url(&rule.non_resource_urls, path),
        Attributes::Resource(Deed { verb, group, resource, subresource, name, .. }) => {
            has(&rule.verbs, verb)
                && has(&rule.api_groups, group)
                && has_resource(&rule.resources, resource, subresource)
                && name.is_none_or(|name| has_name(&rule.resource_names, name))
        }
    }
}

/// For verbs and API groups.
pub(super) fn has(listed: &[String], wanted: &str) -> bool {
    listed.iter().any(|entry| entry == ALL || entry == wanted)
}

/// `pods` does not include `pods/log`. `*/status` is that subresource of everything, but `pods/*` is not a wildcard.
pub(super) fn has_resource(listed: &[String], resource: &str, subresource: &str) -> bool {
    listed.iter().any(|entry| {
        if entry == ALL {
            return true;
        }
        if subresource.is_empty() {
            return entry == resource;
        }
        let parent = entry.strip_suffix(subresource).and_then(|rest| rest.strip_suffix('/'));
        parent.is_some_and(|parent| parent == resource || parent == ALL)
    })
}

/// Names have no wildcard; an empty list allows any.
pub(super) fn has_name(listed: &[String], name: &str) -> bool {
    listed.is_empty() || listed.iter().any(|entry| entry == name)
}

pub(super) fn has_url(listed: &[String], path: &str) -> bool {
    listed.iter().any(|entry| entry == path || entry.ends_with('*') && path.starts_with(entry.trim_end_matches('*')))
}

/// The rules that together allow everything.
pub fn full_authority() -> Vec<PolicyRule> {
    let all = || vec![ALL.to_owned()];
    vec![
        PolicyRule { verbs: all(), api_groups: all(), resources: all(), ..PolicyRule::default() },
        PolicyRule { verbs: all(), non_resource_urls: all(), ..PolicyRule::default() },
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcards_match_as_in_kubernetes() {
        for (entry, resource, subresource, expected) in [
            ("*", "pods", "log", true),
            ("pods", "pods", "log", false),
            ("pods/log", "pods", "", false),
            ("pods/log", "pods", "log", true),
            ("*/status", "jobs", "status", true),
            ("*/status", "jobs", "", false),
            ("pods/*", "pods", "log", false),
        ] {
            assert_eq!(has_resource(&[entry.into()], resource, subresource), expected, "{entry}");
        }
        let url = |entry: &str, path| has_url(&[entry.into()], path);
        assert!(url("*", "/a") && url("/a/*", "/a/b/c") && url("/a*", "/ab"));
        assert!(!url("/a/*", "/a") && !url("/a", "/a/") && !url("/*/b", "/a/b"));
        assert!(has_name(&[], "a") && !has_name(&[ALL.into()], "a") && !has_name(&["a".into()], ""));
    }
}
