//! The binary that runs containers, and its commands that the agent calls itself.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Mutex;

use shim::fork_server::ForkServer;

use super::enforcement::Enforcement;
use super::error::RuntimeError;
use super::seccomp;
use crate::launch::security::{Filter, Security};
use crate::types::architecture;

/// Filters of system calls that are remembered. Nearly all containers have the same one.
const FILTERS_MAX: usize = 50;

pub struct Programs {
    /// Unless this is a sealed memory file, the runtime copies itself into one.
    runtime: PathBuf,
    pub shims: ForkServer,
    pub enforcement: Enforcement,
    /// Those that containers have had. It takes a process to work one out.
    filters: Mutex<Vec<(Security, String)>>,
}

impl Programs {
    /// Asks the runtime whether this machine lets it create containers.
    pub fn check(runtime: PathBuf) -> Result<Programs, RuntimeError> {
        let (shims, enforcement) = (ForkServer::new(runtime.clone()), Enforcement::probe(&runtime));
        let programs = Programs { shims, enforcement, runtime, filters: Mutex::default() };
        programs.run("check", None).map_err(|error| RuntimeError::Unfit(error.to_string()))?;
        if let Enforcement { is_rootless: false, unfiltered: Some(cause), .. } = &programs.enforcement {
            tracing::warn!(%cause, "containers run without a device filter; run `raftsman doctor`");
        }
        Ok(programs)
    }

    /// Has the runtime mount an overlay in `data`.
    pub fn check_overlay(&self, data: &Path) -> Result<(), RuntimeError> {
        self.run("check", Some(data)).map_err(|error| RuntimeError::Unfit(error.to_string()))
    }

    /// Runs the `poststop` hooks of the container in `dir`. Blocking.
    pub fn poststop(&self, dir: &Path) -> io::Result<()> {
        self.run("poststop", Some(dir))
    }

    /// The error of a command that fails is what it has printed.
    fn run(&self, command: &str, dir: Option<&Path>) -> io::Result<()> {
        let output = Command::new(self.runtime()).arg(command).args(dir).env_clear().output();
        let output = output.map_err(|error| io::Error::other(format!("cannot run the container runtime: {error}")))?;
        if output.status.success() {
            return Ok(());
        }
        Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim().trim_start_matches("raftsman-runtime: ")))
    }

    /// `raftsman-runtime`, which makes containers and enters them, for as long as this agent lives.
    pub fn runtime(&self) -> PathBuf {
        self.runtime.clone()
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
