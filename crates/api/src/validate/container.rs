//! Containers: names, images, ports, restarts.

use std::collections::BTreeSet;

use proto::core_v1::{Container, ContainerPort, PodSpec, ResourceRequirements};

use super::{complain, environment, health, one_of, resources, security, volume};
use crate::field::{Error, Errors, Path};
use crate::names;
use crate::resources::is_sidecar;

/// Rules for the exit codes of one container.
const RULES_MAX: usize = 20;
const EXIT_CODES_MAX: usize = 255;

/// A Pod's containers; `volumes` are the names of those that they may mount. Those of `initContainers` run to their end one
/// after the other, or stay as sidecars with restartPolicy Always.
pub(super) fn containers(spec: &PodSpec, volumes: &BTreeSet<&str>, at: &Path<'_>, errors: &mut Errors) {
    let mut seen = BTreeSet::new();
    let mut host_ports = BTreeSet::new();
    for (name, all) in [("containers", &spec.containers), ("initContainers", &spec.init_containers)] {
        let at = at.child(name);
        for (i, container) in all.iter().enumerate() {
            let at = at.index(i);
            one(container, volumes, &at, errors);
            environment::volumes_of_files(&container.env, &spec.volumes, &at.child("env"), errors);
            let may_have_health = name == "containers" || is_sidecar(container);
            let grace = spec.termination_grace_period_seconds.unwrap_or_default();
            health::container(container, may_have_health, grace, &at, errors);
            if !container.name.is_empty() && !seen.insert(&container.name) {
                errors.push(Error::duplicate(&at.child("name"), &container.name));
            }
            if name == "containers" {
                taken(&container.ports, &mut host_ports, spec.host_network, &at.child("ports"), errors);
            }
        }
    }
    ephemeral(spec, volumes, &at.child("ephemeralContainers"), errors);
}

fn ephemeral(spec: &PodSpec, volumes: &BTreeSet<&str>, at: &Path<'_>, errors: &mut Errors) {
    const NOT_ALLOWED: &str = "cannot be set for an Ephemeral Container";
    let is_regular = |name: &str| spec.containers.iter().chain(&spec.init_containers).any(|other| other.name == name);
    let all: Vec<Container> = crate::ephemeral_containers::containers(spec).collect();
    trimmed_images(&all, at, errors);
    let mut seen = BTreeSet::new();
    for (i, (container, ephemeral)) in all.iter().zip(&spec.ephemeral_containers).enumerate() {
        let at = at.index(i);
        one(container, volumes, &at, errors);
        environment::volumes_of_files(&container.env, &spec.volumes, &at.child("env"), errors);
        if is_regular(&container.name) || !seen.insert(&container.name) {
            errors.push(Error::duplicate(&at.child("name"), &container.name));
        }
        let target = &ephemeral.target_container_name;
        if !target.is_empty() && !is_regular(target) {
            errors.push(Error::not_found(&at.child("targetContainerName"), target));
        }
        let forbidden = [
            ("ports", !container.ports.is_empty()),
            ("resources", container.resources.as_ref().is_some_and(|asked| *asked != ResourceRequirements::default())),
            ("resizePolicy", !container.resize_policy.is_empty()),
            ("restartPolicy", container.restart_policy.is_some()),
            ("restartPolicyRules", !container.restart_policy_rules.is_empty()),
            ("livenessProbe", container.liveness_probe.is_some()),
            ("readinessProbe", container.readiness_probe.is_some()),
            ("startupProbe", container.startup_probe.is_some()),
            ("lifecycle", container.lifecycle.is_some()),
        ];
        for (field, _) in forbidden.iter().filter(|(_, is_set)| *is_set) {
            errors.push(Error::forbidden(&at.child(field), NOT_ALLOWED));
        }
        for (j, mount) in container.volume_mounts.iter().enumerate() {
            for (field, value) in [("subPath", &mount.sub_path), ("subPathExpr", &mount.sub_path_expr)] {
                if !value.is_empty() {
                    errors.push(Error::forbidden(&at.child("volumeMounts").index(j).child(field), NOT_ALLOWED));
                }
            }
        }
    }
}

/// The image of a Pod's container, where templates may hold anything.
pub(crate) fn trimmed_images(all: &[Container], at: &Path<'_>, errors: &mut Errors) {
    for (i, container) in all.iter().enumerate().filter(|(_, container)| container.image.trim() != container.image) {
        let detail = "must not have leading or trailing whitespace";
        errors.push(Error::invalid(&at.index(i).child("image"), &container.image, detail));
    }
}

fn one(container: &Container, volumes: &BTreeSet<&str>, at: &Path<'_>, errors: &mut Errors) {
    match container.name.as_str() {
        "" => errors.push(Error::required(&at.child("name"), "")),
        name => complain(names::dns_label(name), name, &at.child("name"), errors),
    }
    if container.image.is_empty() {
        errors.push(Error::required(&at.child("image"), ""));
    }
    let policies = ["File", "FallbackToLogsOnError"];
    one_of(&container.termination_message_policy, &policies, &at.child("terminationMessagePolicy"), errors);
    one_of(&container.image_pull_policy, &["Always", "IfNotPresent", "Never"], &at.child("imagePullPolicy"), errors);
    let restarts = ["Always", "Never", "OnFailure"];
    if let Some(policy) = container.restart_policy.as_ref().filter(|policy| !restarts.contains(&policy.as_str())) {
        errors.push(Error::not_supported(&at.child("restartPolicy"), policy, &restarts));
    }
    restart_rules(container, at, errors);
    ports(&container.ports, &at.child("ports"), errors);
    environment::variables(&container.env, &at.child("env"), errors);
    environment::sources(&container.env_from, &at.child("envFrom"), errors);
    volume::mounts(container, volumes, &at.child("volumeMounts"), errors);
    if let Some(asked) = &container.resources {
        resources::of_container(asked, &at.child("resources"), errors);
    }
    if let Some(context) = &container.security_context {
        security::of_container(context, &at.child("securityContext"), errors);
    }
}

/// Exit codes after which a container starts again, whatever its policy says.
fn restart_rules(container: &Container, at: &Path<'_>, errors: &mut Errors) {
    let (rules, list) = (&container.restart_policy_rules, at.child("restartPolicyRules"));
    if !rules.is_empty() && container.restart_policy.is_none() {
        let detail = "must specify restartPolicy when restart rules are used";
        errors.push(Error::required(&at.child("restartPolicy"), detail));
    }
    if rules.len() > RULES_MAX {
        errors.push(Error::too_many(&list, rules.len(), RULES_MAX));
    }
    for (i, rule) in rules.iter().enumerate() {
        let at = list.index(i);
        if rule.action != "Restart" {
            errors.push(Error::not_supported(&at.child("action"), &rule.action, &["Restart"]));
        }
        let at = at.child("exitCodes");
        let Some(codes) = &rule.exit_codes else {
            errors.push(Error::required(&at, "must be specified"));
            continue;
        };
        if !["In", "NotIn"].contains(&codes.operator.as_str()) {
            errors.push(Error::not_supported(&at.child("operator"), &codes.operator, &["In", "NotIn"]));
        }
        if codes.values.len() > EXIT_CODES_MAX {
            errors.push(Error::too_many(&at.child("values"), codes.values.len(), EXIT_CODES_MAX));
        }
    }
}

fn ports(ports: &[ContainerPort], at: &Path<'_>, errors: &mut Errors) {
    let mut seen = BTreeSet::new();
    for (i, port) in ports.iter().enumerate() {
        let at = at.index(i);
        if !port.name.is_empty() {
            complain(names::port_name(&port.name), &port.name, &at.child("name"), errors);
            if !seen.insert(port.name.as_str()) {
                errors.push(Error::duplicate(&at.child("name"), port.name.as_str()));
            }
        }
        if port.container_port == 0 {
            errors.push(Error::required(&at.child("containerPort"), ""));
        } else {
            port_number(port.container_port, &at.child("containerPort"), errors);
        }
        if port.host_port != 0 {
            port_number(port.host_port, &at.child("hostPort"), errors);
        }
        one_of(&port.protocol, &["SCTP", "TCP", "UDP"], &at.child("protocol"), errors);
    }
}

/// Two containers can't have one port of their host. On its network a container has the host's ports and no others.
fn taken<'a>(
    ports: &'a [ContainerPort],
    taken: &mut BTreeSet<(&'a str, &'a str, i32)>,
    host_network: bool,
    at: &Path<'_>,
    errors: &mut Errors,
) {
    for (i, port) in ports.iter().enumerate().filter(|(_, port)| port.host_port != 0) {
        if !taken.insert((&port.protocol, &port.host_ip, port.host_port)) {
            errors.push(Error::duplicate(&at.index(i).child("hostPort"), port.host_port));
        }
        if host_network && port.host_port != port.container_port {
            let detail = "must match `containerPort` when `hostNetwork` is true";
            errors.push(Error::invalid(&at.index(i).child("hostPort"), port.host_port, detail));
        }
    }
}

/// A port from 1 to 65535.
pub(crate) fn port_number(port: i32, at: &Path<'_>, errors: &mut Errors) {
    errors.extend(names::port_number(port).iter().map(|problem| Error::invalid(at, port, problem)));
}
