//! Lists the directories of Pods, containers and runs.

use std::fs;
use std::io;
use std::path::Path;

use super::error::RuntimeError;

/// UIDs and names become path components, so they are checked to prevent path traversal.
pub(crate) fn is_plain(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}

/// The folders in a folder; none where it does not exist.
pub(crate) fn names(dir: &Path) -> Result<Vec<String>, RuntimeError> {
    let failed = RuntimeError::at(dir);
    let entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(failed(error)),
    };
    let mut names = Vec::new();
    for entry in entries {
        let entry = entry.map_err(&failed)?;
        if entry.file_type().map_err(&failed)?.is_dir() {
            names.extend(entry.file_name().into_string().ok());
        }
    }
    Ok(names)
}
