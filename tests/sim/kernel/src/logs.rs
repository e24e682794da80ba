//! Saves the daemons' logs to `RAFTSMAN_SIM_LOGS`, because the simulation's files vanish with it.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::PathBuf;

use crate::sandbox::TEMP_DIR;

pub struct Logs {
    directory: Option<PathBuf>,
    files: BTreeMap<PathBuf, File>,
}

impl Logs {
    pub fn new() -> io::Result<Logs> {
        let directory = std::env::var_os("RAFTSMAN_SIM_LOGS").map(PathBuf::from);
        directory.iter().try_for_each(fs::create_dir_all)?;
        Ok(Logs { directory, files: BTreeMap::new() })
    }

    /// Keeps the stderr of a process open, if that is a temporary file.
    pub fn add(&mut self, pid: i32) -> io::Result<()> {
        let path = fs::read_link(format!("/proc/{pid}/fd/2"))?;
        if path.starts_with(TEMP_DIR) && path.is_file() {
            self.files.insert(path.clone(), File::open(path)?);
        }
        Ok(())
    }

    /// If several clusters have a `dev.log`, the others become `dev.log.2` and so on.
    pub fn save(self) -> io::Result<()> {
        let Some(directory) = self.directory else { return Ok(()) };
        let mut counts = BTreeMap::new();
        for (path, mut log) in self.files {
            let mut name = path.file_name().unwrap_or_default().to_owned();
            let count = *counts.entry(name.clone()).and_modify(|count| *count += 1).or_insert(1);
            if count > 1 {
                name.push(format!(".{count}"));
            }
            io::copy(&mut log, &mut File::create(directory.join(name))?)?;
        }
        Ok(())
    }
}
