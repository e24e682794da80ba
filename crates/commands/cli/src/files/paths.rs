//! The paths in `--upload PATH[:DEST]` and `--collect PATH`.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use file_tree::{Root, relative_name};

/// Where the volume is mounted.
pub const WORK: &str = "/work";

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the path is empty")]
    Empty,
    #[error("{0:?} is not inside {WORK}; use a relative path without `..`")]
    Outside(PathBuf),
    #[error("patterns and variables are not expanded; have the command write to a directory, and collect that")]
    Pattern,
    #[error(transparent)]
    Tree(#[from] file_tree::Error),
}

/// One argument of `--upload`.
#[derive(Clone, Debug)]
pub struct Upload {
    /// PATH, as it was typed.
    pub path: PathBuf,
    /// PATH without symlinks, and its place in the volume.
    pub root: Arc<Root>,
}

impl Upload {
    /// Without DEST, a path under `cwd` keeps its place, so that a command works as it does locally. Others keep their last name.
    pub fn resolve(argument: &OsStr, cwd: &Path) -> Result<Upload, Error> {
        let (bytes, as_path) = (argument.as_bytes(), |bytes| Path::new(OsStr::from_bytes(bytes)));
        let (path, destination) = match bytes.iter().rposition(|byte| *byte == b':') {
            Some(at) if !cwd.join(argument).exists() => (as_path(&bytes[..at]), Some(as_path(&bytes[at + 1..]))),
            _ => (as_path(bytes), None),
        };
        if path.as_os_str().is_empty() {
            return Err(Error::Empty);
        }
        let full = cwd.join(path);
        let metadata = full.metadata().map_err(file_tree::Error::reading(path))?;
        if !metadata.is_dir() && !metadata.is_file() {
            return Err(file_tree::Error::Special(path.to_owned()).into());
        }
        let source = full.canonicalize().map_err(file_tree::Error::reading(path))?;
        let last_name = Path::new(path.file_name().or(source.file_name()).unwrap_or_default());
        let below_cwd = |path: &Path| relative_name(path.strip_prefix(cwd).ok()?).ok();
        let name = match destination.map(in_volume).transpose()? {
            Some(name) if metadata.is_file() && (name.as_os_str().is_empty() || bytes.ends_with(b"/")) => {
                name.join(last_name)
            }
            Some(name) => name,
            None => below_cwd(&full).or_else(|| below_cwd(&source)).unwrap_or_else(|| last_name.to_owned()),
        };
        Ok(Upload { path: path.to_owned(), root: Arc::new(Root { source, name }) })
    }

    /// How the user would write the local path of a name in the volume.
    pub fn local(&self, name: &Path) -> PathBuf {
        let path = Root { source: self.path.clone(), name: self.root.name.clone() }.source_of(name);
        path.strip_prefix(".").unwrap_or(&path).to_owned()
    }
}

fn in_volume(path: &Path) -> Result<PathBuf, Error> {
    if path.as_os_str().is_empty() {
        return Err(Error::Empty);
    }
    relative_name(path.strip_prefix(WORK).unwrap_or(path)).map_err(|_| Error::Outside(path.to_owned()))
}

/// An entry of `collect`.
pub fn collected(text: &str) -> Result<String, Error> {
    if text.contains(['*', '?', '$']) {
        return Err(Error::Pattern);
    }
    let name = in_volume(Path::new(text))?.display().to_string();
    Ok(if name.is_empty() { ".".to_owned() } else { name + if text.ends_with('/') { "/" } else { "" } })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_upload_keeps_its_place_unless_it_has_a_destination() {
        let dir = tempfile::tempdir().unwrap();
        let cwd = dir.path().canonicalize().unwrap().join("project");
        ["src", "12:00", "../data"].iter().for_each(|name| std::fs::create_dir_all(cwd.join(name)).unwrap());
        std::fs::write(cwd.join("src/a.py"), "").unwrap();
        let name = |argument: &str| Some(Upload::resolve(argument.as_ref(), &cwd).ok()?.root.name.clone());
        for (arguments, expected) in [
            (". ./ ../project src:. src:/work", Some("")),
            ("./src/a.py src/a.py:src/", Some("src/a.py")),
            ("../data/ src:data/ 12:00:data src/a.py:/work/data", Some("data")),
            ("src/a.py:.", Some("a.py")),
            ("12:00", Some("12:00")),
            ("absent src: :x src:../x src:/data /dev/null ", None),
        ] {
            arguments
                .split(' ')
                .for_each(|argument| assert_eq!(name(argument), expected.map(PathBuf::from), "{argument}"));
        }
    }

    #[test]
    fn a_collected_path_is_relative_and_literal() {
        assert_eq!(["./out//", "/work/a/b"].map(|text| collected(text).unwrap()), ["out/", "a/b"]);
        assert!(["", "/tmp/out", "../out", "*.csv"].iter().all(|text| collected(text).is_err()));
    }
}
