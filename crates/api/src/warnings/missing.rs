//! Warnings for the objects and Service names that a Pod spec needs and the cluster does not have.
//!
//! They are not errors, because a manifest may create its objects in any order.

use std::collections::{BTreeMap, BTreeSet};

use proto::core_v1::{PodSpec, Service};

use super::hosts::{Host, hosts};
use super::references::references;
use crate::advice::Command;
use crate::field::{Path, quote};
use crate::kind::{Kind, KindInfo};

/// Distinct Service names of one spec that are looked up.
const HOSTS_MAX: usize = 32;
/// More warnings would crowd out those of other checks.
const WARNINGS_MAX: usize = 10;

/// What the caller may know about an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Found {
    Absent,
    /// It exists, or the caller may not know.
    Unremarkable,
    /// A ConfigMap or Secret. Only the text values of a ConfigMap are filled in.
    Data(BTreeMap<String, String>),
}

/// Finds an object by its kind, namespace and name.
pub type Lookup<'a> = &'a dyn Fn(&'static KindInfo, &str, &str) -> Found;

/// `at` is the spec of a Pod in `namespace`.
pub fn missing(spec: &PodSpec, at: &Path<'_>, namespace: &str, lookup: Lookup<'_>) -> Vec<String> {
    let mut check = Check { spec, namespace, lookup, services: BTreeSet::new(), warnings: Vec::new() };
    for reference in references(spec, at) {
        let (field, kind) = (&reference.field, reference.info.kind);
        match lookup(reference.info, namespace, reference.name) {
            Found::Unremarkable => {}
            Found::Absent => {
                let absence = absence(kind, namespace, reference.name);
                check.warnings.push(format!("{field}: {absence}; {}", reference.consequence));
            }
            Found::Data(data) => {
                if let Some(key) = reference.keys.iter().find(|key| !data.contains_key(**key)) {
                    let (name, key) = (quote(reference.name), quote(key));
                    check
                        .warnings
                        .push(format!("{field}: {kind} {name} has no key {key}; Pods wait until it is added"));
                }
                let is_used = |key: &str| reference.is_environment || reference.keys.contains(key);
                for (key, value) in data.iter().filter(|(key, _)| is_used(key)) {
                    check.text(&format_args!("{field} ({key} of {kind} {})", reference.name), key, value);
                }
            }
        }
    }
    check.containers(at);
    let mut warnings = check.warnings;
    if warnings.len() > WARNINGS_MAX {
        let omitted = warnings.split_off(WARNINGS_MAX).len();
        warnings.push(format!("{at}: {omitted} more warnings about missing objects were omitted"));
    }
    warnings
}

struct Check<'a> {
    spec: &'a PodSpec,
    namespace: &'a str,
    lookup: Lookup<'a>,
    /// The namespaces and names that were looked up.
    services: BTreeSet<(String, String)>,
    warnings: Vec<String>,
}

impl Check<'_> {
    fn containers(&mut self, at: &Path<'_>) {
        let spec = self.spec;
        for (name, containers) in [("initContainers", &spec.init_containers), ("containers", &spec.containers)] {
            let list = at.child(name);
            for (i, container) in containers.iter().enumerate() {
                let at = list.index(i);
                for (j, variable) in container.env.iter().enumerate() {
                    self.text(&at.child("env").index(j), &variable.name, &variable.value);
                }
                for (name, words) in [("command", &container.command), ("args", &container.args)] {
                    for (j, word) in words.iter().enumerate() {
                        self.text(&at.child(name).index(j), "", word);
                    }
                }
            }
        }
    }

    fn text(&mut self, field: &dyn std::fmt::Display, variable: &str, text: &str) {
        for host in hosts(variable, text) {
            if self.services.len() == HOSTS_MAX {
                return;
            }
            if let Some(problem) = self.host(host) {
                self.warnings.push(format!("{field}: {problem}"));
            }
        }
    }

    fn host(&mut self, host: Host<'_>) -> Option<String> {
        let (spec, name, namespace) = (self.spec, host.service, host.namespace.unwrap_or(self.namespace));
        let uses_node_resolver =
            spec.dns_policy == "Default" || (spec.host_network && spec.dns_policy == "ClusterFirst");
        // The Pod's author has arranged how names resolve.
        let is_custom = spec.dns_policy == "None" || !spec.host_aliases.is_empty();
        let is_local = host.namespace.is_none() && (uses_node_resolver || name == spec.hostname);
        if is_custom || is_local || !self.services.insert((namespace.to_owned(), name.to_owned())) {
            return None;
        }
        if uses_node_resolver {
            let policy = if spec.host_network { "ClusterFirstWithHostNet" } else { "ClusterFirst" };
            return Some(format!(
                "{name}.{namespace}.svc does not resolve with the node's resolver; set `dnsPolicy: {policy}`"
            ));
        }
        let is_reported = name == spec.subdomain && namespace == self.namespace;
        (!is_reported && (self.lookup)(Service::INFO, namespace, name) == Found::Absent).then(|| {
            let create =
                Command::on("kubectl create service externalname", name, namespace).words("--external-name HOST");
            format!("{}; for a server outside the cluster, run {create}", absence(Service::INFO.kind, namespace, name))
        })
    }
}

fn absence(kind: &str, namespace: &str, name: &str) -> String {
    format!("{kind} {} does not exist in namespace {}", quote(name), quote(namespace))
}

/// The objects of one manifest. A warning that one of them does not exist is only an effect of their order, or of a dry run.
#[derive(Debug, Default)]
pub struct Defined(BTreeSet<String>);

impl Defined {
    pub fn insert(&mut self, kind: &str, namespace: &str, name: &str) {
        self.0.insert(absence(kind, namespace, name));
    }

    /// Removes the warnings about the absence of these objects.
    pub fn filter(&self, warnings: &mut Vec<String>) {
        warnings.retain(|warning| {
            let problem = warning.split_once(": ").and_then(|(_, rest)| rest.split_once("; "));
            !problem.is_some_and(|(problem, _)| self.0.contains(problem))
        });
    }
}

#[cfg(test)]
mod tests {
    use proto::core_v1::Pod;
    use serde_json::{Value, json};

    use super::*;

    /// Only the ConfigMap `settings` exists.
    fn warnings(spec: Value) -> Vec<String> {
        let pod = proto::json::decode::<Pod>(json!({"spec": spec}).to_string().as_bytes()).expect("a Pod").value;
        let lookup = |_: &'static KindInfo, _: &str, name: &str| match name {
            "settings" => Found::Data([("DB_HOST".to_owned(), "db".to_owned())].into()),
            _ => Found::Absent,
        };
        missing(&pod.spec.expect("a spec"), &Path::new("spec"), "team", &lookup)
    }

    #[test]
    fn each_object_is_reported_once_unless_it_is_optional_or_in_the_manifest() {
        let key = |name: &str| json!({"name": "V", "valueFrom": {"secretKeyRef": {"name": name, "key": "k"}}});
        let mut found = warnings(json!({
            "volumes": [{"name": "a", "persistentVolumeClaim": {"claimName": "data"}}],
            "containers": [{"env": [key("s"), key("s")], "envFrom": [{"configMapRef": {"name": "o", "optional": true}}]}],
        }));
        let secret = r#"spec.containers[0].env[0]: Secret "s" does not exist in namespace "team"; Pods wait until it is created"#;
        assert_eq!((found.len(), found[1].as_str()), (2, secret));
        let mut defined = Defined::default();
        defined.insert("PersistentVolumeClaim", "team", "data");
        defined.insert("Secret", "other", "s");
        defined.filter(&mut found);
        assert_eq!(found, [secret]);
    }

    #[test]
    fn the_keys_and_values_of_a_config_map_are_checked() {
        let variable = json!({"name": "V", "valueFrom": {"configMapKeyRef": {"name": "settings", "key": "PORT"}}});
        let found = warnings(json!({"containers": [{"env": [variable]}]}));
        assert!(found.len() == 1 && found[0].contains("has no key \"PORT\""), "{found:?}");
        let found = warnings(json!({"containers": [{"envFrom": [{"configMapRef": {"name": "settings"}}]}]}));
        assert!(found.len() == 1 && found[0].contains("externalname db -n team"), "{found:?}");
    }

    #[test]
    fn the_dns_policy_decides_which_names_are_services() {
        let containers = json!([{"args": ["http://short", "db.data.svc"]}]);
        let found = warnings(json!({"containers": containers, "hostNetwork": true, "dnsPolicy": "ClusterFirst"}));
        assert!(found.len() == 1 && found[0].contains("ClusterFirstWithHostNet"), "{found:?}");
        assert_eq!(warnings(json!({"containers": containers, "dnsPolicy": "None"})).len(), 0);
        assert_eq!(warnings(json!({"containers": containers, "dnsPolicy": "ClusterFirst"})).len(), 2);
    }

    #[test]
    fn a_huge_spec_causes_a_bounded_number_of_lookups_and_warnings() {
        let secrets: Vec<Value> = (0..1000).map(|i| json!({"secretRef": {"name": format!("s{i}")}})).collect();
        let args: Vec<String> = (0..1000).map(|i| format!("h{i}.team.svc")).collect();
        let found = warnings(json!({"containers": [{"envFrom": secrets, "args": args}]}));
        assert_eq!(found[WARNINGS_MAX..], ["spec: 86 more warnings about missing objects were omitted"]);
    }
}
