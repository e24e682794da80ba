//! OCI hooks, which devices bring along.
//!
//! libcontainer runs them at the right moments, but reports neither which one failed nor why. So each hook is wrapped in a call of
//! this program, which runs it and explains a failure on stderr.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitStatus};
use std::time::{Duration, Instant};

use libcontainer::container::{Container, ContainerStatus, State};
use libcontainer::hooks::run_hooks;
use libcontainer::oci_spec::runtime::{Hook, Spec};
use nix::sys::memfd::{MFdFlags, memfd_create};

use crate::create::{RUN, STATE, load};

/// How much of the end of a failed hook's stderr is reported.
const STDERR_BYTES_MAX: u64 = 2048;
/// For a `poststop` hook without a timeout of its own. The container's exit is reported only after it.
const POSTSTOP_TIMEOUT_S: i64 = 30;
const POLL: Duration = Duration::from_millis(2);

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("could not run: {0}")]
    Io(#[from] io::Error),
    #[error("timed out after {0} s")]
    Timeout(u64),
    #[error("failed ({0})")]
    Status(ExitStatus),
}

/// Wraps the hooks that run among the node's files. `startContainer` hooks run in the container's root, and write to its log.
pub fn wrap(spec: &mut Spec) {
    let Some(hooks) = spec.hooks_mut() else { return };
    let wrap_all = |stage, hooks: &Option<Vec<Hook>>| {
        hooks.as_ref().map(|hooks| hooks.iter().map(|hook| wrapped(stage, hook)).collect())
    };
    hooks.set_prestart(wrap_all("prestart", hooks.prestart()));
    hooks.set_create_runtime(wrap_all("createRuntime", hooks.create_runtime()));
    hooks.set_create_container(wrap_all("createContainer", hooks.create_container()));
    hooks.set_poststart(wrap_all("poststart", hooks.poststart()));
}

fn wrapped(stage: &str, hook: &Hook) -> Hook {
    let text = serde_json::to_string(hook).expect("it was read from JSON");
    let args = ["raftsman-runtime", "hook", stage, &text].map(str::to_owned);
    let mut wrapper = Hook::default();
    wrapper.set_path("/proc/self/exe".into()).set_args(Some(args.into()));
    wrapper
}

/// The wrapper: runs a hook, given as JSON, with this process's stdin. Returns the exit code.
pub fn run(stage: &str, hook: &str) -> u8 {
    let (Ok(hook), Ok(stderr)) = (serde_json::from_str::<Hook>(hook), memfd_create("stderr", MFdFlags::MFD_CLOEXEC))
    else {
        eprintln!("cannot prepare the {stage} hook {hook}");
        return 1;
    };
    // Not a pipe, which a daemon that the hook leaves behind would keep open.
    let stderr = File::from(stderr);
    let Err(failure) = execute(&hook, &stderr) else { return 0 };
    // Vendors have one binary for all their hooks, so the first argument tells them apart.
    let subcommand = hook.args().iter().flatten().nth(1).map(|word| format!(" {word}")).unwrap_or_default();
    let printed = tail(&stderr).unwrap_or_default();
    let separator = if printed.is_empty() { "" } else { ": " };
    eprintln!("{stage} hook \"{}{subcommand}\" {failure}{separator}{printed}", hook.path().display());
    1
}

fn execute(hook: &Hook, stderr: &File) -> Result<(), Failure> {
    let mut command = Command::new(hook.path());
    if let Some((name, args)) = hook.args().as_ref().and_then(|args| args.split_first()) {
        command.arg0(name).args(args);
    }
    let env = hook.env().iter().flatten().filter_map(|variable| variable.split_once('='));
    let mut child = command.env_clear().envs(env).stderr(stderr.try_clone()?).spawn()?;
    let begun = Instant::now();
    let status = match hook.timeout().and_then(|seconds| u64::try_from(seconds).ok()).filter(|seconds| *seconds > 0) {
        None => child.wait()?,
        Some(seconds) => loop {
            if let Some(status) = child.try_wait()? {
                break status;
            }
            if begun.elapsed().as_secs() >= seconds {
                child.kill()?;
                return Err(Failure::Timeout(seconds));
            }
            std::thread::sleep(POLL);
        },
    };
    if status.success() { Ok(()) } else { Err(Failure::Status(status)) }
}

fn tail(file: &File) -> io::Result<String> {
    let mut bytes = [0; STDERR_BYTES_MAX as usize];
    let length = file.read_at(&mut bytes, file.metadata()?.len().saturating_sub(STDERR_BYTES_MAX))?;
    Ok(String::from_utf8_lossy(&bytes[..length]).trim().to_owned())
}

/// Runs the `poststop` hooks of the container in `dir`, each even if the one before has failed. Returns the exit code.
pub fn poststop(dir: &Path) -> Result<u8, String> {
    let (spec, run) = (load(dir)?, dir.join(RUN));
    let state = State::new(STATE, ContainerStatus::Stopped, None, run.clone());
    let mut container = Container { state, root: run.join(STATE) };
    container.set_annotations(spec.annotations().clone());
    let mut has_failed = false;
    for mut hook in spec.hooks().iter().flat_map(|hooks| hooks.poststop().iter().flatten()).cloned() {
        hook.set_timeout(hook.timeout().filter(|seconds| *seconds > 0).or(Some(POSTSTOP_TIMEOUT_S)));
        let hooks = vec![wrapped("poststop", &hook)];
        has_failed |= run_hooks(Some(&hooks), Some(&container.state), None, None, None).is_err();
    }
    Ok(u8::from(has_failed))
}
