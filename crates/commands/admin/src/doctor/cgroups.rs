//! Whether the agent can put containers into cgroups with limits.

use std::fs::read_to_string;
use std::path::Path;

use nix::unistd::{AccessFlags, access};

use super::report::Check;

const NAME: &str = "cgroups";
const ROOT: &str = "/sys/fs/cgroup";
/// The controllers that the runtime uses.
const V1: &[&str] = &["cpu", "cpuacct", "devices", "memory", "pids"];
const V2: &[&str] = &["cpu", "memory", "pids"];

#[derive(Clone, Debug, Default)]
pub struct Facts {
    is_v2: bool,
    controllers: Vec<String>,
    /// Why a hierarchy cannot be written.
    unwritable: Option<String>,
    /// The visible root is a child cgroup with processes of its own, so it cannot pass controllers down.
    is_occupied: bool,
}

pub fn gather() -> Facts {
    let root = Path::new(ROOT);
    let read = |path: &Path| read_to_string(path).ok();
    let unified = read(&root.join("cgroup.controllers"));
    let (controllers, hierarchies): (Vec<String>, Vec<_>) = match &unified {
        Some(listed) => (listed.split_whitespace().map(str::to_owned).collect(), vec![root.to_owned()]),
        None => {
            let hierarchies = V1.iter().map(|name| ((*name).to_owned(), root.join(name)));
            hierarchies.filter(|(_, path)| path.join("tasks").exists()).unzip()
        }
    };
    let unwritable = hierarchies.iter().find_map(|path| {
        let error = access(path, AccessFlags::W_OK).err()?;
        Some(format!("{} is not writable: {}", path.display(), error.desc()))
    });
    // The machine's real root has no `cgroup.type`.
    let is_occupied =
        root.join("cgroup.type").exists() && read(&root.join("cgroup.procs")).is_some_and(|pids| !pids.is_empty());
    Facts { is_v2: unified.is_some(), controllers, unwritable, is_occupied }
}

pub fn judge(are_used: bool, facts: &Facts) -> Check {
    let (version, needed) = if facts.is_v2 { ("v2", V2) } else { ("v1", V1) };
    if !are_used {
        let message = format!(
            "cgroup {version}, unused when rootless: CPU and memory limits are not enforced, nor is the PID limit"
        );
        return Check::warning(NAME, message, "run as root on the host if Pods need limits");
    }
    if !facts.is_v2 && facts.controllers.is_empty() {
        let fix = format!("run `mount -t cgroup2 none {ROOT}`; in a container, add `-v {ROOT}:{ROOT}`");
        return Check::failure(NAME, format!("no cgroup hierarchy is mounted at {ROOT}"), fix);
    }
    let missing: Vec<&str> =
        needed.iter().copied().filter(|name| !facts.controllers.iter().any(|has| has == name)).collect();
    if !missing.is_empty() {
        let fix = "enable them in the kernel: remove cgroup_disable= from its command line, or on a Raspberry Pi add \
                   cgroup_enable=memory; then reboot";
        let mount = format!("run `mount -t cgroup -o NAME cgroup {ROOT}/NAME` for each; if that fails, ");
        let fix = if facts.is_v2 { fix.to_owned() } else { mount + fix };
        return Check::failure(NAME, format!("cgroup {version} lacks controllers: {}", missing.join(", ")), fix);
    }
    let in_container = format!("start the container with `--cgroupns=host -v {ROOT}:{ROOT}`");
    if let Some(problem) = &facts.unwritable {
        return Check::failure(NAME, problem, format!("remount it read-write, or {in_container}"));
    }
    if facts.is_occupied {
        let message = format!("{ROOT} is a container's own cgroup, which cannot delegate controllers to Pods");
        return Check::failure(NAME, message, in_container);
    }
    Check::ok(NAME, format!("cgroup {version} is writable and has {}", needed.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::super::report::Status;
    use super::*;

    fn with(is_v2: bool, controllers: &[&str]) -> Facts {
        Facts { is_v2, controllers: controllers.iter().map(ToString::to_string).collect(), ..Facts::default() }
    }

    #[test]
    fn root_needs_writable_controllers() {
        judge(true, &with(true, V2)).assert(Status::Ok, &["v2"]);
        judge(true, &with(false, V1)).assert(Status::Ok, &["v1"]);
        judge(true, &with(false, &[])).assert(Status::Failure, &["mount -t cgroup2"]);
        judge(true, &with(true, &["cpu", "cpuset", "pids"])).assert(Status::Failure, &["controllers: memory "]);
        judge(true, &with(false, V2)).assert(Status::Failure, &["controllers: cpuacct, devices "]);
        let read_only = Facts { unwritable: Some("read-only".into()), ..with(true, V2) };
        judge(true, &read_only).assert(Status::Failure, &["read-only", "remount"]);
        judge(true, &Facts { is_occupied: true, ..with(true, V2) }).assert(Status::Failure, &["--cgroupns=host"]);
    }

    #[test]
    fn rootless_needs_none_and_enforces_no_limits() {
        judge(false, &Facts::default()).assert(Status::Warning, &["not enforced"]);
    }
}
