//! `exec` runs one more process in a container that runs, and ends as that one ends.
//!
//! ```text
//!   agent                       this program                      the command, in the container
//!   stdin, stdout, stderr ────▶ the same, or a terminal ────────▶ 0, 1, 2
//!   line ─────────────────────▶ "COLUMNS ROWS": the terminal's size
//!   line ─────────────────────▶ "end-input" ────────────────────▶ EOF on 0
//!   closes the line, or dies ─▶ kills the command
//! ```
//!
//! libcontainer lets the process join the container's namespaces and its control group. The last step is ours: it gives the
//! process the container's filter of system calls, and its capabilities.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::os::fd::{AsRawFd, FromRawFd, RawFd};
use std::path::{Path, PathBuf};

use libcontainer::capabilities::drop_privileges;
use libcontainer::container::Container;
use libcontainer::container::builder::ContainerBuilder;
use libcontainer::oci_spec::runtime::{Process, Spec};
use libcontainer::syscall::syscall::{SyscallType, create_syscall};
use libcontainer::workload::{Executor, ExecutorError, ExecutorSetEnvsError, ExecutorValidationError};
use nix::sys::wait::{WaitStatus, waitpid};
use nix::unistd::Pid;

use crate::create::{RUN, STATE, load, whole};
use crate::program::{self, CannotRun};
use crate::terminal::{Terminal, own_stream};
use crate::{filter, user};

/// The exit code of what never began, as container engines have it.
const CANNOT_RUN: u8 = 126;

/// What a command's standard streams are.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Streams {
    /// Pipes, and stdin is empty.
    Pipes,
    /// Pipes, and stdin ends only when the agent says so.
    Input,
    Terminal,
}

impl Streams {
    pub fn named(name: &str) -> Option<Streams> {
        match name {
            "pipes" => Some(Streams::Pipes),
            "input" => Some(Streams::Input),
            "terminal" => Some(Streams::Terminal),
            _ => None,
        }
    }
}

/// Runs a command in the container of `dir`. Gives its exit code, or 128 and the signal that ended it. What could not be run is told
/// on stderr.
pub fn exec(dir: &Path, line: RawFd, streams: Streams, args: &[&str]) -> u8 {
    // SAFETY: the agent opened it for this program alone.
    let line = unsafe { File::from_raw_fd(line) };
    let run = || {
        let input = (streams == Streams::Input).then(hold_stdin).transpose()?;
        let (pid, terminal) = join(dir, streams == Streams::Terminal, args)?;
        wait(pid, terminal, input, line)
    };
    run().unwrap_or_else(|error| {
        eprintln!("exec failed: {error}");
        CANNOT_RUN
    })
}

/// Opens a second write end of stdin. An agent that cancels the command or dies closes its own end before we can kill the
/// command, which would take that for the end of its input and might commit a partial result.
fn hold_stdin() -> Result<File, String> {
    File::options().write(true).open("/proc/self/fd/0").map_err(|error| format!("cannot hold stdin open: {error}"))
}

/// Waits for the command's end. From here on this program may have threads.
fn wait(pid: i32, terminal: Option<Terminal>, mut input: Option<File>, line: File) -> Result<u8, String> {
    let shown = terminal.as_ref().map(Terminal::show);
    std::thread::spawn(move || {
        match terminal {
            Some(terminal) => terminal.follow(line),
            None => {
                for order in BufReader::new(line).lines().map_while(Result::ok) {
                    input.take_if(|_| order == "end-input");
                }
            }
        }
        // SAFETY: no pointers; the command leads a group of its own.
        unsafe { libc::kill(-pid, libc::SIGKILL) };
        drop(input);
    });
    let ended =
        waitpid(Pid::from_raw(pid), None).map_err(|error| format!("cannot wait for the process: {}", error.desc()))?;
    if let Some(shown) = shown {
        shown.finish();
    }
    let code = match ended {
        WaitStatus::Exited(_, code) => code,
        WaitStatus::Signaled(_, signal, _) => 128 + signal as i32,
        _ => 128,
    };
    Ok(u8::try_from(code).unwrap_or(u8::MAX))
}

/// Makes the process. Its terminal is held here.
fn join(dir: &Path, with_terminal: bool, args: &[&str]) -> Result<(i32, Option<Terminal>), String> {
    let spec = load(dir)?;
    let mut process = spec.process().clone().ok_or("the container has no process")?;
    // Until the last step it keeps the right to load a filter of system calls.
    process.set_terminal(None).set_capabilities(None).set_args(Some(args.iter().map(ToString::to_string).collect()));
    let owner = process.user().uid();
    let scratch = Scratch::new(dir)?;
    user::join_root(&format!("/proc/{}/ns/user", first_process(dir)?))?;
    user::hide_old_groups()?;
    user::drop_groups();
    let mut builder = ContainerBuilder::new(STATE.to_owned(), SyscallType::default())
        .with_root_path(&scratch.0)
        .map_err(|error| whole(&error))?
        .with_executor(LastStep { container: spec });
    let mut terminal = None;
    if with_terminal {
        let (own, end) = Terminal::open(first_process(dir)?)?;
        own_stream(end.as_raw_fd(), owner);
        let end = || end.try_clone().map_err(|error| format!("cannot set up the terminal: {error}"));
        builder = builder.with_stdin(end()?).with_stdout(end()?).with_stderr(end()?);
        terminal = Some(own);
        let mut env = process.env().clone().unwrap_or_default();
        if !env.iter().any(|variable| variable.starts_with("TERM=")) {
            env.push("TERM=xterm".to_owned());
        }
        process.set_env(Some(env));
    } else {
        (0..3).for_each(|stream| own_stream(stream, owner));
    }
    let process = scratch.write(&process)?;
    let pid = builder.as_tenant().with_process(Some(process)).with_detach(true).build();
    Ok((pid.map_err(|error| whole(&error))?.as_raw(), terminal))
}

fn first_process(dir: &Path) -> Result<i32, String> {
    let container = Container::load(dir.join(RUN).join(STATE)).map_err(|error| whole(&error))?;
    container.pid().map(|pid| pid.as_raw()).ok_or_else(|| "the container has no process".to_owned())
}

/// A folder for what libcontainer needs to make one process, beside the container's own state. It leaves files there.
struct Scratch(PathBuf);

impl Scratch {
    fn new(dir: &Path) -> Result<Scratch, String> {
        let run = dir.join(RUN);
        let scratch = Scratch(run.join(format!("exec-{}", std::process::id())));
        let state = scratch.0.join(STATE);
        let copied = fs::create_dir_all(&state)
            .and_then(|()| fs::copy(run.join(STATE).join("state.json"), state.join("state.json")));
        copied.map_err(|error| format!("the container is not running: {error}"))?;
        Ok(scratch)
    }

    fn write(&self, process: &Process) -> Result<PathBuf, String> {
        let path = self.0.join("process.json");
        let text = serde_json::to_vec(process).map_err(|error| error.to_string())?;
        fs::write(&path, text).map_err(|error| format!("{}: {error}", path.display()))?;
        Ok(path)
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // What stays goes with the container's folder.
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// What remains when the process is in the container.
#[derive(Clone)]
struct LastStep {
    container: Spec,
}

impl LastStep {
    fn confine(&self) -> Result<(), String> {
        filter::load(&self.container)?;
        let capabilities = self.container.process().as_ref().and_then(|process| process.capabilities().clone());
        drop_privileges(&capabilities.unwrap_or_default(), &*create_syscall()).map_err(|error| whole(&error))
    }
}

impl Executor for LastStep {
    fn exec(&self, spec: &Spec) -> Result<(), ExecutorError> {
        // SAFETY: no pointers. The first call ends the command with this program, should that be killed; the second gives it the
        // terminal, where it has one.
        unsafe {
            libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL);
            libc::ioctl(0, libc::TIOCSCTTY, 0);
        }
        let CannotRun { code, message } = match self.confine() {
            Ok(()) => program::become_program(spec),
            Err(message) => CannotRun { code: CANNOT_RUN.into(), message },
        };
        eprintln!("exec failed: unable to start container process: {message}");
        std::process::exit(code)
    }

    fn validate(&self, _: &Spec) -> Result<(), ExecutorValidationError> {
        Ok(())
    }

    fn setup_envs(&self, _: HashMap<String, String>) -> Result<(), ExecutorSetEnvsError> {
        Ok(())
    }
}
