//! The file in which a client keeps the servers that it has learned of: one URL per line, the preferred one first.

use std::io::{self, Read};
use std::path::Path;

use atomic_file::{Durability, TempFile};

const BYTES_MAX: u64 = 64 << 10;

/// A missing or unreadable file is an empty one, because the configured servers remain.
pub fn read(path: &Path) -> Vec<String> {
    let mut bytes = Vec::new();
    match std::fs::File::open(path).and_then(|file| file.take(BYTES_MAX).read_to_end(&mut bytes)) {
        Ok(_) => text_file::decode(&bytes).strict().unwrap_or_default().split_whitespace().map(str::to_owned).collect(),
        Err(_) => Vec::new(),
    }
}

/// Replaces the file atomically if its content differs.
pub fn write(path: &Path, urls: &[String]) -> io::Result<()> {
    if read(path) == urls {
        return Ok(());
    }
    std::fs::create_dir_all(atomic_file::parent(path))?;
    TempFile::unique(path, 0o600)?.replace(path, (urls.join("\n") + "\n").as_bytes(), Durability::Synced)
}
