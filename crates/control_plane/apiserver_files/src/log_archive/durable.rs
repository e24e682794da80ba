//! Writes objects into a directory so that a batch syncs each directory only once. All functions block.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// The retention removes a directory that it has emptied, also between its creation and its first file.
const CREATIONS_MAX: u32 = 3;

/// The file is whole or absent, and durable after [`sync_directory`].
pub fn write(path: &Path, content: &[u8], modified: Option<SystemTime>) -> io::Result<()> {
    let (mut file, temporary) = create_temporary(path)?;
    let mut finish = || {
        file.write_all(content)?;
        if let Some(time) = modified {
            file.set_modified(time)?;
        }
        file.sync_all()?;
        fs::rename(&temporary, path)
    };
    finish().inspect_err(|_| _ = fs::remove_file(&temporary))
}

/// One that is gone has nothing to sync.
pub fn sync_directory(dir: &Path) -> io::Result<()> {
    match File::open(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        opened => opened?.sync_all(),
    }
}

/// Listings do not show `NAME#N`.
fn create_temporary(path: &Path) -> io::Result<(File, PathBuf)> {
    let mut number = 1;
    let mut creations = 0;
    loop {
        let mut temporary = path.as_os_str().to_owned();
        temporary.push(format!("#{number}"));
        match File::create_new(&temporary) {
            Ok(file) => return Ok((file, temporary.into())),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => number += 1,
            Err(error) if error.kind() == io::ErrorKind::NotFound && creations < CREATIONS_MAX => {
                creations += 1;
                create_directory(path.parent().unwrap_or(path))?;
            }
            Err(error) => return Err(io::Error::new(error.kind(), format!("{}: {error}", path.display()))),
        }
    }
}

fn create_directory(dir: &Path) -> io::Result<()> {
    let missing = dir.ancestors().take_while(|ancestor| !ancestor.exists()).count();
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    dir.ancestors().skip(1).take(missing).try_for_each(sync_directory)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_creates_its_directories_and_passes_an_interrupted_one() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("namespace/job/log");
        write(&path, b"first", None).unwrap();
        fs::write(root.path().join("namespace/job/log#1"), "interrupted").unwrap();
        write(&path, b"second", Some(SystemTime::UNIX_EPOCH)).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"second");
        assert_eq!(fs::metadata(&path).unwrap().modified().unwrap(), SystemTime::UNIX_EPOCH);
        assert_eq!(fs::read_dir(path.parent().unwrap()).unwrap().count(), 2);
    }
}
