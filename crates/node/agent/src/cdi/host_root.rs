//! NVIDIA's edits for a container whose root is the host's own (`--image-root '*=/'`).
//!
//! NVIDIA's specs install the driver into the container's root. The host already has it, and these changes would affect the host:
//!
//! | Edit | Writes |
//! |---|---|
//! | `update-ldcache`, `enable-cuda-compat` | `/etc/ld.so.cache`, and new files in `/etc/ld.so.conf.d` |
//! | `update-application-profile` | A profile in `/etc/nvidia` that hides the other GPUs from EGL |
//! | `disable-device-node-modification` | A new directory in `/run/nvidia-ctk-hook` |
//! | `create-symlinks` | Links beside the libraries |
//! | A mount at a path that the host lacks | An empty file there, such as a Vulkan driver manifest in `/etc/vulkan` |
//!
//! Only `/dev` is the container's own. What other vendors' hooks do is unknown, so their edits stay as they are.

use std::path::Path;

use super::spec::{Edits, Hook};

/// Toolkits before `nvidia-cdi-hook` call `nvidia-ctk hook`.
const NVIDIA_PROGRAMS: [&str; 2] = ["nvidia-cdi-hook", "nvidia-ctk"];
/// The flag of `create-symlinks`. Its value is `TARGET::LINK`.
const LINK_FLAG: &str = "--link";

/// The edits without those of NVIDIA's that would modify the host.
pub fn for_host_root(edits: &Edits) -> Edits {
    let mut reduced = edits.clone();
    if edits.hooks.iter().any(installs_driver) {
        let reduce = |hook: &Hook| if installs_driver(hook) { only_links_in_dev(hook) } else { Some(hook.clone()) };
        reduced.hooks = edits.hooks.iter().filter_map(reduce).collect();
        reduced.mounts.retain(|mount| is_in_dev(&mount.container_path) || Path::new(&mount.container_path).exists());
    }
    reduced
}

fn installs_driver(hook: &Hook) -> bool {
    hook.hook_name == "createContainer" && NVIDIA_PROGRAMS.iter().any(|name| Path::new(&hook.path).ends_with(name))
}

/// `None` unless the hook creates links in `/dev`, such as those in `/dev/dri/by-path`.
fn only_links_in_dev(hook: &Hook) -> Option<Hook> {
    let (command, flags) = hook.args.split_at(hook.args.iter().position(|arg| arg == LINK_FLAG)?);
    let mut args = command.to_vec();
    for value in flags {
        if value.split_once("::").is_some_and(|(_, link)| is_in_dev(link)) {
            args.extend([LINK_FLAG.to_owned(), value.clone()]);
        }
    }
    (args.len() > command.len()).then(|| Hook { args, ..hook.clone() })
}

fn is_in_dev(path: &str) -> bool {
    Path::new(path).starts_with("/dev")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hook(stage: &str, command: &str) -> Hook {
        let args: Vec<String> = command.split(' ').map(str::to_owned).collect();
        Hook { hook_name: stage.to_owned(), path: format!("/usr/bin/{}", args[0]), args, ..Hook::default() }
    }

    #[test]
    fn only_nvidias_changes_outside_dev_are_dropped() {
        let limits = hook("createRuntime", "nvidia-cdi-hook apply-cuda-memory-limits");
        let other_vendor = hook("createContainer", "other update-ldcache");
        let hooks = vec![
            limits.clone(),
            other_vendor.clone(),
            hook("createContainer", "nvidia-cdi-hook update-ldcache --folder /usr/lib"),
            hook("createContainer", "nvidia-cdi-hook create-symlinks --link a::/usr/lib/b"),
            hook("createContainer", "nvidia-ctk hook create-symlinks --link a::/devel/b --link c::/dev/dri/d"),
        ];
        let links = hook("createContainer", "nvidia-ctk hook create-symlinks --link c::/dev/dri/d");
        assert_eq!(for_host_root(&Edits { hooks, ..Edits::default() }).hooks, [limits, other_vendor, links]);
    }
}
