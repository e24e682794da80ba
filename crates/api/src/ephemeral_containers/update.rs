//! The rules of the `ephemeralcontainers` subresource.

use proto::core_v1::Pod;

use super::name;
use crate::field::{Error, Errors, Path, quote};
use crate::kind::Kind;
use crate::meta::{Object, same_content};
use crate::validate::pod_spec::pod_spec;

/// Undoes everything in an update of the subresource except its change to `spec.ephemeralContainers`.
pub fn prepare(new: &mut Pod, old: &Pod) {
    new.set_defaults();
    let sent = std::mem::replace(new, old.clone());
    let (meta, sent_meta) = (new.metadata.get_or_insert_default(), sent.metadata.unwrap_or_default());
    (meta.resource_version, meta.managed_fields) = (sent_meta.resource_version, sent_meta.managed_fields);
    let (spec, wanted) = (new.spec.get_or_insert_default(), sent.spec.unwrap_or_default().ephemeral_containers);
    let stored = &spec.ephemeral_containers;
    if wanted.len() != stored.len() || !wanted.iter().zip(stored).all(|(a, b)| same_content(Some(a), Some(b))) {
        spec.ephemeral_containers = wanted;
        meta.generation += 1;
    }
}

/// Validates an update of the subresource: containers may only be added.
pub fn validate(new: &Pod, old: &Pod) -> Errors {
    let (Some(spec), Some(before)) = (&new.spec, &old.spec) else { return Errors::new() };
    let (at, mut errors) = (Path::new("spec"), Errors::new());
    pod_spec(spec, &at, false, &mut errors);
    // The rest of the spec is unchanged, and may have been stored under more lenient rules.
    errors.retain(|error| error.field.starts_with("spec.ephemeralContainers"));
    for stored in &before.ephemeral_containers {
        let fate = match spec.ephemeral_containers.iter().find(|sent| name(sent) == name(stored)) {
            None => "removed",
            Some(sent) if !same_content(Some(sent), Some(stored)) => "changed",
            Some(_) => continue,
        };
        let detail = format!("existing ephemeral containers {} may not be {fate}\n", quote(name(stored)));
        errors.push(Error::forbidden(&at.child("ephemeralContainers"), &detail));
    }
    errors
}

/// The warning for a container that is added too late to run.
pub fn warning(pod: &Pod) -> Option<String> {
    let has_ended = crate::pod_phase::has_ended(pod);
    (has_ended || pod.is_deleting()).then(|| {
        format!(
            "pod {} has ended or is being deleted, so the ephemeral container will not start; use kubectl debug --copy-to",
            pod.name()
        )
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn pod(ephemeral: &Value) -> Pod {
        let pod = json!({"metadata": {"name": "p", "generation": 1}, "spec": {
            "containers": [{"name": "main", "image": "a"}], "volumes": [{"name": "v"}], "ephemeralContainers": ephemeral,
        }});
        let mut pod: Pod = proto::json::decode(pod.to_string().as_bytes()).unwrap().value;
        pod.set_defaults();
        pod
    }

    fn rejected(new: &Value) -> Vec<String> {
        let (old, mut new) = (pod(&json!([{"name": "first", "image": "a"}])), pod(new));
        prepare(&mut new, &old);
        validate(&new, &old).into_iter().map(|error| error.field).collect()
    }

    #[test]
    fn only_the_list_changes() {
        let (old, mut new) = (pod(&json!([])), pod(&json!([{"name": "debug", "image": "b"}])));
        new.spec.as_mut().unwrap().host_pid = true;
        new.metadata.as_mut().unwrap().labels.insert("a".into(), "b".into());
        prepare(&mut new, &old);
        assert_eq!((new.meta().generation, new.meta().labels.len()), (2, 0));
        assert_eq!(new.spec, pod(&json!([{"name": "debug", "image": "b"}])).spec);
        let mut again = new.clone();
        prepare(&mut again, &new);
        assert_eq!(again, new);
    }

    #[test]
    fn containers_may_only_be_added() {
        let first = json!({"name": "first", "image": "a"});
        assert!(rejected(&json!([{"name": "second", "image": "b", "targetContainerName": "main"}, first])).is_empty());
        assert_eq!(rejected(&json!([])), ["spec.ephemeralContainers"]);
        assert_eq!(rejected(&json!([{"name": "first", "image": "b"}])), ["spec.ephemeralContainers"]);
        for (field, value, path) in [
            ("name", json!("main"), "name"),
            ("name", json!("first"), "name"),
            ("image", json!(" b"), "image"),
            ("targetContainerName", json!("first"), "targetContainerName"),
            ("ports", json!([{"containerPort": 80, "protocol": "TCP"}]), "ports"),
            ("resources", json!({"limits": {"cpu": "1"}}), "resources"),
            ("restartPolicy", json!("Always"), "restartPolicy"),
            ("lifecycle", json!({}), "lifecycle"),
            ("volumeMounts", json!([{"name": "v", "mountPath": "/v", "subPath": "x"}]), "volumeMounts[0].subPath"),
            ("volumeMounts", json!([{"name": "none", "mountPath": "/v"}]), "volumeMounts[0].name"),
        ] {
            let mut second = json!({"name": "second", "image": "b"});
            second[field] = value;
            assert_eq!(rejected(&json!([first, second])), [format!("spec.ephemeralContainers[1].{path}")]);
        }
    }
}
