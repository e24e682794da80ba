//! How a container begins: everything up to its running program, in the order that makes a crash between any two steps harmless.
//!
//! What fails leaves nothing behind.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::{DirBuilderExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use shim::fork_server::{ERRORS, SHIM};
use shim::spec::Spec;
use shim::{clock, disk, record, try_lock};

use super::error::RuntimeError;
use super::folder::fill;
use super::leftovers::{RUN, Trash, clear, prune, remove_empty, undo};
use super::namespaces::Joined;
use super::programs::Programs;
use super::settings::Settings;
use crate::cdi::Devices;
use crate::launch::Launch;
use crate::memory::Memory;
use crate::types::{CANNOT_RUN, Exit, Run, StartId};

/// The kernel counts the program that makes a container as the container's. It may need this much; Docker takes no lower limit.
const MEMORY_NEEDED: i64 = 6 << 20;

pub struct Beginning {
    /// The folder of the start.
    pub dir: PathBuf,
    pub id: StartId,
    pub programs: Arc<Programs>,
    pub spec: Spec,
    pub joined: Joined,
    pub devices: Arc<Devices>,
    pub memory: Memory,
    pub trash: Trash,
    pub settings: Settings,
}

impl Beginning {
    /// Blocking. After an error nothing has run, and nothing is left.
    pub fn begin(&self, launch: Launch) -> Result<Run, RuntimeError> {
        let begun = self.lock().and_then(|lock| {
            let begun = self.start(launch, lock);
            if begun.is_err() && !self.dir.join("start").exists() {
                undo(&self.dir, &self.id, &self.trash);
            }
            begun
        });
        if begun.is_err() {
            remove_empty(&self.dir);
        }
        begun
    }

    /// Makes the folder, and takes it for a start that nobody else makes or has made.
    fn lock(&self) -> Result<File, RuntimeError> {
        let dir = &self.dir;
        let failed = RuntimeError::at(dir);
        let problem = |text: &str| RuntimeError::Shim { path: dir.clone(), problem: text.to_owned() };
        fs::DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(&failed)?;
        let lock = try_lock(dir)
            .map_err(&failed)?
            .ok_or_else(|| problem("another shim is already running this container attempt"))?;
        match dir.join("start").exists() {
            true => Err(problem("this container attempt has already been started and cannot be started again")),
            false => Ok(lock),
        }
    }

    fn start(&self, launch: Launch, lock: File) -> Result<Run, RuntimeError> {
        let (dir, id, trash) = (&self.dir, &self.id, &self.trash);
        let failed = RuntimeError::at(dir);
        let has_little_memory = launch.limits.memory_bytes.is_some_and(|bytes| bytes < MEMORY_NEEDED);
        let made_from = self.memory.take(&id.pod_uid, &format!("{}.{}", id.container, id.number));
        made_from.and_then(|folder| symlink(folder, dir.join(RUN))).map_err(&failed)?;
        self.spec.write(&dir.join(RUN)).map_err(&failed)?;
        let edits = self.devices.hand_out(dir, &launch.limits.devices, &launch.limits.avoided_devices);
        let edits = edits.map_err(RuntimeError::Devices)?;
        fill(dir, id, launch, &self.joined, &edits, &self.programs, self.settings).map_err(&failed)?;
        let shim = self.programs.shims.spawn(dir, lock, &self.joined.descriptors());
        let mut shim = shim.map_err(RuntimeError::at(Path::new(SHIM)))?;
        let mut word = String::new();
        match shim.stdout.read_to_string(&mut word) {
            // A reset means that the shim has died before it read its request.
            Err(error) if error.kind() != io::ErrorKind::ConnectionReset => return Err(failed(error)),
            _ => {}
        }
        if word.trim() == "exited"
            && let Some(exit) = record::Exit::read(dir).map_err(&failed)?
        {
            shim.wait().map_err(failed)?;
            clear(dir, id, trash);
            prune(dir);
            return Ok(Run::Exited(exit.into()));
        }
        prune(dir);
        if let Some(started) = record::Start::read(dir).map_err(&failed)? {
            return Ok(Run::from(&started));
        }
        let ended = shim.wait().map_err(&failed)?;
        if has_little_memory {
            // It would never begin. The Pod's restart policy says what follows.
            let exit = never_began(dir).map_err(failed)?;
            clear(dir, id, trash);
            return Ok(Run::Exited(exit));
        }
        let said = disk::read_text(&dir.join(ERRORS)).unwrap_or_default();
        let problem = match said.trim() {
            "" => format!("the shim exited without an error message ({ended})"),
            said => said.trim_start_matches("raftsman-shim: ").to_owned(),
        };
        Err(RuntimeError::Shim { path: SHIM.into(), problem })
    }
}

/// The end of a container whose memory did not do for its beginning.
fn never_began(dir: &Path) -> io::Result<Exit> {
    let now = clock::wall_ns();
    let exit = record::Exit {
        code: 128,
        signal: 0,
        started_ns: now,
        finished_ns: now,
        reason: CANNOT_RUN.to_owned(),
        message: "container init was OOM-killed (memory limit too low?)".to_owned(),
        start_code: Some(128),
        ..record::Exit::default()
    };
    exit.write(dir)?;
    Ok(exit.into())
}
