//! The control group that holds a container to its limits.
//!
//! Newer machines have one tree of groups for all resources. There libcgroups does the work, except for the device filter.
//! Older ones have a tree for each resource.
//! libcgroups knows them, too. But it reads the list of mounts once for each tree, and makes groups in trees that limit nothing: a tenth of a
//! container's start. So these few files we write ourselves.

use std::error::Error;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use libcgroups::common::{CgroupConfig, CgroupManager, ControllerOpt, create_cgroup_manager};
use libcontainer::container::Container;
use libcontainer::oci_spec::runtime::{LinuxDeviceCgroup, LinuxDeviceType, LinuxResources, Spec};

use crate::bpf::devices;
use crate::create::{STATE, annotation, whole};
use crate::user;

const TREES: &str = "/sys/fs/cgroup";
/// Those of the older trees that have limits, or tell what a container uses.
const OLD: [&str; 5] = ["cpu", "cpuacct", "devices", "memory", "pids"];
/// The cgroup v1 hierarchy with which the shim freezes the container.
const FREEZER: &str = "freezer";
/// The controllers of cgroup v2 that have limits.
const UNIFIED: [&str; 3] = ["cpu", "memory", "pids"];

/// Puts this process into the container's group, and with it all that it makes.
pub fn join(spec: &Spec) -> Result<(), String> {
    // A normal user may make no groups, and asks for none.
    let resources = spec.linux().as_ref().and_then(|linux| linux.resources().as_ref());
    let Some(resources) = resources else { return Ok(()) };
    let joined = match (Path::new(TREES).join("cgroup.controllers").exists(), user::is_in_user_namespace()) {
        (true, in_user_namespace) => join_unified(spec, resources, in_user_namespace),
        // Only the node's own root may make groups in the older trees.
        (false, true) => Ok(()),
        (false, false) => join_old(&config(spec).cgroup_path, resources).map_err(Into::into),
    };
    joined.map_err(|error| {
        let mut message = format!("cannot set up the container's cgroup: {}", whole(&*error));
        let missing = missing_controllers().join(", ");
        if !missing.is_empty() {
            message += &format!(". The node lacks these cgroup controllers: {missing}; run `raftsman doctor` there");
        }
        message
    })
}

fn missing_controllers() -> Vec<&'static str> {
    match fs::read_to_string(Path::new(TREES).join("cgroup.controllers")) {
        Ok(listed) => UNIFIED.into_iter().filter(|name| !listed.split_whitespace().any(|it| it == *name)).collect(),
        Err(_) => OLD.into_iter().filter(|tree| !Path::new(TREES).join(tree).join("tasks").exists()).collect(),
    }
}

fn join_unified(spec: &Spec, resources: &LinuxResources, in_user_namespace: bool) -> Result<(), Box<dyn Error>> {
    let config = config(spec);
    let group = Path::new(TREES).join(config.cgroup_path.strip_prefix("/").unwrap_or(&config.cgroup_path));
    // An earlier attempt may have left the group, with a filter for other devices. If it stays, both filters apply.
    let _ = fs::remove_dir(&group);
    let manager = create_cgroup_manager(config)?.with_rootless(in_user_namespace);
    // This process, in the type that libcgroups takes.
    let this = Container::default().set_pid(std::process::id().cast_signed()).pid();
    this.map_or(Ok(()), |this| manager.add_task(this))?;
    if annotation(spec, shim::spec::devices::UNFILTERED).is_none() {
        filter_devices(&group, resources).map_err(|error| format!("cannot attach the device filter: {error}"))?;
    }
    let mut resources = resources.clone();
    let files = resources.unified_mut().take().unwrap_or_default();
    let limits =
        ControllerOpt { resources: &resources, disable_oom_killer: false, oom_score_adj: None, freezer_state: None };
    manager.apply(&limits)?;
    // A kernel without swap or without the memory controller lacks some of these files. libcgroups would fail on them.
    for (file, value) in files.iter().map(|(name, value)| (group.join(name), value)).filter(|(file, _)| file.exists()) {
        fs::write(&file, value).map_err(|error| format!("{}: {error}", file.display()))?;
    }
    Ok(())
}

fn filter_devices(group: &Path, resources: &LinuxResources) -> io::Result<()> {
    let program = devices::compile(&device_rules(resources)).map_err(io::Error::other)?;
    program.map_or(Ok(()), |program| devices::attach(&program, group))
}

/// Fails if the kernel refuses a device filter for a temporary, empty group on cgroup v2.
pub fn check_device_filter() -> io::Result<()> {
    // Agents in containers share the hierarchy, and may have the same PID.
    let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos();
    let group = Path::new(TREES).join(format!("raftsman-check-{now}"));
    // Then no container starts either. That is no reason to run them unfiltered once it has been fixed.
    let Ok(()) = fs::create_dir(&group) else { return Ok(()) };
    let deny_all = LinuxDeviceCgroup::default();
    let attached = filter_devices(&group, LinuxResources::default().set_devices(Some(vec![deny_all])));
    let _ = fs::remove_dir(&group);
    // A passing error, such as a lack of memory, must not turn the filter off until the agent restarts.
    let refusals = [io::ErrorKind::PermissionDenied, io::ErrorKind::Unsupported, io::ErrorKind::InvalidInput];
    attached.or_else(|error| if refusals.contains(&error.kind()) { Err(error) } else { Ok(()) })
}

/// The container's own rules, then those of every container. `mknod` is left to the capability, which the runtime itself needs.
pub fn device_rules(resources: &LinuxResources) -> Vec<LinuxDeviceCgroup> {
    let allow = |kind, major: Option<u32>, minor: Option<u32>, access: &str| {
        let mut rule = LinuxDeviceCgroup::default();
        rule.set_allow(true).set_typ(Some(kind)).set_access(Some(access.to_owned()));
        rule.set_major(major.map(i64::from)).set_minor(minor.map(i64::from));
        rule
    };
    let mknod = [LinuxDeviceType::C, LinuxDeviceType::B].map(|kind| allow(kind, None, None, "m"));
    let usable =
        shim::spec::devices::DEFAULT.map(|(major, minor)| allow(LinuxDeviceType::C, Some(major), minor, "rwm"));
    resources.devices().iter().flatten().cloned().chain(mknod).chain(usable).collect()
}

/// Puts this process into the group that [`join`] has created.
pub fn enter(spec: &Spec) -> io::Result<()> {
    let group = config(spec).cgroup_path;
    let group = group.strip_prefix("/").unwrap_or(&group);
    let entered = if Path::new(TREES).join("cgroup.controllers").exists() {
        fs::write(Path::new(TREES).join(group).join("cgroup.procs"), "0")
    } else {
        let enter = |tree: &str| fs::write(Path::new(TREES).join(tree).join(group).join("tasks"), "0");
        // The node may have no freezer.
        let _ = enter(FREEZER);
        OLD.into_iter().try_for_each(enter)
    };
    entered.or_else(|error| if user::is_in_user_namespace() { Ok(()) } else { Err(error) })
}

/// The cgroup v1 directories in which the container in `group` finds its limits, each with its name in `/sys/fs/cgroup`.
pub fn visible(group: &Path) -> Vec<(&'static str, PathBuf)> {
    let directory =
        |tree: &str, group: &Path| Path::new(TREES).join(tree).join(group.strip_prefix("/").unwrap_or(group));
    let own = ["cpu", "cpuacct", "cpu,cpuacct", "memory", "pids"].map(|tree| (tree, directory(tree, group)));
    // The container stays in the agent's cpuset. The JVM ignores all limits unless that controller is mounted too.
    let inherited = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let inherited = inherited.lines().find_map(|line| line.split_once(":cpuset:")).map_or("/", |(_, group)| group);
    let cpuset =
        [inherited, "/"].map(|group| directory("cpuset", Path::new(group))).into_iter().find(|path| path.is_dir());
    own.into_iter().filter(|(_, path)| path.is_dir()).chain(cpuset.map(|path| ("cpuset", path))).collect()
}

/// As libcgroups names it.
pub fn config(spec: &Spec) -> CgroupConfig {
    let path = spec.linux().as_ref().and_then(|linux| linux.cgroups_path().clone());
    CgroupConfig { cgroup_path: path.unwrap_or_default(), systemd_cgroup: false, container_name: STATE.to_owned() }
}

fn join_old(group: &Path, resources: &LinuxResources) -> io::Result<()> {
    let group = group.strip_prefix("/").unwrap_or(group);
    let folder = |tree: &str| Path::new(TREES).join(tree).join(group);
    // The file must be there: without the tree, a new one would limit nothing. The kernel takes one value per write.
    let write = |path: PathBuf, values: &[&str]| {
        let failed = |what: String, error| io::Error::other(format!("cannot {what} {}: {error}", path.display()));
        let mut file = File::options().write(true).open(&path).map_err(|error| failed("open".to_owned(), error))?;
        values.iter().try_for_each(|text| {
            file.write_all(text.as_bytes()).map_err(|error| failed(format!("write {text:?} to"), error))
        })
    };
    OLD.iter().try_for_each(|tree| fs::create_dir_all(folder(tree)))?;
    for same_file in limits(resources).chunk_by(|one, next| (one.0, one.1) == (next.0, next.1)) {
        let (tree, file, _) = same_file[0];
        let values: Vec<&str> = same_file.iter().map(|(_, _, value)| value.as_str()).collect();
        write(folder(tree).join(format!("{tree}.{file}")), &values)?;
    }
    // A container that is not in it is stopped with signals instead.
    if Path::new(TREES).join(FREEZER).join("tasks").exists() {
        let _ = fs::create_dir_all(folder(FREEZER)).and_then(|()| write(folder(FREEZER).join("tasks"), &["0"]));
    }
    // Writing 0 to `tasks` moves this thread, our only one. `cgroup.procs` would block every fork on the node meanwhile.
    OLD.iter().try_for_each(|tree| write(folder(tree).join("tasks"), &["0"]))
}

/// The tree, the file in it, and what is written there.
fn limits(resources: &LinuxResources) -> Vec<(&'static str, &'static str, String)> {
    let mut limits = Vec::new();
    let mut limit = |tree, file, value: Option<String>| limits.extend(value.map(|value| (tree, file, value)));
    if let Some(memory) = resources.memory() {
        limit("memory", "limit_in_bytes", memory.limit().map(|bytes| bytes.to_string()));
        limit("memory", "memsw.limit_in_bytes", memory.swap().map(|bytes| bytes.to_string()));
    }
    if let Some(cpu) = resources.cpu() {
        limit("cpu", "shares", cpu.shares().map(|shares| shares.to_string()));
        limit("cpu", "cfs_period_us", cpu.period().map(|period| period.to_string()));
        limit("cpu", "cfs_quota_us", cpu.quota().map(|quota| quota.to_string()));
    }
    limit("pids", "max", resources.pids().map(|pids| pids.limit().to_string()));
    for rule in device_rules(resources) {
        limit("devices", if rule.allow() { "allow" } else { "deny" }, Some(rule.to_string()));
    }
    limits
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_stand_where_an_old_kernel_reads_them() {
        let resources = serde_json::json!({
            "devices": [{ "allow": false, "access": "rwm" }, { "allow": true, "type": "c", "major": 4, "access": "r" }],
            "memory": { "limit": 1 << 20, "swap": 2 << 20 },
            "cpu": { "shares": 2, "quota": 5000, "period": 100_000 },
            "pids": { "limit": 10 },
        });
        let limits = limits(&serde_json::from_value(resources).unwrap());
        let written: Vec<String> = limits.iter().map(|(tree, file, value)| format!("{tree}.{file} {value}")).collect();
        let expected = [
            "memory.limit_in_bytes 1048576",
            "memory.memsw.limit_in_bytes 2097152",
            "cpu.shares 2",
            "cpu.cfs_period_us 100000",
            "cpu.cfs_quota_us 5000",
            "pids.max 10",
            "devices.deny a *:* rwm",
            "devices.allow c 4:* r",
            "devices.allow c *:* m",
        ];
        assert_eq!(written[..expected.len()], expected);
    }
}
