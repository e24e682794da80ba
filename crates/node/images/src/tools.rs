//! The built-in image `raftsman.io/tools`, whose only file is this agent's `raftsman-runtime`.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use atomic_file::{Durability, write_atomic};
use parking_lot::Mutex;

use crate::name::Name;

pub fn is_named(name: &Name) -> bool {
    name.repository() == "raftsman.io/tools"
}

/// Writes the image's layer below the store's directory, and returns its path. Blocking.
pub fn write(store: &Path, program: &Path) -> io::Result<PathBuf> {
    // A caller that is cancelled leaves its write running, and the next one would use the same temporary file.
    static WRITING: Mutex<()> = Mutex::new(());
    let _writing = WRITING.lock();
    let (layer, content) = (store.join("tools"), fs::read(program)?);
    let file = layer.join("raftsman-runtime");
    if !fs::read(&file).is_ok_and(|existing| existing == content) {
        fs::create_dir_all(&layer)?;
        write_atomic(&file, content, 0o755, Durability::Synced)?;
    }
    // Every user must be able to run it, whatever the agent's umask is.
    fs::set_permissions(file, Permissions::from_mode(0o755))?;
    Ok(layer)
}
