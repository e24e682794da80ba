//! `config.json`: a container as an OCI runtime reads it, from what the agent has worked out.

use std::path::Path;

use serde_json::{Value, json};

use super::namespaces::Joined;
use super::settings::Settings;
use crate::launch::security::Filter;
use crate::launch::sharing::Circle;
use crate::launch::{Access, Launch, Mount};

/// What the machine adds.
pub struct Machine {
    /// Whether the agent is root. Containers of a normal user have no control groups.
    pub is_root: bool,
    /// The container's control group.
    pub cgroup: String,
    pub has_unified_cgroups: bool,
    /// There is swap, and cgroup v1 can limit it.
    pub limits_swap: bool,
    /// The most files that a process may open here, however much it asks for.
    pub open_files_max: u64,
    pub settings: Settings,
    /// The node's devices, as an OCI runtime reads them; only a privileged container gets them.
    pub devices: Vec<Value>,
}

/// Paths of the kernel that tell too much of the node, and such that change it.
const MASKED: [&str; 12] = [
    "/proc/acpi",
    "/proc/asound",
    "/proc/interrupts",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/proc/timer_list",
    "/proc/timer_stats",
    "/sys/devices/virtual/powercap",
    "/sys/firmware",
];
const READ_ONLY: [&str; 5] = ["/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"];

/// `joined` are the namespaces that the container shares with its Pod.
pub fn config(launch: &Launch, machine: &Machine, joined: &Joined) -> Value {
    let security = &launch.security;
    let layers: Vec<String> = launch.layers.iter().map(|layer| layer.display().to_string()).collect();
    let capabilities: Vec<String> = security.capabilities.iter().map(|name| format!("CAP_{name}")).collect();
    let mut held = capabilities.clone();
    if !security.no_new_privileges && security.filter != Filter::None {
        // The kernel lets a process load a filter only if it has this right, or can never gain any. The program loses it when it begins,
        // because it is not in the bounding set.
        held.push("CAP_SYS_ADMIN".to_owned());
    }
    let env: Vec<String> = launch.env.iter().map(|(name, value)| format!("{name}={value}")).collect();
    let process = json!({
        "args": launch.args,
        "env": env,
        "cwd": launch.cwd,
        "user": { "uid": launch.user.uid, "gid": launch.user.gid, "additionalGids": launch.user.groups },
        "capabilities": { "bounding": capabilities, "effective": held, "permitted": held },
        "rlimits": [{
            "type": "RLIMIT_NOFILE",
            "soft": machine.settings.open_files.min(machine.open_files_max),
            "hard": machine.open_files_max,
        }],
        "oomScoreAdj": launch.limits.oom_score,
        "terminal": launch.terminal,
        "noNewPrivileges": security.no_new_privileges,
    });
    let mut linux = json!({ "namespaces": namespaces(launch, machine, joined), "cgroupsPath": machine.cgroup });
    if machine.is_root {
        linux["resources"] = resources(launch, machine);
    }
    if !security.privileged {
        linux["maskedPaths"] = json!(MASKED);
        linux["readonlyPaths"] = json!(READ_ONLY);
    } else {
        linux["devices"] = json!(machine.devices);
    }
    let follows_node = launch.layers == [Path::new("/")] || launch.mounts.iter().any(|mount| mount.follows_node);
    if !follows_node {
        // Otherwise each volume shows what the node mounts below it later. libcontainer knows this for all mounts together only.
        linux["rootfsPropagation"] = json!("private");
    }
    if !launch.sysctls.is_empty() {
        linux["sysctl"] = json!(launch.sysctls);
    }
    json!({
        "ociVersion": "1.0.2",
        "process": process,
        "root": { "readonly": security.read_only_root },
        "hostname": launch.hostname,
        "mounts": mounts(launch, machine),
        "linux": linux,
        "annotations": {
            "raftsman.io/layers": layers.join("\n"),
            "raftsman.io/image-volumes": json!(image_volumes(launch)).to_string(),
        },
    })
}

/// Reduces the configuration to that of a pause container, which runs no program and so needs no file systems. Only libcontainer
/// wants a `/dev`. Without `/proc` and `/sys`, there is nothing to mask.
pub fn strip_for_pause(config: &mut Value) {
    if let Some(mounts) = config["mounts"].as_array_mut() {
        mounts.retain(|mount| mount["destination"] == "/dev");
    }
    config["linux"]["maskedPaths"] = Value::Null;
    config["linux"]["readonlyPaths"] = Value::Null;
}

/// Those that the Pod does not mount something at, which may be a file.
fn image_volumes(launch: &Launch) -> Vec<&String> {
    let is_mounted =
        |path: &str| launch.mounts.iter().any(|mount| Path::new(&mount.target) == Path::new("/").join(path));
    launch.image_volumes.iter().filter(|path| !is_mounted(path)).collect()
}

/// Those that the container has for itself, or joins. What is missing here it shares with the node.
fn namespaces(launch: &Launch, machine: &Machine, joined: &Joined) -> Vec<Value> {
    // The runtime has made the mount namespace already, and mounted the root in it.
    let mut namespaces = vec![json!({ "type": "mount", "path": "/proc/self/ns/mnt" }), json!({ "type": "uts" })];
    let pinned_ipc = launch.namespaces.ipc.as_ref().map(|path| path.display().to_string());
    for (kind, circle, pinned) in [("pid", launch.sharing.processes, None), ("ipc", launch.sharing.ipc, pinned_ipc)] {
        // A running container comes first: an older agent may have started it outside the pinned namespace.
        match joined.path(kind).or(pinned) {
            _ if circle == Circle::Node => {}
            Some(path) => namespaces.push(json!({ "type": kind, "path": path })),
            None => namespaces.push(json!({ "type": kind })),
        }
    }
    if let Some(path) = &launch.namespaces.network {
        namespaces.push(json!({ "type": "network", "path": path }));
    }
    if machine.has_unified_cgroups && machine.is_root && !launch.security.privileged {
        // So programs find their own limits where they look for them.
        namespaces.push(json!({ "type": "cgroup" }));
    }
    namespaces
}

fn resources(launch: &Launch, machine: &Machine) -> Value {
    let limits = &launch.limits;
    let mut resources = json!({
        "devices": [{ "allow": launch.security.privileged, "access": "rwm" }],
        "pids": { "limit": limits.pids },
        "cpu": { "shares": limits.cpu_shares },
    });
    if let Some(quota) = limits.cpu_quota_us {
        resources["cpu"]["period"] = json!(crate::launch::limits::CPU_PERIOD_US);
        resources["cpu"]["quota"] = json!(quota);
    }
    if let Some(bytes) = limits.memory_bytes {
        resources["memory"] = json!({ "limit": bytes });
        if machine.limits_swap {
            // Of both together: a container does not go on in swap.
            resources["memory"]["swap"] = json!(bytes);
        }
    }
    if machine.has_unified_cgroups {
        // As under a kubelet, no container swaps, with or without a memory limit.
        let oom_group = if machine.settings.single_process_oom_kill { "0" } else { "1" };
        resources["unified"] = json!({ "memory.swap.max": "0", "memory.oom.group": oom_group });
    }
    resources
}

fn mounts(launch: &Launch, machine: &Machine) -> Vec<Value> {
    let privileged = launch.security.privileged;
    let system = |kind: &str, target: &str, options: &[&str]| json!({ "type": kind, "source": kind, "destination": target, "options": options });
    let changes = if privileged { "rw" } else { "ro" };
    let mut mounts = vec![system("proc", "/proc", &["nosuid", "noexec", "nodev"])];
    // What shows the node's network belongs to root alone, so a normal user gets the node's own view of it.
    mounts.push(match machine.is_root {
        true => system("sysfs", "/sys", &["nosuid", "noexec", "nodev", changes]),
        false => json!({ "type": "bind", "source": "/sys", "destination": "/sys", "options": ["rbind", "rro"] }),
    });
    if machine.has_unified_cgroups && machine.is_root {
        mounts.push(match privileged {
            // It sees the node's groups, and a new mount of those would change the options of the node's own.
            true => json!({ "type": "bind", "source": "/sys/fs/cgroup", "destination": "/sys/fs/cgroup", "options": ["rbind"] }),
            false => system("cgroup2", "/sys/fs/cgroup", &["nosuid", "noexec", "nodev", "ro"]),
        });
    } else if machine.is_root {
        mounts.push(system("cgroup", "/sys/fs/cgroup", &["nosuid", "noexec", "nodev", changes]));
    }
    let mut terminals = vec!["nosuid", "noexec", "newinstance", "ptmxmode=0666", "mode=0620"];
    if machine.is_root {
        // The group `tty`, which a normal user can't give anything to.
        terminals.push("gid=5");
    }
    mounts.extend([
        system("tmpfs", "/dev", &["nosuid", "strictatime", "mode=755", "size=65536k"]),
        system("devpts", "/dev/pts", &terminals),
        system("tmpfs", "/dev/shm", &["nosuid", "noexec", "nodev", "mode=1777", &shm_size(launch)]),
    ]);
    if machine.is_root || launch.sharing.ipc != Circle::Node {
        // A normal user can't mount the node's own.
        mounts.push(system("mqueue", "/dev/mqueue", &["nosuid", "noexec", "nodev"]));
    }
    mounts.extend(launch.mounts.iter().map(bind));
    mounts
}

fn shm_size(launch: &Launch) -> String {
    match launch.limits.memory_bytes {
        Some(bytes) if launch.has_large_shm && bytes > 64 << 20 => format!("size={bytes}"),
        None if launch.has_large_shm => "size=50%".to_owned(),
        _ => "size=65536k".to_owned(),
    }
}

fn bind(mount: &Mount) -> Value {
    let access = match mount.access {
        Access::ReadWrite => "rw",
        Access::ReadOnly => "ro",
        Access::ReadOnlyThroughout => "rro",
    };
    // With `x-pod`, `raftsman-runtime` does not blame the node for a target that the image rules out.
    let mut options = vec!["rbind".to_owned(), access.to_owned(), "x-pod".to_owned()];
    options.extend_from_slice(&mount.options);
    if !mount.inside.is_empty() {
        // `raftsman-runtime` looks for it, and the kernel keeps the way within the volume.
        options.push(format!("inside={}", mount.inside));
    }
    json!({ "type": "bind", "source": mount.source, "destination": mount.target, "options": options })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::launch::security::Security;

    fn config_of(security: Security) -> Value {
        config_with(Launch { security, ..Launch::default() })
    }

    fn config_with(launch: Launch) -> Value {
        let machine = Machine {
            is_root: true,
            cgroup: "/raftsman/x".into(),
            has_unified_cgroups: false,
            limits_swap: false,
            open_files_max: 512,
            settings: Settings::DEFAULT,
            devices: Vec::new(),
        };
        config(&Launch { layers: vec!["/a".into(), "/b".into()], ..launch }, &machine, &Joined::default())
    }

    #[test]
    fn a_volume_shows_later_mounts_of_the_node_only_where_that_is_asked_for() {
        for (follows_node, propagation) in [(false, json!("private")), (true, Value::Null)] {
            let mount = Mount {
                source: "/mnt".into(),
                inside: String::new(),
                target: "/mnt".to_owned(),
                access: Access::ReadWrite,
                follows_node,
                options: Vec::new(),
            };
            let config = config_with(Launch { mounts: vec![mount], ..Launch::default() });
            assert_eq!(config["linux"]["rootfsPropagation"], propagation);
        }
    }

    #[test]
    fn a_container_is_closed_unless_it_is_privileged() {
        let closed = config_of(Security::default());
        assert_eq!(closed["annotations"]["raftsman.io/layers"], "/a\n/b");
        assert_eq!(closed["process"]["noNewPrivileges"], true);
        assert_eq!(closed["process"]["rlimits"][0]["soft"], 512);
        assert!(closed["linux"]["maskedPaths"].is_array());
        let open = config_of(Security { privileged: true, filter: Filter::None, ..Security::default() });
        assert!(open["linux"]["maskedPaths"].is_null());
        assert_eq!(open["linux"]["resources"]["devices"][0]["allow"], true);
    }
}
