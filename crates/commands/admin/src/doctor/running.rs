//! The daemons that run on this machine.
//!
//! A daemon's settings depend on its variables and its working directory, and its access depends on its user. So each is checked by
//! a child process, `doctor --pid`, that has all three. Root thus never opens a path that another user has chosen.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::MetadataExt;
use std::process::Stdio;
use std::time::Duration;

use clap::ValueEnum;
use exit_code::Failure;
use nix::unistd::{self, Gid};
use procfs::process::{Process, Status, all_processes};

use super::report::{Check, Report};
use super::target::Role;

const NAME: &str = "daemon";
const TIMEOUT: Duration = Duration::from_secs(60);

pub struct Daemon {
    pub pid: i32,
    pub role: Role,
    pub command_line: Vec<OsString>,
    variables: BTreeMap<OsString, OsString>,
    status: Status,
}

#[derive(Default)]
pub struct Found {
    pub daemons: Vec<Daemon>,
    /// A warning about the daemons of other users.
    pub hidden: Option<Check>,
}

/// The daemons of this role, or of any.
pub fn find(wanted: Option<Role>) -> Found {
    let mut found = Found::default();
    for process in all_processes().into_iter().flatten().flatten() {
        let pid = process.pid();
        let Some(role) = role_of(&command_line(pid)).filter(|role| wanted.is_none_or(|wanted| wanted == *role)) else {
            continue;
        };
        if let Some(daemon) = Daemon::read(pid) {
            found.daemons.push(daemon);
        } else if matches!(process.exe(), Err(procfs::ProcError::PermissionDenied(_))) {
            let message = format!("`raftsman {}` (pid {pid}) runs as another user, and was not checked", role.name());
            found.hidden = Some(Check::warning(NAME, message, "run `sudo raftsman doctor`"));
        }
    }
    // Between fork and exec, a daemon's child looks like the daemon.
    let pids: Vec<i32> = found.daemons.iter().map(|daemon| daemon.pid).collect();
    found.daemons.retain(|daemon| !pids.contains(&daemon.status.ppid));
    found
}

/// Unlike `procfs`, it keeps empty arguments and those that are not UTF-8.
fn command_line(pid: i32) -> Vec<OsString> {
    let bytes = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let words = bytes.strip_suffix(&[0]).unwrap_or(&bytes).split(|byte| *byte == 0);
    words.map(|word| OsString::from_vec(word.to_vec())).collect()
}

fn is_raftsman(program: impl AsRef<std::path::Path>) -> bool {
    program.as_ref().file_name().is_some_and(|name| name.as_bytes().starts_with(b"raftsman"))
}

fn role_of(command_line: &[OsString]) -> Option<Role> {
    let mut words = command_line.iter();
    words.next().filter(|program| is_raftsman(program))?;
    loop {
        let word = words.next()?.to_string_lossy();
        if !word.starts_with('-') {
            return Role::from_str(&word, false).ok();
        }
        // Every global flag takes a value.
        if !word.contains('=') {
            words.next();
        }
    }
}

fn is_setting(name: &OsString) -> bool {
    let prefixes = ["RAFTSMAN_", "XDG_", "SSL_CERT_"];
    name == "HOME" || name == "PATH" || prefixes.iter().any(|prefix| name.as_bytes().starts_with(prefix.as_bytes()))
}

/// A daemon in a container has other files and ports than this process.
fn shares_machine(pid: i32) -> bool {
    let identify = |path: String| std::fs::metadata(path).ok().map(|file| (file.dev(), file.ino()));
    ["root", "ns/net"]
        .iter()
        .all(|link| identify(format!("/proc/{pid}/{link}")) == identify(format!("/proc/self/{link}")))
}

impl Daemon {
    fn read(pid: i32) -> Option<Daemon> {
        let process = Process::new(pid).ok()?;
        let command_line = command_line(pid);
        let variables = process.environ().ok()?.into_iter().filter(|(name, _)| is_setting(name)).collect();
        let daemon =
            Daemon { pid, role: role_of(&command_line)?, command_line, variables, status: process.status().ok()? };
        (is_raftsman(process.exe().ok()?) && shares_machine(pid)).then_some(daemon)
    }

    /// For the child process: takes on the daemon's working directory and user.
    pub fn impersonate(pid: i32) -> Result<Daemon, Failure> {
        let own: BTreeMap<_, _> = std::env::vars_os().filter(|(name, _)| is_setting(name)).collect();
        let daemon = Daemon::read(pid)
            .filter(|daemon| daemon.variables == own)
            .ok_or_else(|| Failure::failed("it has exited"))?;
        std::env::set_current_dir(format!("/proc/{pid}/cwd"))
            .map_err(|error| Failure::Failed(format!("cannot enter its working directory: {error}")))?;
        let uid = daemon.status.ruid;
        if uid != unistd::geteuid().as_raw() {
            daemon
                .switch_user()
                .map_err(|error| Failure::Failed(format!("cannot switch to its user {uid}: {error}")))?;
        }
        Ok(daemon)
    }

    fn switch_user(&self) -> nix::Result<()> {
        // That user can trace this process, and must not get root's terminal.
        unistd::setsid()?;
        let groups: Vec<Gid> = self.status.groups.iter().copied().map(Gid::from_raw).collect();
        unistd::setgroups(&groups)?;
        unistd::setgid(self.status.rgid.into())?;
        unistd::setuid(self.status.ruid.into())?;
        // The embedded runtime is started through /proc/PID/fd, which a change of user closes.
        nix::sys::prctl::set_dumpable(true)
    }

    /// The child's report, or a failure that says why there is none.
    pub async fn examine(&self) -> Result<Report, Check> {
        let failure = |cause: &str, fix: &str| {
            Check::failure(
                NAME,
                format!("cannot check `raftsman {}` (pid {}): {cause}", self.role.name(), self.pid),
                fix,
            )
        };
        let mut child = tokio::process::Command::new("/proc/self/exe");
        child.arg0("raftsman").args(["doctor", "--output=json", &format!("--pid={}", self.pid)]);
        child.env_clear().envs(&self.variables).stdin(Stdio::null()).kill_on_drop(true);
        let Ok(output) = tokio::time::timeout(TIMEOUT, child.output()).await else {
            return Err(failure(&format!("no result within {} s", TIMEOUT.as_secs()), "check whether its disk hangs"));
        };
        let fix = "correct that, or give the daemon's settings with --role, --config and --data-dir";
        let output = output.map_err(|error| failure(&error.to_string(), fix))?;
        serde_json::from_slice(&output.stdout).map_err(|_| failure(String::from_utf8_lossy(&output.stderr).trim(), fix))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_subcommand_makes_a_daemon() {
        for (line, expected) in [
            ("/usr/bin/raftsman server --name agent", Some(Role::Server)),
            ("raftsman --log-format json --config=dev agent", Some(Role::Agent)),
            ("raftsman doctor --role server", None),
            ("raftsman -n dev job list", None),
            ("sudo raftsman dev", None),
            ("", None),
        ] {
            assert_eq!(role_of(&Vec::from_iter(line.split(' ').map(OsString::from))), expected, "{line}");
        }
    }
}
