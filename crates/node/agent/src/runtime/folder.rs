//! What lies in the folder of a container's start before it: all that the container is made from.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use nix::sys::resource::{Resource, getrlimit};
use nix::sys::stat::Mode;
use nix::unistd::{geteuid, mkfifo};
use serde_json::json;
use shim::output::LAST_WORDS;

use super::leftovers::{POSTSTOP, RUN};
use super::namespaces::{HOLDER, Joined};
use super::programs::Programs;
use super::settings::Settings;
use super::{bundle, cgroup, devices, own_files};
use crate::cdi;
use crate::launch::security::Security;
use crate::launch::sharing::Circle;
use crate::launch::{Access, Launch, Mount};
use crate::types::StartId;

/// The file with a sidecar's position among its Pod's containers. It orders a shutdown that has no Pod object at hand.
pub const SIDECAR: &str = "sidecar";

/// Writes what the container is made from: its files, and `config.json`, which names them. `edits` are those of its devices.
pub fn fill(
    dir: &Path,
    id: &StartId,
    mut launch: Launch,
    joined: &Joined,
    edits: &[cdi::Edits],
    programs: &Programs,
    settings: Settings,
) -> io::Result<()> {
    link_image(dir, &launch)?;
    // The root is thrown away at the end. Only what lies in a volume is worth a sync of the disk.
    let is_volatile = launch.mounts.iter().all(|volume| volume.access != Access::ReadWrite);
    let is_mounted = |target: &str| launch.mounts.iter().any(|mount| mount.target == target);
    // A volume that the Pod mounts there wins.
    let files: Vec<_> = launch.files.iter().filter(|(target, _)| !is_mounted(target)).collect();
    let files =
        files.into_iter().map(|(target, text)| own_files::write(dir, target, text)).collect::<io::Result<Vec<_>>>()?;
    launch.mounts.extend(files);
    if !launch.termination_message_path.is_empty() {
        let source = dir.join(LAST_WORDS);
        let mut file = File::create(&source)?;
        file.set_permissions(fs::Permissions::from_mode(0o666))?;
        io::Write::write_all(&mut file, &launch.termination_message)?;
        launch.mounts.push(Mount::read_write(source, &launch.termination_message_path));
    }
    for (name, wanted) in [("stdin", launch.stdin), ("size", launch.terminal)] {
        let path = dir.join(name);
        if wanted && !path.exists() {
            mkfifo(&path, Mode::S_IRUSR | Mode::S_IWUSR)?;
        }
    }
    if let Some(index) = launch.sidecar_index {
        fs::write(dir.join(SIDECAR), index.to_string())?;
    }
    let (_, open_files_max) = getrlimit(Resource::RLIMIT_NOFILE)?;
    let is_root = geteuid().is_root();
    if is_root && launch.security.privileged {
        launch.security.keep_to(&fs::read_to_string("/proc/self/status")?);
    }
    let machine = bundle::Machine {
        is_root,
        cgroup: cgroup::path(id),
        has_unified_cgroups: cgroup::is_unified(),
        limits_swap: launch.limits.memory_bytes.is_some() && cgroup::limits_swap(),
        open_files_max,
        settings,
        devices: if launch.security.privileged { devices::all() } else { Vec::new() },
    };
    let mut config = bundle::config(&launch, &machine, joined);
    if id.container == HOLDER {
        bundle::strip_for_pause(&mut config);
    }
    config["annotations"]["raftsman.io/volatile"] = is_volatile.to_string().into();
    if let Some(filter) = programs.filter(&for_seccomp(&launch))? {
        config["annotations"]["raftsman.io/filter"] = filter.into();
    }
    if launch.sharing.processes == Circle::Pod && joined.path("pid").is_none() {
        config["annotations"]["raftsman.io/init"] = "true".into();
    }
    if let Some(namespace) = joined.path("user") {
        config["annotations"]["raftsman.io/user-namespace"] = namespace.into();
    }
    if programs.enforcement.unfiltered.is_some() {
        config["annotations"][shim::spec::devices::UNFILTERED] = "true".into();
    }
    for edits in edits {
        let reduced = (launch.layers == [Path::new("/")]).then(|| cdi::for_host_root(edits));
        cdi::apply(&mut config, reduced.as_ref().unwrap_or(edits), programs.enforcement.is_rootless)?;
    }
    if config["hooks"]["poststop"].is_array() {
        File::create(dir.join(RUN).join(POSTSTOP))?;
    }
    // The host's root needs only a mount point, which is cheaper in memory. Hooks expect a path without a link.
    let is_in_memory = launch.layers == [Path::new("/")] && config["hooks"].is_null();
    config["root"]["path"] = json!(if is_in_memory { dir.join(RUN).join("root") } else { dir.join("root") });
    fs::write(dir.join(RUN).join("config.json"), config.to_string())
}

/// Keeps the image on the node for as long as the container runs.
fn link_image(dir: &Path, launch: &Launch) -> io::Result<()> {
    let Some(record) = &launch.image_record else { return Ok(()) };
    match fs::hard_link(record, dir.join("image")) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
            Err(io::Error::other(format!("cannot create a hard link to {}: {error}", record.display())))
        }
        _ => Ok(()),
    }
}

/// NCCL needs the NUMA memory policy calls, which the default seccomp profile ties to `SYS_NICE`. A container with devices gets
/// these calls, but not the capability.
fn for_seccomp(launch: &Launch) -> Security {
    let mut security = launch.security.clone();
    if !launch.limits.devices.is_empty() {
        security.capabilities.insert("SYS_NICE".to_owned());
    }
    security
}
