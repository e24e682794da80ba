//! Compresses full output files on a thread, so that the shim's loop keeps its deadlines. A container whose output fits into one
//! file never has that thread.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use super::{compressed, compressed_path, path};

/// The agent removes it if the shim was killed.
const UNFINISHED: &str = "compressing";
/// With more files waiting, the container's output is slowed down.
const BACKLOG_MAX: usize = 4;
const PAUSE: Duration = Duration::from_millis(5);
/// For each file. The shim must not wait for a disk that hangs.
const PAUSES_MAX: u32 = 100;

#[derive(Default)]
struct Shared {
    backlog: AtomicUsize,
    is_cancelled: AtomicBool,
}

pub(super) struct Background {
    files: mpsc::Sender<u64>,
    shared: Arc<Shared>,
    thread: JoinHandle<()>,
}

impl Background {
    /// The thread blocks the signals that the caller blocks.
    pub fn start(dir: PathBuf) -> io::Result<Background> {
        let (files, numbers) = mpsc::channel();
        let shared = Arc::new(Shared::default());
        let own = shared.clone();
        let work = move || {
            for number in numbers {
                // On a full disk, for example, the file stays as it is.
                if compress(&dir, number, &own.is_cancelled).is_err() {
                    let _ = fs::remove_file(dir.join(UNFINISHED));
                }
                own.backlog.fetch_sub(1, Ordering::Relaxed);
            }
        };
        #[allow(clippy::disallowed_methods, reason = "`threads` would link tokio into every shim")]
        let thread = std::thread::Builder::new().name("compress".to_owned()).spawn(work)?;
        Ok(Background { files, shared, thread })
    }

    pub fn add(&self, number: u64) {
        self.shared.backlog.fetch_add(1, Ordering::Relaxed);
        let _ = self.files.send(number);
        for _ in 0..PAUSES_MAX {
            if self.shared.backlog.load(Ordering::Relaxed) <= BACKLOG_MAX {
                break;
            }
            std::thread::sleep(PAUSE);
        }
    }

    /// Leaves the waiting files as they are, and returns when no file changes any more.
    pub fn cancel(self) {
        self.shared.is_cancelled.store(true, Ordering::Relaxed);
        self.finish();
    }

    /// Returns when the waiting files are compressed.
    pub fn finish(self) {
        drop(self.files);
        let _ = self.thread.join();
    }
}

fn compress(dir: &Path, number: u64, is_cancelled: &AtomicBool) -> io::Result<()> {
    let mut from = File::open(path(dir, number))?;
    let mut to = File::create(dir.join(UNFINISHED))?;
    compressed::write(&mut from, &mut to, || is_cancelled.load(Ordering::Relaxed))?;
    // A power failure must not leave less than it would have left of the original.
    to.sync_data()?;
    fs::rename(dir.join(UNFINISHED), compressed_path(dir, number))?;
    match fs::remove_file(path(dir, number)) {
        // It was dropped meanwhile.
        Err(error) if error.kind() == io::ErrorKind::NotFound => fs::remove_file(compressed_path(dir, number)),
        removed => removed,
    }
}
