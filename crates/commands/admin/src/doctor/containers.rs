//! What the embedded container runtime needs: to run from memory, to create namespaces, and to mount overlays. Each is tried.

use std::path::{Path, PathBuf};
use std::process::Command;

use server::needs::NodeNeeds;

use super::report::Check;
use crate::runtime_binary::RuntimeBinary;

const MEMFD: &str = "memfd";
const USER_NAMESPACES: &str = "user-namespaces";
const OVERLAY: &str = "overlay";
const CAP_SYS_PTRACE: u64 = 1 << 19;

const MEMFD_NOEXEC: Sysctl = Sysctl { name: "vm.memfd_noexec", forbids: "2", allows: "1" };
const NAMESPACE_SYSCTLS: [Sysctl; 3] = [
    Sysctl { name: "user.max_user_namespaces", forbids: "0", allows: "10000" },
    Sysctl { name: "kernel.unprivileged_userns_clone", forbids: "0", allows: "1" },
    APPARMOR_USERNS,
];
const APPARMOR_USERNS: Sysctl =
    Sysctl { name: "kernel.apparmor_restrict_unprivileged_userns", forbids: "1", allows: "0" };
const APPARMOR_FIX: &str = "copy deploy/apparmor/raftsman (in the tarball: share/raftsman/apparmor/raftsman) to \
    /etc/apparmor.d, check that it lists this executable's path, and run `sudo apparmor_parser -r /etc/apparmor.d/raftsman`";

/// A kernel setting with a value that stops containers, and one that does not.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Sysctl {
    name: &'static str,
    forbids: &'static str,
    allows: &'static str,
}

impl Sysctl {
    fn is_forbidding(&self) -> bool {
        let value = std::fs::read_to_string(format!("/proc/sys/{}", self.name.replace('.', "/")));
        value.is_ok_and(|value| value.trim() == self.forbids)
    }
}

fn sysctl_fix(sysctls: &[Sysctl]) -> String {
    let settings: Vec<String> = sysctls.iter().map(|sysctl| format!("{}={}", sysctl.name, sysctl.allows)).collect();
    format!("run `sudo sysctl -w {}`, and add that to a file in /etc/sysctl.d to keep it", settings.join(" "))
}

/// How far `raftsman-runtime check` got.
#[derive(Debug, PartialEq)]
enum Trial {
    NotExecuted(String),
    Refused(String),
    Passed,
}

pub struct Runtime {
    pub path: PathBuf,
    namespaces: Trial,
    /// Those that have their forbidding value.
    forbidding: Vec<Sysctl>,
    /// Root needs the capability to join the namespaces of a Pod's init process, which is not dumpable.
    lacks_ptrace: bool,
}

impl Runtime {
    pub fn gather(binary: RuntimeBinary) -> Runtime {
        let forbidding = NAMESPACE_SYSCTLS.into_iter().chain([MEMFD_NOEXEC]).filter(Sysctl::is_forbidding).collect();
        let status = procfs::process::Process::myself().and_then(|process| process.status());
        let lacks_ptrace = status.is_ok_and(|status| status.capeff & CAP_SYS_PTRACE == 0);
        let (namespaces, path) = match binary() {
            Ok(path) => (check(&path, None), path),
            Err(error) => (Trial::NotExecuted(error.to_string()), PathBuf::new()),
        };
        Runtime { path, namespaces, forbidding, lacks_ptrace }
    }

    pub fn judge(&self, is_root: bool) -> [Check; 2] {
        [self.judge_memfd(), self.judge_namespaces(is_root)]
    }

    fn judge_memfd(&self) -> Check {
        match &self.namespaces {
            Trial::NotExecuted(_) if self.forbidding.contains(&MEMFD_NOEXEC) => Check::failure(
                MEMFD,
                "vm.memfd_noexec is 2, which forbids running the embedded container runtime from memory",
                sysctl_fix(&[MEMFD_NOEXEC]),
            ),
            Trial::NotExecuted(error) => Check::failure(
                MEMFD,
                format!("cannot run the embedded container runtime: {error}"),
                "mount /proc, and allow executing memory files in the seccomp, SELinux or AppArmor policy",
            ),
            _ => Check::ok(MEMFD, "the embedded container runtime runs from an executable memory file"),
        }
    }

    fn judge_namespaces(&self, is_root: bool) -> Check {
        let unconfined = "`--security-opt seccomp=unconfined --security-opt apparmor=unconfined`";
        let cause = match &self.namespaces {
            Trial::NotExecuted(_) => return not_checked(USER_NAMESPACES),
            Trial::Passed if is_root && self.lacks_ptrace => {
                "root lacks CAP_SYS_PTRACE, so no Pod of `job run` can start"
            }
            Trial::Passed if is_root => {
                return Check::ok(USER_NAMESPACES, "not needed as root, and the other namespaces can be created");
            }
            Trial::Passed => {
                return Check::ok(USER_NAMESPACES, "this user can create a user namespace and mount in it");
            }
            Trial::Refused(cause) => cause.as_str(),
        };
        let sysctls: Vec<Sysctl> =
            NAMESPACE_SYSCTLS.into_iter().filter(|sysctl| self.forbidding.contains(sysctl)).collect();
        let fix = if is_root {
            let capabilities = "`--cap-add SYS_ADMIN --cap-add SYS_PTRACE`";
            format!("grant CAP_SYS_ADMIN and CAP_SYS_PTRACE; start a container with {capabilities} and {unconfined}")
        } else if sysctls.is_empty() {
            format!("run as root, or allow user namespaces in the security policy; start a container with {unconfined}")
        } else if sysctls == [APPARMOR_USERNS] {
            format!("{APPARMOR_FIX}; or, to allow all programs, {}", sysctl_fix(&sysctls))
        } else {
            format!("{}; or run Raftsman as root", sysctl_fix(&sysctls))
        };
        Check::failure(USER_NAMESPACES, cause, fix)
    }

    /// `scratch` is on the file system of the data directory.
    pub fn try_overlay(&self, node: &NodeNeeds, scratch: Option<&Path>) -> Overlay {
        match scratch {
            _ if !node.mounts_overlays => Overlay::NotNeeded,
            Some(scratch) if self.namespaces == Trial::Passed => match check(&self.path, Some(scratch)) {
                Trial::Passed => Overlay::Mounted,
                Trial::Refused(cause) | Trial::NotExecuted(cause) => Overlay::Refused(cause),
            },
            _ => Overlay::NotTried,
        }
    }
}

pub enum Overlay {
    NotNeeded,
    NotTried,
    Refused(String),
    Mounted,
}

impl Overlay {
    pub fn judge(&self, data_dir: &Path) -> Check {
        let shown = data_dir.display();
        match self {
            Overlay::NotNeeded => Check::ok(OVERLAY, "not needed with --image-root '*=/'"),
            Overlay::NotTried => not_checked(OVERLAY),
            Overlay::Mounted => Check::ok(OVERLAY, format!("overlayfs can be mounted for {shown}")),
            Overlay::Refused(cause) => Check::failure(
                OVERLAY,
                format!("containers cannot run in {shown}: {cause}"),
                "set --data-dir to a directory on ext4, XFS or Btrfs (in a container, mount a volume there); if \
                 /proc/filesystems lacks overlay, run `sudo modprobe overlay`",
            ),
        }
    }
}

fn not_checked(name: &'static str) -> Check {
    Check::warning(name, "not checked", "fix the failures above, then run `raftsman doctor` again")
}

fn check(runtime: &Path, directory: Option<&Path>) -> Trial {
    match Command::new(runtime).arg("check").args(directory).env_clear().output() {
        Err(error) => Trial::NotExecuted(error.to_string()),
        Ok(output) if output.status.success() => Trial::Passed,
        Ok(output) if output.stderr.is_empty() => Trial::Refused(format!("the runtime ended with {}", output.status)),
        Ok(output) => Trial::Refused(cause(&String::from_utf8_lossy(&output.stderr), directory)),
    }
}

/// The runtime prints `NAME: [... DIRECTORY: ]CAUSE. ADVICE`. The checks have more specific advice of their own.
fn cause(stderr: &str, directory: Option<&Path>) -> String {
    let before = directory.map_or_else(|| "raftsman-runtime: ".to_owned(), |path| format!("{}: ", path.display()));
    let rest = stderr.split_once(&before).map_or(stderr, |(_, rest)| rest);
    rest.split_once(". ").map_or(rest, |(cause, _)| cause).trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::super::report::Status;
    use super::*;

    fn judged(namespaces: Trial, forbidding: &[Sysctl], is_root: bool) -> [Check; 2] {
        Runtime { path: PathBuf::new(), namespaces, forbidding: forbidding.to_vec(), lacks_ptrace: !is_root }
            .judge(is_root)
    }

    #[test]
    fn a_runtime_that_cannot_run_fails_once() {
        let [memfd, namespaces] = judged(Trial::NotExecuted("EACCES".into()), &[MEMFD_NOEXEC], true);
        memfd.assert(Status::Failure, &["sysctl -w vm.memfd_noexec=1"]);
        namespaces.assert(Status::Warning, &["not checked"]);
        judged(Trial::NotExecuted("EACCES".into()), &[], true)[0].assert(Status::Failure, &["EACCES", "SELinux"]);
    }

    #[test]
    fn the_fix_for_namespaces_names_the_setting_that_forbids_them() {
        let refused = |forbidding: &[Sysctl], is_root| {
            let [memfd, namespaces] = judged(Trial::Refused("EPERM".into()), forbidding, is_root);
            memfd.assert(Status::Ok, &[]);
            namespaces
        };
        for sysctl in NAMESPACE_SYSCTLS {
            let fix = format!("sysctl -w {}={}`", sysctl.name, sysctl.allows);
            refused(&[sysctl], false).assert(Status::Failure, &["EPERM", &fix]);
        }
        refused(&[APPARMOR_USERNS], false).assert(Status::Failure, &["apparmor_parser -r /etc/apparmor.d/raftsman"]);
        refused(&[], false).assert(Status::Failure, &["seccomp=unconfined"]);
        refused(&NAMESPACE_SYSCTLS, true).assert(Status::Failure, &["CAP_SYS_ADMIN"]);
        // An AppArmor profile for the executable lifts Ubuntu's restriction, whatever the sysctl says.
        judged(Trial::Passed, &NAMESPACE_SYSCTLS[2..], false)[1].assert(Status::Ok, &[]);
    }

    #[test]
    fn a_refused_overlay_names_the_data_directory_and_not_the_scratch_one() {
        let said = "raftsman-runtime: containers cannot run in /a. b/.x: Invalid argument. Set --data-dir\n";
        let check = Overlay::Refused(cause(said, Some(Path::new("/a. b/.x")))).judge(Path::new("/data"));
        assert_eq!(check.message, "containers cannot run in /data: Invalid argument");
        check.assert(Status::Failure, &["ext4"]);
    }
}
