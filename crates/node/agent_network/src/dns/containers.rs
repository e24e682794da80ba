//! Whether any container runs on this node. Reads the shims' records, so it works without the agent.

use std::fs;
use std::path::{Path, PathBuf};

use shim::record::Start;

pub struct Containers {
    pods: PathBuf,
    /// The last one that was found. While it runs, no scan is needed.
    known: Option<Start>,
}

impl Containers {
    pub fn new(data_dir: &Path) -> Containers {
        Containers { pods: data_dir.join("pods"), known: None }
    }

    /// Blocking.
    pub fn any_running(&mut self) -> bool {
        if !self.known.as_ref().is_some_and(Start::is_alive) {
            let runs = children(&self.pods).flat_map(|pod| children(&pod)).flat_map(|container| children(&container));
            self.known = runs.filter_map(|run| Start::read(&run).ok().flatten()).find(Start::is_alive);
        }
        self.known.is_some()
    }
}

fn children(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}
