//! The two programs that containers need beside this one.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Mutex;

use pentacle::SealOptions;

use super::{RuntimeError, seccomp};
use crate::launch::security::{Filter, Security};
use crate::node::architecture;

/// Filters of system calls that are remembered. Nearly all containers have the same one.
const FILTERS_MAX: usize = 50;

pub struct Programs {
    /// `raftsman-shim`, which owns a container.
    pub shim: PathBuf,
    /// A copy of `raftsman-runtime` in memory that nobody can change. It runs from such a copy only, and would make one at each start.
    sealed: File,
    /// Those that containers have had. It takes a process to work one out.
    filters: Mutex<Vec<(Security, String)>>,
}

impl Programs {
    /// `raftsman-runtime` lies beside the shim. It is asked whether this machine lets it make containers.
    pub fn find(shim: PathBuf) -> Result<Programs, RuntimeError> {
        let runtime = shim.with_file_name("raftsman-runtime");
        for program in [&shim, &runtime] {
            if !program.is_file() {
                return Err(problem(program, "this program is not there; it belongs beside the raftsman program"));
            }
        }
        let checked = Command::new(&runtime).arg("check").output().map_err(RuntimeError::at(&runtime))?;
        if !checked.status.success() {
            return Err(problem(&runtime, String::from_utf8_lossy(&checked.stderr).trim()));
        }
        let sealed = File::open(&runtime)
            .and_then(|mut program| SealOptions::new().executable(true).copy_and_seal(&mut program))
            .map_err(RuntimeError::at(&runtime))?;
        Ok(Programs { shim, sealed, filters: Mutex::default() })
    }

    /// Has the runtime mount an overlay in `data`.
    pub fn check_overlay(&self, data: &Path) -> Result<(), RuntimeError> {
        self.run("check", data).map_err(|error| RuntimeError::Unfit(error.to_string()))
    }

    /// Runs the `poststop` hooks of the container in `dir`. Blocking.
    pub fn poststop(&self, dir: &Path) -> io::Result<()> {
        self.run("poststop", dir)
    }

    /// The error of a command that fails is what it has printed.
    fn run(&self, command: &str, dir: &Path) -> io::Result<()> {
        let output = Command::new(self.runtime()).arg(command).arg(dir).env_clear().output()?;
        if output.status.success() {
            return Ok(());
        }
        Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim().trim_start_matches("raftsman-runtime: ")))
    }

    /// `raftsman-runtime`, which makes containers and enters them, for as long as this agent lives.
    pub fn runtime(&self) -> PathBuf {
        format!("/proc/{}/fd/{}", std::process::id(), self.sealed.as_raw_fd()).into()
    }

    /// The filter of system calls for a container, as `raftsman-runtime` loads it. `None`: it may make all.
    pub fn filter(&self, security: &Security) -> io::Result<Option<String>> {
        if security.filter == Filter::None {
            return Ok(None);
        }
        let mut filters = self.filters.lock().expect("nobody panics with it");
        if let Some((_, filter)) = filters.iter().find(|(known, _)| known == security) {
            return Ok(Some(filter.clone()));
        }
        let profile = seccomp::profile(security, architecture());
        let mut command = Command::new(self.runtime());
        command.arg("filter").stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn()?;
        // It reads everything before it answers. If it ends before, it says why.
        let written = child.stdin.take().expect("it is piped").write_all(profile.to_string().as_bytes());
        let told = child.wait_with_output()?;
        if !told.status.success() {
            return Err(io::Error::other(String::from_utf8_lossy(&told.stderr).trim().to_owned()));
        }
        written?;
        let filter = String::from_utf8_lossy(&told.stdout).trim().to_owned();
        if filters.len() == FILTERS_MAX {
            filters.clear();
        }
        filters.push((security.clone(), filter.clone()));
        Ok(Some(filter))
    }
}

fn problem(program: &Path, problem: &str) -> RuntimeError {
    RuntimeError::Shim { path: program.to_owned(), problem: problem.to_owned() }
}
