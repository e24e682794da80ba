//! `create` makes a container up to its program, which waits at a gate.
//!
//! ```text
//!   shim                         its fork                        the container's first process
//!   forks ─────────────────────▶ makes the first process ──────▶ its limits, namespaces, root, mounts, user, filters
//!   reads the pid ◀───────────── tells it, and ends              reads the gate ...
//!   start record: durable
//!   opens the gate ────────────────────────────────────────────▶ becomes the program: closes `told` empty
//!   reads `told` to its end ◀─────────────────────────────────── failure: writes it there
//! ```
//!
//! The first process is a child of the shim, not of its fork. A shim that dies closes the gate; then the program never runs.

use std::cell::Cell;
use std::error::Error;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::fd::{AsRawFd, FromRawFd, RawFd};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::rc::Rc;

use libcontainer::oci_spec::runtime::Spec;
use libcontainer::workload::{Executor, ExecutorError, ExecutorSetEnvsError, ExecutorValidationError};

use crate::init::{self, Init};
use crate::mounts::DevVolume;
use crate::program::{self, CannotRun};
use crate::terminal::{self, own_stream};
use crate::{filter, first, user};

/// The annotation with the user namespace of the container's Pod, where a normal user makes it and it is not the first.
const USER_NAMESPACE: &str = "raftsman.io/user-namespace";
/// The part of the container's folder that lies in memory, for there are the container's variables.
pub const RUN: &str = "run";
/// Where libcontainer keeps what it knows of the container, in that part.
pub const STATE: &str = "state";
/// Begins the error message of [`create`] if the Pod or its image is at fault. Such a container fails, and does not wait for the node.
pub const REFUSED: &str = "refused ";

/// Creates the container from `dir/run/config.json`. Writes the PIDs of its first process and of any init process to `told`, or
/// an error message.
pub fn create(dir: &Path, gate: RawFd, told: RawFd) -> io::Result<()> {
    // SAFETY: the shim opened it for this program alone.
    let mut answer = unsafe { File::from_raw_fd(told) };
    let made = make(dir, AtTheGate { gate, told, terminal: None, is_rootless: false, dev: Rc::default(), init: None });
    answer.write_all(made.unwrap_or_else(|why| why).as_bytes())
}

fn make(dir: &Path, mut at_the_gate: AtTheGate) -> Result<String, String> {
    let mut spec = load(dir)?;
    match annotation(&spec, USER_NAMESPACE) {
        Some(namespace) => user::join_root(namespace)?,
        None => user::become_root()?,
    }
    at_the_gate.is_rootless = program::is_none(&spec) && user::is_in_user_namespace();
    let owner = spec.process().as_ref().map_or(0, |process| process.user().uid());
    (0..3).for_each(|stream| own_stream(stream, owner));
    if annotation(&spec, init::ANNOTATION).is_some() {
        at_the_gate.init = Some(Rc::new(Init::start(&mut spec, at_the_gate.gate)?));
    }
    let with_terminal = spec.process().as_ref().is_some_and(|process| process.terminal() == Some(true));
    let terminal = with_terminal.then(UnixStream::pair).transpose().map_err(|error| error.to_string())?;
    at_the_gate.terminal = terminal.as_ref().map(|(own_end, its_end)| [own_end, its_end].map(AsRawFd::as_raw_fd));
    let pid = first::make(dir, spec, at_the_gate.clone())?;
    if let Some((own_end, its_end)) = terminal {
        drop(its_end);
        terminal::attend(dir, pid, owner, own_end, &[at_the_gate.gate, at_the_gate.told])?;
    }
    Ok(at_the_gate.init.map_or(pid.to_string(), |init| format!("{pid} {}", init.pid)))
}

/// Reads what the container of `dir` is.
///
/// It must say where its user is at home. Otherwise libcontainer would ask the C library, and that would load libraries which the
/// container's own files name, into a process that has all rights.
pub fn load(dir: &Path) -> Result<Spec, String> {
    let config = dir.join(RUN).join("config.json");
    let failed = |error: &dyn Error| format!("{}: {error}", config.display());
    let text = fs::read(&config).map_err(|error| failed(&error))?;
    let spec: Spec = serde_json::from_slice(&text).map_err(|error| failed(&error))?;
    let env = spec.process().iter().flat_map(|process| process.env().iter().flatten());
    match env.rev().find_map(|variable| variable.strip_prefix("HOME=")) {
        None | Some("") => Err(format!("{}: the environment variable HOME is missing", config.display())),
        Some(_) => Ok(spec),
    }
}

/// What the agent tells beside what an OCI runtime knows.
pub fn annotation<'a>(spec: &'a Spec, name: &str) -> Option<&'a str> {
    spec.annotations().as_ref()?.get(name).map(String::as_str)
}

/// An error with all its causes, which the first line often leaves out.
pub fn whole(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let more = error.to_string();
        if !text.contains(&more) {
            text += &format!(": {more}");
        }
        cause = error.source();
    }
    text
}

/// The last step of the container's first process.
#[derive(Clone)]
pub struct AtTheGate {
    gate: RawFd,
    told: RawFd,
    /// The two ends of the line on which it gets its terminal, if it has one. The second one is its own.
    terminal: Option<[RawFd; 2]>,
    /// Of a pause container: it is in a user namespace. It has no `/proc` in which to look that up.
    is_rootless: bool,
    pub dev: Rc<Cell<Option<DevVolume>>>,
    init: Option<Rc<Init>>,
}

impl Executor for AtTheGate {
    fn exec(&self, spec: &Spec) -> Result<(), ExecutorError> {
        // SAFETY: both were inherited for this, and nothing else in this process uses them.
        let (mut gate, mut told) = unsafe { (File::from_raw_fd(self.gate), File::from_raw_fd(self.told)) };
        // Should the shim be killed, its container must not go on unseen. A change of user has cleared it until now.
        // SAFETY: no pointers.
        unsafe { libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL) };
        let taken = self.terminal.map_or(Ok(()), |[other_end, own_end]| {
            // So the line ends when nobody is left who could send a terminal.
            // SAFETY: no pointers, and nothing in this process uses it.
            unsafe { libc::close(other_end) };
            terminal::take(own_end)
        });
        let mut byte = [0];
        let CannotRun { code, message } = match (gate.read(&mut byte), taken) {
            // It closes both.
            (Ok(1), Ok(())) if program::is_none(spec) => program::wait_for_ever(self.is_rootless),
            (Ok(1), Ok(())) => {
                let cannot = program::become_program(spec);
                CannotRun { code: if cannot.code == 127 { 127 } else { 126 }, ..cannot }
            }
            (Ok(1), Err(error)) => {
                CannotRun { code: 128, message: format!("cannot set up the container's terminal: {error}") }
            }
            _ => CannotRun { code: 128, message: "the shim exited before the container started".to_owned() },
        };
        // Nobody is left to tell when even this fails.
        let _ = told.write_all(format!("{code} {message}").as_bytes());
        std::process::exit(code)
    }

    /// The first step that is ours. Hooks come later, and may run programs of the image. What can't be run is told when it is run, as a
    /// container engine tells it.
    fn validate(&self, spec: &Spec) -> Result<(), ExecutorValidationError> {
        self.dev.take().map_or(Ok(()), |dev| dev.attach(spec)).map_err(|error| {
            ExecutorValidationError::ArgValidationError(format!("cannot mount a volume at /dev: {}", whole(&*error)))
        })?;
        let confined = self.init.as_ref().map_or(Ok(()), |init| init.confine());
        confined.and_then(|()| filter::load(spec)).map_err(ExecutorValidationError::ArgValidationError)
    }

    /// The program gets its variables when it is begun, in their order.
    fn setup_envs(&self, _: std::collections::HashMap<String, String>) -> Result<(), ExecutorSetEnvsError> {
        Ok(())
    }
}
