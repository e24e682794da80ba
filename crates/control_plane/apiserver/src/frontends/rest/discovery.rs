//! Discovery: which kinds are served, in the old form (one list per group version)
//! and the aggregated one (everything in two answers). Both are mandatory: kubectl
//! uses the old one for `auth can-i` and `drain` even where the other works.

use axum::response::Response;
use serde_json::{Value, json};

use super::review::Review;
use super::{answer, usage, visibility, workloads};
use api::kind::{Kind, KindInfo};
use api::unsupported_kinds;
use proto::kueue_v1beta2::{ClusterQueue, LocalQueue};

/// Verbs of every kind's collection and objects.
const VERBS: &[&str] = &["create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"];
/// Verbs of a kind that has no objects.
const READ_VERBS: &[&str] = &["get", "list", "watch"];

/// What is served under one name: `jobs`, or a subresource of them, `jobs/status`.
#[derive(Default)]
struct Entry {
    name: String,
    singular: String,
    namespaced: bool,
    /// Group and version of `kind`, where they are not those of the list.
    group_version: Option<(&'static str, &'static str)>,
    kind: &'static str,
    verbs: Vec<&'static str>,
    short_names: &'static [&'static str],
    categories: &'static [&'static str],
}

impl Entry {
    /// What can only be read, and is stored nowhere.
    fn measured(kind: &'static str, of: &str, namespaced: bool) -> Entry {
        Entry { name: of.to_string(), namespaced, kind, verbs: vec!["get", "list"], ..Entry::default() }
    }

    /// What can only be created, and is stored nowhere.
    fn question(kind: &'static str, namespaced: bool) -> Entry {
        let singular = kind.to_lowercase();
        Entry { name: format!("{singular}s"), singular, namespaced, kind, verbs: vec!["create"], ..Entry::default() }
    }
}

/// All entries of a group, by name.
fn entries(kinds: &[&'static KindInfo], group: &str, version: &str) -> Vec<Entry> {
    let mut entries = match group {
        "" => vec![Entry::question("Binding", true)],
        usage::GROUP => {
            vec![Entry::measured("NodeMetrics", "nodes", false), Entry::measured("PodMetrics", "pods", true)]
        }
        visibility::GROUP => visibility_entries(),
        _ => Review::of_group(group).map(|review| Entry::question(review.kind(), review.is_namespaced())).collect(),
    };
    for info in kinds.iter().filter(|info| info.group == group && info.version == version) {
        let is_unsupported = unsupported_kinds::find(group, version, info.resource).is_some();
        let verbs = if workloads::is_served(group, info.resource) { workloads::VERBS } else { VERBS };
        entries.push(Entry {
            name: info.resource.to_string(),
            singular: info.singular(),
            namespaced: info.namespaced,
            kind: info.kind,
            verbs: if is_unsupported { READ_VERBS } else { verbs }.to_vec(),
            short_names: info.short_names,
            categories: info.categories,
            ..Entry::default()
        });
        let of_kind = |name: &str, kind: &'static str, verbs: &[&'static str]| Entry {
            name: format!("{}/{name}", info.resource),
            namespaced: info.namespaced,
            kind,
            verbs: verbs.to_vec(),
            ..Entry::default()
        };
        if info.status {
            entries.push(of_kind("status", info.kind, &["get", "patch", "update"]));
        }
        entries.extend(info.subresources.iter().map(|subresource| Entry {
            group_version: subresource.group_version,
            ..of_kind(subresource.name, subresource.kind, subresource.verbs)
        }));
    }
    entries.sort_by(|a, b| a.name.cmp(&b.name));
    entries
}

/// The queues have no verbs here, only a subresource.
fn visibility_entries() -> Vec<Entry> {
    let of = |info: &KindInfo| {
        let entry = |name, kind, verbs| Entry { name, kind, verbs, namespaced: info.namespaced, ..Entry::default() };
        [
            Entry { singular: info.singular(), ..entry(info.resource.to_owned(), info.kind, Vec::new()) },
            entry(format!("{}/{}", info.resource, visibility::SUBRESOURCE), visibility::KIND, vec!["get"]),
        ]
    };
    [ClusterQueue::INFO, LocalQueue::INFO].into_iter().flat_map(of).collect()
}

/// Every group version: the core group first, then those that only have reviews. A group's first version is the preferred one.
pub fn groups(kinds: &[&'static KindInfo]) -> Vec<(String, String)> {
    let mut groups: Vec<(String, String)> = Vec::new();
    let served = kinds.iter().map(|info| (info.group, info.version));
    let others = [("authentication.k8s.io", "v1"), ("authorization.k8s.io", "v1"), (usage::GROUP, usage::VERSION)];
    for (group, version) in served.chain(others).chain(visibility::VERSIONS.map(|it| (visibility::GROUP, it))) {
        if !groups.iter().any(|known| (known.0.as_str(), known.1.as_str()) == (group, version)) {
            groups.push((group.to_string(), version.to_string()));
        }
    }
    groups
}

/// Each group once, with its versions.
fn versions_by_group(kinds: &[&'static KindInfo]) -> Vec<(String, Vec<String>)> {
    let mut all: Vec<(String, Vec<String>)> = Vec::new();
    for (group, version) in groups(kinds) {
        match all.iter_mut().find(|(known, _)| *known == group) {
            Some((_, versions)) => versions.push(version),
            None => all.push((group, vec![version])),
        }
    }
    all
}

pub fn known(kinds: &[&'static KindInfo], group: &str, version: &str) -> bool {
    groups(kinds).iter().any(|(g, v)| g == group && v == version)
}

/// `/api` in the old form.
pub fn core_versions() -> Response {
    answer::json(200, &json!({"kind": "APIVersions", "versions": ["v1"], "serverAddressByClientCIDRs": []}))
}

fn group_value(group: &str, versions: &[String]) -> Value {
    let value = |version: &String| json!({"groupVersion": format!("{group}/{version}"), "version": version});
    let versions: Vec<Value> = versions.iter().map(value).collect();
    json!({"name": group, "versions": versions, "preferredVersion": versions.first()})
}

/// `/apis` in the old form.
pub fn group_list(kinds: &[&'static KindInfo]) -> Response {
    let groups = versions_by_group(kinds);
    let named = groups.iter().filter(|(group, _)| !group.is_empty());
    let values: Vec<Value> = named.map(|(group, versions)| group_value(group, versions)).collect();
    answer::json(200, &json!({"kind": "APIGroupList", "apiVersion": "v1", "groups": values}))
}

/// `/apis/G`; `None` for a group that is not served.
pub fn group(kinds: &[&'static KindInfo], name: &str) -> Option<Response> {
    let (group, versions) = versions_by_group(kinds).into_iter().find(|(group, _)| group == name)?;
    let mut value = group_value(&group, &versions);
    value["kind"] = json!("APIGroup");
    value["apiVersion"] = json!("v1");
    Some(answer::json(200, &value))
}

/// Adds the names that people may type instead.
fn with_names(mut value: Value, entry: &Entry) -> Value {
    for (name, list) in [("shortNames", entry.short_names), ("categories", entry.categories)] {
        if !list.is_empty() {
            value[name] = json!(list);
        }
    }
    value
}

/// `/api/v1`, `/apis/G/V`.
pub fn resource_list(kinds: &[&'static KindInfo], group: &str, version: &str) -> Option<Response> {
    if !known(kinds, group, version) {
        return None;
    }
    let resource = |entry: &Entry| {
        let value = json!({
            "name": entry.name,
            "singularName": entry.singular,
            "namespaced": entry.namespaced,
            "kind": entry.kind,
            "verbs": entry.verbs,
        });
        let mut value = with_names(value, entry);
        if let Some((group, version)) = entry.group_version {
            value["group"] = json!(group);
            value["version"] = json!(version);
        }
        value
    };
    let resources: Vec<Value> = entries(kinds, group, version).iter().map(resource).collect();
    let group_version = match group {
        "" => version.to_string(),
        _ => format!("{group}/{version}"),
    };
    let list = json!({
        "kind": "APIResourceList",
        "apiVersion": "v1",
        "groupVersion": group_version,
        "resources": resources,
    });
    Some(answer::json(200, &list))
}

/// `/api` (`core`) or `/apis` in the aggregated form; `version` is that of apidiscovery.k8s.io.
pub fn aggregated(kinds: &[&'static KindInfo], core: bool, version: &'static str) -> Response {
    let groups = versions_by_group(kinds);
    let shown = groups.iter().filter(|(group, _)| group.is_empty() == core);
    let items: Vec<Value> = shown.map(|(group, of)| aggregated_group(kinds, group, of)).collect();
    let list = json!({
        "kind": "APIGroupDiscoveryList",
        "apiVersion": format!("apidiscovery.k8s.io/{version}"),
        "metadata": {},
        "items": items,
    });
    let content_type = match version {
        "v2" => "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList",
        _ => "application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList",
    };
    answer::bytes(200, content_type, list.to_string())
}

fn aggregated_group(kinds: &[&'static KindInfo], group: &str, versions: &[String]) -> Value {
    let versions: Vec<Value> = versions.iter().map(|version| aggregated_version(kinds, group, version)).collect();
    json!({"metadata": {"name": group, "creationTimestamp": null}, "versions": versions})
}

fn aggregated_version(kinds: &[&'static KindInfo], group: &str, version: &str) -> Value {
    let mut resources: Vec<Value> = Vec::new();
    // A resource comes before its subresources.
    for entry in entries(kinds, group, version) {
        let (of_group, of_version) = entry.group_version.unwrap_or((group, version));
        let response = json!({"group": of_group, "version": of_version, "kind": entry.kind});
        if let Some((_, name)) = entry.name.split_once('/') {
            let subresource = json!({"subresource": name, "responseKind": response, "verbs": entry.verbs});
            let of = resources.last_mut().and_then(|resource| resource.as_object_mut());
            let all = of.map(|resource| resource.entry("subresources").or_insert_with(|| json!([])));
            all.and_then(Value::as_array_mut).into_iter().for_each(|all| all.push(subresource.clone()));
            continue;
        }
        let value = json!({
            "resource": entry.name,
            "responseKind": response,
            "scope": if entry.namespaced { "Namespaced" } else { "Cluster" },
            "singularResource": entry.singular,
            "verbs": entry.verbs,
        });
        resources.push(with_names(value, &entry));
    }
    json!({"version": version, "resources": resources, "freshness": "Current"})
}
