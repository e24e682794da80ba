//! The checks of the level `baseline`, which prevents known ways out of a container.

use std::collections::BTreeSet;

use proto::core_v1::{
    AppArmorProfile, Container, SeLinuxOptions, SeccompProfile, SecurityContext, WindowsSecurityContextOptions,
};

use super::Violation;
use super::subject::{Offenders, Subject, containers, named, non_empty, plural, quoted, users, violation};
use crate::field::quote;

const CAPABILITIES: [&str; 13] = [
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "MKNOD",
    "NET_BIND_SERVICE",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];

/// Each with the minor version since which it is allowed.
const SYSCTLS: [(&str, u64); 12] = [
    ("kernel.shm_rmid_forced", 0),
    ("net.ipv4.ip_local_port_range", 0),
    ("net.ipv4.ip_unprivileged_port_start", 0),
    ("net.ipv4.ping_group_range", 0),
    ("net.ipv4.tcp_syncookies", 0),
    ("net.ipv4.ip_local_reserved_ports", 27),
    ("net.ipv4.tcp_fin_timeout", 29),
    ("net.ipv4.tcp_keepalive_intvl", 29),
    ("net.ipv4.tcp_keepalive_probes", 29),
    ("net.ipv4.tcp_keepalive_time", 29),
    ("net.ipv4.tcp_rmem", 32),
    ("net.ipv4.tcp_wmem", 32),
];
const SE_LINUX_TYPES: [(&str, u64); 5] =
    [("", 0), ("container_t", 0), ("container_init_t", 0), ("container_kvm_t", 0), ("container_engine_t", 31)];

/// The types of AppArmor and seccomp profiles that confine a container.
const CONFINED: [&str; 2] = ["RuntimeDefault", "Localhost"];
const APP_ARMOR_ANNOTATION: &str = "container.apparmor.security.beta.kubernetes.io/";
const POD_SECCOMP_ANNOTATION: &str = "seccomp.security.alpha.kubernetes.io/pod";
const CONTAINER_SECCOMP_ANNOTATION: &str = "container.seccomp.security.alpha.kubernetes.io/";

fn is_listed(list: &[(&str, u64)], name: &str, minor: u64) -> bool {
    list.iter().any(|(allowed, since)| *allowed == name && *since <= minor)
}

fn unconfined(profile_type: &str) -> Option<String> {
    (!CONFINED.contains(&profile_type)).then(|| profile_type.to_owned())
}

fn annotation((key, value): (&String, &String)) -> String {
    format!("{key}={}", quote(value))
}

pub(super) fn app_armor(pod: &Subject<'_>) -> Option<Violation> {
    let forbidden = |profile: &Option<AppArmorProfile>| unconfined(&profile.as_ref()?.r#type);
    let fields = pod.setters(|pod| forbidden(&pod.app_armor_profile), |own| forbidden(&own.app_armor_profile));
    let is_allowed = |value: &str| matches!(value, "" | "runtime/default") || value.starts_with("localhost/");
    let annotations =
        pod.annotations().filter(|(key, value)| key.starts_with(APP_ARMOR_ANNOTATION) && !is_allowed(value));
    let annotations: BTreeSet<String> = annotations.map(annotation).collect();
    let mut places = fields.places();
    if !annotations.is_empty() {
        places.push(plural("annotation", annotations.len()));
    }
    let values = non_empty(fields.values.iter().chain(&annotations).collect())?;
    let reason = if values.len() == 1 { "forbidden AppArmor profile" } else { "forbidden AppArmor profiles" };
    violation(reason, format!("{} must not set AppArmor profile type to {}", places.join(" and "), quoted(values)))
}

/// The message for capabilities that are added although they are not `allowed`.
pub(super) fn added_capabilities(pod: &Subject<'_>, allowed: &[&str]) -> Option<String> {
    let found = pod.offenders(|container| {
        let capabilities = container.security_context.iter().flat_map(|own| &own.capabilities);
        capabilities.flat_map(|capabilities| &capabilities.add).filter(|name| !allowed.contains(&name.as_str()))
    });
    let found = found.any()?;
    Some(format!("{} must not include {} in securityContext.capabilities.add", found.who(), quoted(&found.values)))
}

pub(super) fn capabilities(pod: &Subject<'_>) -> Option<Violation> {
    violation("non-default capabilities", added_capabilities(pod, &CAPABILITIES)?)
}

pub(super) fn host_namespaces(pod: &Subject<'_>) -> Option<Violation> {
    let spec = pod.spec;
    let fields =
        [(spec.host_network, "hostNetwork=true"), (spec.host_pid, "hostPID=true"), (spec.host_ipc, "hostIPC=true")];
    let shared = non_empty(fields.into_iter().filter_map(|(is_set, text)| is_set.then_some(text)).collect())?;
    violation("host namespaces", shared.join(", "))
}

pub(super) fn host_paths(pod: &Subject<'_>) -> Option<Violation> {
    let volumes = pod.spec.volumes.iter();
    let volumes = volumes.filter(|volume| volume.volume_source.as_ref().is_some_and(|it| it.host_path.is_some()));
    violation("hostPath volumes", named("volume", &non_empty(volumes.map(|volume| &volume.name).collect())?))
}

pub(super) fn host_ports(pod: &Subject<'_>) -> Option<Violation> {
    let found = pod.offenders(|container| container.ports.iter().map(|port| port.host_port).filter(|port| *port != 0));
    let Offenders { containers, values, .. } = found.any()?;
    let noun = plural("hostPort", values.len());
    violation("hostPort", format!("{} {noun} {}", users("container", &containers), Vec::from_iter(values).join(", ")))
}

/// The hosts that a container's probes and lifecycle hooks name.
fn hosts(container: &Container) -> impl Iterator<Item = &String> {
    let probes = [&container.liveness_probe, &container.readiness_probe, &container.startup_probe];
    let probes = probes.into_iter().flatten().flat_map(|probe| &probe.handler);
    let hooks = container.lifecycle.iter().flat_map(|hooks| hooks.post_start.iter().chain(&hooks.pre_stop));
    let actions = probes.map(|it| (&it.http_get, &it.tcp_socket)).chain(hooks.map(|it| (&it.http_get, &it.tcp_socket)));
    let hosts = actions.flat_map(|(http, tcp)| http.iter().map(|it| &it.host).chain(tcp.iter().map(|it| &it.host)));
    hosts.filter(|host| !host.is_empty())
}

pub(super) fn probe_hosts(pod: &Subject<'_>) -> Option<Violation> {
    const REASON: &str = "probe or lifecycle host";
    let Offenders { mut containers, values, .. } = pod.offenders(hosts).any()?;
    containers.sort_unstable();
    violation(
        REASON,
        format!("{} {} {}", users("container", &containers), plural(REASON, values.len()), quoted(values)),
    )
}

pub(super) fn privileged(pod: &Subject<'_>) -> Option<Violation> {
    let names = non_empty(pod.containers_where(|own| own.is_some_and(|own| own.privileged == Some(true))))?;
    violation("privileged", format!("{} must not set securityContext.privileged=true", named("container", &names)))
}

/// Agents always mask `/proc`, so the exemption of Pods that ask for a user namespace is harmless.
pub(super) fn proc_mount(pod: &Subject<'_>) -> Option<Violation> {
    if pod.minor >= 35 && pod.spec.host_users == Some(false) { None } else { unmasked_proc(pod) }
}

pub(super) fn unmasked_proc(pod: &Subject<'_>) -> Option<Violation> {
    let found = pod.setters(|_| None, |own| own.proc_mount.as_ref().filter(|mount| *mount != "Default")).any()?;
    violation(
        "procMount",
        format!("{} must not set securityContext.procMount to {}", found.who(), quoted(&found.values)),
    )
}

pub(super) fn se_linux(pod: &Subject<'_>) -> Option<Violation> {
    let has_bad_type = |options: &SeLinuxOptions| !is_listed(&SE_LINUX_TYPES, &options.r#type, pod.minor);
    let forbidden = |options: &Option<SeLinuxOptions>| {
        options.as_ref().filter(|it| has_bad_type(it) || !it.user.is_empty() || !it.role.is_empty()).map(|_| "")
    };
    let found = pod.setters(|pod| forbidden(&pod.se_linux_options), |own| forbidden(&own.se_linux_options)).any()?;
    let of_containers = containers(pod.spec).flat_map(|it| &it.security_context).flat_map(|own| &own.se_linux_options);
    let all: Vec<&SeLinuxOptions> =
        of_containers.chain(pod.context().and_then(|it| it.se_linux_options.as_ref())).collect();
    let types: BTreeSet<&String> = all.iter().filter(|it| has_bad_type(it)).map(|it| &it.r#type).collect();
    let problems = [
        non_empty(Vec::from_iter(types)).map(|types| named("type", &types)),
        all.iter().any(|it| !it.user.is_empty()).then(|| "user may not be set".to_owned()),
        all.iter().any(|it| !it.role.is_empty()).then(|| "role may not be set".to_owned()),
    ];
    let problems = problems.into_iter().flatten().collect::<Vec<_>>().join("; ");
    violation("seLinuxOptions", format!("{} set forbidden securityContext.seLinuxOptions: {problems}", found.who()))
}

pub(super) fn seccomp(pod: &Subject<'_>) -> Option<Violation> {
    if pod.minor < 19 {
        return seccomp_annotations(pod);
    }
    let forbidden = |profile: &Option<SeccompProfile>| unconfined(&profile.as_ref()?.r#type);
    let found = pod.setters(|pod| forbidden(&pod.seccomp_profile), |own| forbidden(&own.seccomp_profile)).any()?;
    let types = quoted(&found.values);
    violation("seccompProfile", format!("{} must not set securityContext.seccompProfile.type to {types}", found.who()))
}

/// Before 1.19, annotations selected the profile.
fn seccomp_annotations(pod: &Subject<'_>) -> Option<Violation> {
    let selects = |key: &str| match key.strip_prefix(CONTAINER_SECCOMP_ANNOTATION) {
        Some(name) => containers(pod.spec).any(|container| container.name == name),
        None => key == POD_SECCOMP_ANNOTATION,
    };
    let is_allowed =
        |value: &str| matches!(value, "runtime/default" | "docker/default") || value.starts_with("localhost/");
    let found = pod.annotations().filter(|(key, value)| !is_allowed(value) && selects(key));
    let mut found = non_empty(found.map(annotation).collect())?;
    found.sort();
    violation("seccompProfile", format!("forbidden {} {}", plural("annotation", found.len()), found.join(", ")))
}

pub(super) fn sysctls(pod: &Subject<'_>) -> Option<Violation> {
    let names = pod.context()?.sysctls.iter().map(|sysctl| sysctl.name.as_str());
    let names = non_empty(names.filter(|name| !is_listed(&SYSCTLS, name, pod.minor)).collect())?;
    violation("forbidden sysctls", names.join(", "))
}

pub(super) fn host_process(pod: &Subject<'_>) -> Option<Violation> {
    let is_set = |options: &Option<WindowsSecurityContextOptions>| options.as_ref()?.host_process.filter(|it| *it);
    let found = pod.setters(|pod| is_set(&pod.windows_options), |own: &SecurityContext| is_set(&own.windows_options));
    let who = found.any()?.who();
    violation("hostProcess", format!("{who} must not set securityContext.windowsOptions.hostProcess=true"))
}
