//! Stops the ephemeral containers in an init process's PID namespace, before the kernel kills them along with it.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use shim::control::{self, EPHEMERAL_GRACE};
use shim::record::Exit;

const POLL: Duration = Duration::from_millis(10);

/// `dir` is `POD/CONTAINER/RUN`. Only a Pod's sole container has an init process, so all others are ephemeral.
pub fn stop(dir: &Path) {
    let entries = |dir: PathBuf| fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let containers = dir.ancestors().nth(2).map(Path::to_owned).into_iter().flat_map(entries);
    let runs = containers.filter(|container| !dir.starts_with(container)).flat_map(entries);
    let stopping: Vec<PathBuf> = runs.filter(|run| control::send_stop(run, EPHEMERAL_GRACE).is_ok()).collect();
    let begun = Instant::now();
    while stopping.iter().any(|run| matches!(Exit::read(run), Ok(None))) && begun.elapsed() < EPHEMERAL_GRACE {
        std::thread::sleep(POLL);
    }
}
