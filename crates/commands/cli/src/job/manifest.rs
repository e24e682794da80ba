//! Finds the files that `job submit` names and reads their objects.

use std::fmt;
use std::io::Read;
use std::path::{Path, PathBuf};

use manifest::Document;

const EXTENSIONS: [&str; 3] = ["json", "yaml", "yml"];

/// Where an object is written.
#[derive(Clone, Debug)]
pub struct Origin {
    pub file: String,
    pub line: usize,
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: line {}", self.file, self.line)
    }
}

/// The objects of all files, in order.
#[derive(Debug, Default)]
pub struct Manifests {
    pub documents: Vec<(Origin, Document)>,
    pub warnings: Vec<String>,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot read {file}: {source}")]
    Read { file: String, source: std::io::Error },
    #[error("{file}: {source}")]
    Parse { file: String, source: manifest::Error },
    #[error("{0}: URLs are not supported; download the file, or pipe it to `raftsman job submit -`")]
    Url(String),
    #[error("{0} has no .json, .yaml or .yml files; -R searches subdirectories too")]
    NoFiles(String),
    #[error("no objects in {0}")]
    NoObjects(String),
}

/// Reads files, directories, and stdin for `-`.
pub fn read(paths: &[PathBuf], recursive: bool) -> Result<Manifests, Error> {
    let mut files = Vec::new();
    for path in paths {
        if !is_stdin(path) && path.is_dir() {
            let before = files.len();
            list(path, recursive, &mut files)?;
            if files.len() == before {
                return Err(Error::NoFiles(shown(path)));
            }
        } else if ["http://", "https://"].iter().any(|scheme| shown(path).starts_with(scheme)) {
            return Err(Error::Url(shown(path)));
        } else {
            files.push(path.clone());
        }
    }
    let mut manifests = Manifests::default();
    for path in &files {
        let file = shown(path);
        let bytes = content(path, manifest::MAX_BYTES).map_err(|source| Error::Read { file: file.clone(), source })?;
        let documents = manifest::read(&bytes).map_err(|source| Error::Parse { file: file.clone(), source })?;
        if documents.is_empty() {
            manifests.warnings.push(format!("no objects in {file}"));
        }
        let located = |document: Document| (Origin { file: file.clone(), line: document.line }, document);
        manifests.documents.extend(documents.into_iter().map(located));
    }
    if manifests.documents.is_empty() {
        return Err(Error::NoObjects(paths.iter().map(|path| shown(path)).collect::<Vec<_>>().join(", ")));
    }
    Ok(manifests)
}

/// Appends the manifests of a directory in the order of their names. Like kubectl, it enters no linked subdirectory.
fn list(directory: &Path, recursive: bool, files: &mut Vec<PathBuf>) -> Result<(), Error> {
    let unreadable = |source| Error::Read { file: shown(directory), source };
    let mut entries =
        std::fs::read_dir(directory).and_then(Iterator::collect::<Result<Vec<_>, _>>).map_err(unreadable)?;
    entries.sort_by_key(std::fs::DirEntry::file_name);
    for entry in entries {
        let path = entry.path();
        if entry.file_type().map_err(unreadable)?.is_dir() {
            if recursive {
                list(&path, recursive, files)?;
            }
        } else if path.extension().is_some_and(|extension| EXTENSIONS.iter().any(|known| extension == *known)) {
            files.push(path);
        }
    }
    Ok(())
}

/// Reads a file or stdin, up to one byte more than `max`, so that an endless input ends in the caller's size error.
pub fn content(path: &Path, max: usize) -> std::io::Result<Vec<u8>> {
    let source: Box<dyn Read> =
        if is_stdin(path) { Box::new(std::io::stdin()) } else { Box::new(std::fs::File::open(path)?) };
    let mut bytes = Vec::new();
    source.take(max as u64 + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn is_stdin(path: &Path) -> bool {
    path.as_os_str() == "-"
}

/// The name of an input in messages.
pub fn shown(path: &Path) -> String {
    if is_stdin(path) { "stdin".to_owned() } else { path.display().to_string() }
}
