//! The commands of the built-in image `raftsman.io/tools`, which `raftsman volume cp` runs inside a container.

use std::fs::{self, File};
use std::io::{self, BufWriter};
use std::path::Path;

use file_tree::{Attributes, Limits, Modes, Options, Overwrite, Writer};
use nix::sys::signal::{SigSet, Signal};

use crate::files::{Error, raw_stdout};

/// Keeps the container running until it is stopped.
pub fn hold() -> Result<(), Error> {
    let signals = SigSet::from_iter([Signal::SIGTERM, Signal::SIGINT]);
    signals.thread_block().and_then(|()| signals.wait()).map_err(io::Error::from)?;
    Ok(())
}

/// Writes an archive to stdout, whose top entry is named like the last component of `path`. `DIR/.` has no top entry.
pub fn create(path: &Path) -> Result<(), Error> {
    let source = fs::canonicalize(path).map_err(|source| file_tree::Error::Read { path: path.to_owned(), source })?;
    let mut writer =
        Writer::new(BufWriter::with_capacity(64 << 10, raw_stdout()?), Attributes::Preserved, Limits::NONE);
    let name = path.file_name().filter(|_| !path.as_os_str().as_encoded_bytes().ends_with(b"/."));
    writer.append(&source, Path::new(name.unwrap_or_default()))?;
    for skipped in writer.finish()?.skipped {
        eprintln!("warning: skipped {skipped:?}: it is a FIFO, socket or device");
    }
    Ok(())
}

/// Extracts the archive on stdin, and makes it durable. `volume cp` relies on the failure if `directory` is not one.
pub fn extract(directory: &Path, overwrite: Overwrite) -> Result<(), Error> {
    let failed = |source| file_tree::Error::Write { path: directory.to_owned(), source };
    // Opened first, because `syncfs` reports only the write errors that happened since.
    let opened = File::open(directory.join(".")).map_err(failed)?;
    file_tree::extract(io::stdin(), directory, Options { modes: Modes::Preserved, overwrite, limits: Limits::NONE })?;
    Ok(nix::unistd::syncfs(opened).map_err(|errno| failed(errno.into()))?)
}
