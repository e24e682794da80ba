//! Saves the daemons' logs to `RAFTSMAN_SIM_LOGS`, because the simulation's files vanish with it.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::PathBuf;

use crate::sandbox::TEMP_DIR;

#[derive(Default)]
pub struct Logs(BTreeMap<PathBuf, File>);

impl Logs {
    /// Keeps the stderr of a process open, if that is a temporary file.
    pub fn add(&mut self, pid: i32) -> io::Result<()> {
        let path = fs::read_link(format!("/proc/{pid}/fd/2"))?;
        if path.starts_with(TEMP_DIR) && path.is_file() {
            self.0.insert(path.clone(), File::open(path)?);
        }
        Ok(())
    }

    pub fn save(self) -> io::Result<()> {
        let Some(directory) = std::env::var_os("RAFTSMAN_SIM_LOGS").map(PathBuf::from) else { return Ok(()) };
        fs::create_dir_all(&directory)?;
        for (path, mut log) in self.0 {
            io::copy(&mut log, &mut File::create(directory.join(path.file_name().unwrap_or_default()))?)?;
        }
        Ok(())
    }
}
