//! Ephemeral containers, which `kubectl debug` adds to a running Pod through the `ephemeralcontainers` subresource.

use proto::core_v1::{Container, EphemeralContainer, Pod, PodSpec};

use crate::field::{Error, Errors, Path, quote};
use crate::kind::Kind;
use crate::meta::{Object, same_content};
use crate::validate::pod_spec::pod_spec;

/// The container's name.
pub fn name(ephemeral: &EphemeralContainer) -> &str {
    ephemeral.ephemeral_container_common.as_ref().map_or("", |common| &common.name)
}

/// The Pod's ephemeral containers as plain containers, to which the same rules apply.
pub fn containers(spec: &PodSpec) -> impl Iterator<Item = Container> {
    spec.ephemeral_containers.iter().map(container)
}

/// An ephemeral container without its target.
pub fn container(ephemeral: &EphemeralContainer) -> Container {
    let common = ephemeral.ephemeral_container_common.clone().unwrap_or_default();
    Container {
        name: common.name,
        image: common.image,
        command: common.command,
        args: common.args,
        working_dir: common.working_dir,
        ports: common.ports,
        env_from: common.env_from,
        env: common.env,
        resources: common.resources,
        resize_policy: common.resize_policy,
        restart_policy: common.restart_policy,
        restart_policy_rules: common.restart_policy_rules,
        volume_mounts: common.volume_mounts,
        volume_devices: common.volume_devices,
        liveness_probe: common.liveness_probe.map(Box::new),
        readiness_probe: common.readiness_probe.map(Box::new),
        startup_probe: common.startup_probe.map(Box::new),
        lifecycle: common.lifecycle.map(Box::new),
        termination_message_path: common.termination_message_path,
        termination_message_policy: common.termination_message_policy,
        image_pull_policy: common.image_pull_policy,
        security_context: common.security_context.map(Box::new),
        stdin: common.stdin,
        stdin_once: common.stdin_once,
        tty: common.tty,
    }
}

/// Undoes everything in an update of the subresource except its change to `spec.ephemeralContainers`.
pub fn prepare_update(new: &mut Pod, old: &Pod) {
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
pub fn validate_update(new: &Pod, old: &Pod) -> Errors {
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
    let has_ended = pod.status.as_ref().is_some_and(|status| matches!(status.phase.as_str(), "Succeeded" | "Failed"));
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
        prepare_update(&mut new, &old);
        validate_update(&new, &old).into_iter().map(|error| error.field).collect()
    }

    #[test]
    fn only_the_list_changes() {
        let (old, mut new) = (pod(&json!([])), pod(&json!([{"name": "debug", "image": "b"}])));
        new.spec.as_mut().unwrap().host_pid = true;
        new.metadata.as_mut().unwrap().labels.insert("a".into(), "b".into());
        prepare_update(&mut new, &old);
        assert_eq!((new.meta().generation, new.meta().labels.len()), (2, 0));
        assert_eq!(new.spec, pod(&json!([{"name": "debug", "image": "b"}])).spec);
        let mut again = new.clone();
        prepare_update(&mut again, &new);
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
