//! The file in which a client keeps the servers that it has learned of: one URL per line, the preferred one first.

use std::io::{self, Read};
use std::path::Path;

const BYTES_MAX: u64 = 64 << 10;

/// A missing or unreadable file is an empty one, because the configured servers remain.
pub fn read(path: &Path) -> Vec<String> {
    let mut text = String::new();
    match std::fs::File::open(path).and_then(|file| file.take(BYTES_MAX).read_to_string(&mut text)) {
        Ok(_) => text.trim_start_matches('\u{feff}').split_whitespace().map(str::to_owned).collect(),
        Err(_) => Vec::new(),
    }
}

/// Replaces the file atomically if its content differs.
pub(crate) fn write(path: &Path, urls: &[String]) -> io::Result<()> {
    if read(path) == urls {
        return Ok(());
    }
    let directory = path.parent().unwrap_or(Path::new("."));
    std::fs::create_dir_all(directory)?;
    let file = tempfile::NamedTempFile::new_in(directory)?;
    std::fs::write(file.path(), urls.join("\n") + "\n")?;
    file.as_file().sync_all()?;
    file.persist(path).map(drop).map_err(|failed| failed.error)
}
