//! The directory that `job download` fills.
//!
//! Bundles are extracted under `.raftsman-download/staging/`, where they survive an interruption. When all have arrived and
//! none conflicts, their files are renamed into place.

use std::collections::{HashMap, HashSet};
use std::fs::{self, File, TryLockError};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use file_tree::Error as Io;
use proto::raftsman_v1::TaskResult;

use super::receipt::{self, Receipt, stamp};

/// Partial results go here, where neither `DIR/results` nor `DIR/*/results` of a complete download would be.
pub const PARTIAL: &str = "partial";
const STAGING: &str = ".raftsman-download/staging";

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Io(#[from] Io),
    #[error("{0:?} is not a directory; name one after the Job's name")]
    NotDirectory(PathBuf),
    #[error("another download is writing to {0:?}")]
    Locked(PathBuf),
    #[error("{0:?} holds {1}; name another directory, or delete them with --force")]
    OtherResults(PathBuf, &'static str),
    #[error("{0:?} exists and differs from the result; name another directory, or overwrite it with --force")]
    Differs(PathBuf),
    #[error("{0:?} is a directory, but the result is a file; move it, or name another directory")]
    IsDirectory(PathBuf),
    #[error("cannot merge: indexes {0} and {1} wrote different content to {2:?}; download without --merge")]
    Conflict(String, String, PathBuf),
}

pub struct Destination {
    /// Canonical.
    directory: PathBuf,
    generation: String,
    merge: bool,
    force: bool,
    _lock: File,
}

/// The name of a result's receipt.
fn task(result: &TaskResult) -> String {
    result.index.map_or("job".to_owned(), |index| index.to_string()) + if result.partial { "-partial" } else { "" }
}

impl Destination {
    pub fn open(path: &Path, results_id: &str, merge: bool, force: bool) -> Result<Destination, Error> {
        let create = |path: &Path| fs::create_dir_all(path).map_err(Io::writing(path));
        if path.exists() && !path.is_dir() {
            return Err(Error::NotDirectory(path.to_owned()));
        }
        create(path)?;
        let is_empty = file_tree::children(path)?.is_empty();
        create(&path.join(if is_empty { receipt::DEDICATED } else { receipt::DIRECTORY }))?;
        let lock = File::create(path.join(receipt::DIRECTORY).join("lock")).map_err(Io::writing(path))?;
        // Some network file systems have no locks.
        if let Err(TryLockError::WouldBlock) = lock.try_lock() {
            return Err(Error::Locked(path.to_owned()));
        }
        create(&path.join(receipt::TASKS))?;
        let generation = format!("{results_id} {}", if merge { "merged" } else { "separate" });
        let has_files = |other: &Receipt| other.entries.iter().any(|(_, name)| path.join(name).is_file());
        let other = Receipt::all(path).find(|(_, other)| !force && other.generation != generation && has_files(other));
        if let Some((_, other)) = other {
            let what = match (other.generation.starts_with(results_id), merge) {
                (false, _) => "the results of another run",
                (true, true) => "results that are not merged",
                (true, false) => "merged results",
            };
            return Err(Error::OtherResults(path.to_owned(), what));
        }
        Ok(Destination {
            directory: path.canonicalize().map_err(Io::reading(path))?,
            generation,
            merge,
            force,
            _lock: lock,
        })
    }

    /// Whether an earlier download has written this result, and its files are unchanged.
    pub fn has(&self, result: &TaskResult) -> bool {
        Receipt::read(&self.directory, &task(result)).is_some_and(|receipt| {
            receipt.generation == self.generation
                && receipt.digest == result.digest
                && receipt.is_intact(&self.directory)
        })
    }

    /// A directory that exists once the whole result is in it.
    pub fn staged(&self, result: &TaskResult) -> PathBuf {
        let digest = result.digest.replace(|character: char| !character.is_ascii_alphanumeric(), "-");
        self.directory.join(STAGING).join(format!("{}-{digest}", task(result)))
    }

    /// Where the result's files belong, relative to the directory.
    fn prefix(&self, result: &TaskResult) -> PathBuf {
        let index = result.index.filter(|_| result.partial || !self.merge).map(|index| index.to_string());
        result.partial.then(|| PARTIAL.to_owned()).into_iter().chain(index).collect()
    }

    /// Calls `visit` with each staged path and its name in the directory, parents first. The result's root stands for each
    /// directory of the prefix. `visit` returns whether to descend.
    fn walk(
        &self,
        result: &TaskResult,
        mut visit: impl FnMut(&Path, &Path) -> Result<bool, Error>,
    ) -> Result<(), Error> {
        let (root, prefix) = (self.staged(result), self.prefix(result));
        if prefix.iter().count() > 1 && !visit(&root, Path::new(PARTIAL))? {
            return Ok(());
        }
        let mut pending = vec![(root, prefix)];
        while let Some((path, name)) = pending.pop() {
            if name == Path::new(receipt::DIRECTORY) {
                return Err(Io::Unsafe { path: name, reason: "downloads use this name" }.into());
            }
            if (name.as_os_str().is_empty() || visit(&path, &name)?) && is_directory(&path) {
                pending.extend(file_tree::children(&path)?.iter().map(|child| (path.join(child), name.join(child))));
            }
        }
        Ok(())
    }

    /// Moves staged results into place, and removes the earlier downloads that they supersede. Returns how many
    /// files of other runs were deleted.
    pub fn commit(&self, results: &[&TaskResult]) -> Result<usize, Error> {
        if self.merge {
            self.check_merge(results)?;
        }
        let mut removed = 0;
        for (task, receipt) in Receipt::all(&self.directory).filter(|(_, it)| it.generation != self.generation) {
            removed += receipt.remove(&self.directory, &task)?;
        }
        let remove_partial = |result: &TaskResult| {
            let task = task(&TaskResult { partial: true, ..result.clone() });
            Receipt::read(&self.directory, &task).map_or(Ok(()), |it| it.remove(&self.directory, &task).map(drop))
        };
        let (partial, complete): (Vec<&TaskResult>, Vec<&TaskResult>) =
            results.iter().partition(|result| result.partial);
        complete.iter().try_for_each(|result| self.check_existing(result))?;
        results.iter().try_for_each(|result| remove_partial(result))?;
        partial.iter().try_for_each(|result| self.check_existing(result))?;
        results.iter().try_for_each(|result| self.place(result))?;
        Ok(clear(&self.directory.join(STAGING)).map(|()| removed)?)
    }

    /// Indexes may share directories and identical files. `--force` does not choose between two results.
    fn check_merge(&self, results: &[&TaskResult]) -> Result<(), Error> {
        let staged: HashMap<String, PathBuf> =
            results.iter().map(|result| (task(result), self.staged(result))).collect();
        let mut owners: HashMap<PathBuf, String> = HashMap::new();
        for (task, receipt) in Receipt::all(&self.directory) {
            if receipt.generation == self.generation && !staged.contains_key(&task) {
                let present = receipt
                    .entries
                    .into_iter()
                    .filter(|(written, name)| receipt::is_unchanged(written, &self.directory.join(name)));
                owners.extend(present.map(|(_, name)| (name, task.clone())));
            }
        }
        results.iter().filter(|result| !result.partial).try_for_each(|result| {
            self.walk(result, |path, name| match owners.insert(name.to_owned(), task(result)) {
                Some(owner) if !is_same(path, &staged.get(&owner).unwrap_or(&self.directory).join(name))? => {
                    Err(Error::Conflict(owner, task(result), name.to_owned()))
                }
                _ => Ok(true),
            })
        })
    }

    fn check_existing(&self, result: &TaskResult) -> Result<(), Error> {
        self.walk(result, |path, name| match self.directory.join(name) {
            target if stamp(&target).is_empty() => Ok(false),
            target if is_same(path, &target)? => Ok(true),
            target if is_directory(&target) => Err(Error::IsDirectory(target)),
            _ if self.force => Ok(false),
            target => Err(Error::Differs(target)),
        })
    }

    fn place(&self, result: &TaskResult) -> Result<(), Error> {
        let mut entries = Vec::new();
        let earlier = Receipt::read(&self.directory, &task(result)).into_iter().flat_map(|receipt| receipt.entries);
        let created: HashSet<PathBuf> =
            earlier.filter(|(written, _)| !written.starts_with(receipt::FOREIGN)).map(|it| it.1).collect();
        self.walk(result, |path, name| {
            let target = self.directory.join(name);
            let stays = !stamp(&target).is_empty() && is_same(path, &target)?;
            let owner = if target.is_file() && !created.contains(name) { receipt::FOREIGN } else { "" };
            entries.push((owner.to_owned() + &stamp(if stays { &target } else { path }), name.to_owned()));
            Ok(true)
        })?;
        // After an interruption, the receipt is not intact and nothing counts as staged, so the result is fetched again.
        let receipt = Receipt { generation: self.generation.clone(), digest: result.digest.clone(), entries };
        receipt.write(&self.directory, &task(result))?;
        let moving = self.directory.join(STAGING).join("moving");
        let root: PathBuf = moving.iter().chain(&self.prefix(result)).collect();
        clear(&moving)?;
        fs::create_dir_all(atomic_file::parent(&root))
            .and_then(|()| fs::rename(self.staged(result), &root))
            .map_err(Io::writing(&root))?;
        Ok(move_into(&moving, &self.directory)?)
    }
}

/// A new directory appears at once, with all its files. A symlink at the target is replaced, never followed.
fn move_into(path: &Path, target: &Path) -> Result<(), Io> {
    if is_directory(path) && is_directory(target) {
        return file_tree::children(path)?
            .iter()
            .try_for_each(|child| move_into(&path.join(child), &target.join(child)));
    }
    if !stamp(target).is_empty() {
        if is_same(path, target)? {
            return Ok(());
        }
        if is_directory(path) {
            fs::remove_file(target).map_err(Io::writing(target))?;
        }
    }
    fs::rename(path, target).map_err(Io::writing(target))
}

/// Removes a directory of the staging area, if it exists.
pub fn clear(path: &Path) -> Result<(), Io> {
    if is_directory(path) { fs::remove_dir_all(path).map_err(Io::writing(path)) } else { Ok(()) }
}

fn is_directory(path: &Path) -> bool {
    path.symlink_metadata().is_ok_and(|metadata| metadata.is_dir())
}

/// Whether both are directories, symlinks with one target, or files with one content.
fn is_same(staged: &Path, other: &Path) -> Result<bool, Io> {
    let compare = || -> io::Result<bool> {
        let (first, second) = (staged.symlink_metadata()?, other.symlink_metadata()?);
        if first.is_symlink() && second.is_symlink() {
            return Ok(staged.read_link()? == other.read_link()?);
        }
        if !first.is_file() || !second.is_file() || first.len() != second.len() {
            return Ok(first.is_dir() && second.is_dir());
        }
        let (mut first, mut second) = (File::open(staged)?, File::open(other)?);
        let (mut expected, mut found) = (vec![0; 64 << 10], vec![0; 64 << 10]);
        loop {
            let length = first.read(&mut expected)?;
            second.read_exact(&mut found[..length])?;
            if length == 0 || expected[..length] != found[..length] {
                return Ok(length == 0);
            }
        }
    };
    compare().map_err(Io::reading(other))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `run`: the results ID and flags. `results`: `INDEX:PATH=CONTENT`, with `?` after the index for a partial one.
    fn download(directory: &Path, run: &str, results: &str) -> Result<(), Error> {
        let destination = Destination::open(directory, &run[..1], run.contains("merge"), run.contains("force"))?;
        let mut needed = Vec::new();
        for text in results.split(' ') {
            let (index, partial) = (text[..1].parse().ok(), text.contains('?'));
            let result = TaskResult { index, partial, digest: text.into(), ..Default::default() };
            let (name, content) = text.split_once(':').unwrap().1.split_once('=').unwrap();
            if !destination.has(&result) {
                let path = destination.staged(&result).join(name);
                fs::create_dir_all(path.parent().unwrap()).and_then(|()| fs::write(&path, content)).unwrap();
                needed.push(result);
            }
        }
        destination.commit(&needed.iter().collect::<Vec<_>>()).map(drop)
    }

    fn tree(path: &Path) -> String {
        let Ok(children) = file_tree::children(path) else { return format!("={}", fs::read_to_string(path).unwrap()) };
        let shown = children.iter().filter(|child| *child != receipt::DIRECTORY);
        format!(
            "({})",
            shown.map(|child| format!("{}{}", child.display(), tree(&path.join(child)))).collect::<Vec<_>>().join(" ")
        )
    }

    #[test]
    fn a_partial_result_is_kept_apart_until_it_is_superseded() {
        let dir = tempfile::tempdir().unwrap();
        for (results, expected) in [
            ("0:a=0 1?:half=1", "(0(a=0) partial(1(half=1)))"),
            ("0:a=0 1?:half=2", "(0(a=0) partial(1(half=2)))"),
            ("0:a=0 1:a=1", "(0(a=0) 1(a=1))"),
        ] {
            download(dir.path(), "A", results).unwrap();
            assert_eq!(tree(dir.path()), expected);
        }
        assert!(receipt::holds_only_results(dir.path()));
    }

    #[test]
    fn generations_are_never_mixed_and_other_files_stay() {
        let dir = tempfile::tempdir().unwrap();
        download(dir.path(), "A", "0:old=0 1:old=1").unwrap();
        fs::write(dir.path().join("0/notes"), "mine").unwrap();
        for run in ["B", "A merge"] {
            assert!(matches!(download(dir.path(), run, "2:new=2"), Err(Error::OtherResults(..))));
        }
        download(dir.path(), "B force", "0:new=0").unwrap();
        assert_eq!(tree(dir.path()), "(0(new=0 notes=mine))");
    }

    #[test]
    fn what_the_user_had_or_has_edited_is_never_deleted_or_left_out_of_uploads() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("code"), "x").unwrap();
        download(dir.path(), "A merge", "0:code=x 1:edited=1 2:old=2").unwrap();
        fs::write(dir.path().join("edited"), "mine").unwrap();
        assert_eq!(receipt::downloaded_files(dir.path()).collect::<Vec<_>>(), [dir.path().join("old")]);
        download(dir.path(), "B merge force", "0:new=0").unwrap();
        assert_eq!(tree(dir.path()), "(code=x edited=mine new=0)");
    }

    #[test]
    fn only_force_overwrites_and_a_deleted_file_returns() {
        let dir = tempfile::tempdir().unwrap();
        download(dir.path(), "A", "0:a=0 1:a=1").unwrap();
        fs::remove_file(dir.path().join("0/a")).unwrap();
        fs::write(dir.path().join("1/a"), "edited").unwrap();
        assert!(matches!(download(dir.path(), "A", "0:a=0 1:a=1"), Err(Error::Differs(_))));
        assert_eq!(tree(dir.path()), "(0() 1(a=edited))");
        download(dir.path(), "A force", "0:a=0 1:a=1").unwrap();
        assert_eq!(tree(dir.path()), "(0(a=0) 1(a=1))");
    }

    #[test]
    fn a_merge_accepts_equal_files_and_refuses_different_ones() {
        let dir = tempfile::tempdir().unwrap();
        assert!(matches!(download(dir.path(), "A merge", "0:d/a=x 1:d/a=y"), Err(Error::Conflict(..))));
        assert_eq!(tree(dir.path()), "()");
        download(dir.path(), "A merge", "0:d/a=x 2:d/a=x 3:d/b=y").unwrap();
        for later in ["1:d/a=y", "4:d=x"] {
            assert!(matches!(download(dir.path(), "A merge force", later), Err(Error::Conflict(..))));
        }
        assert_eq!(tree(dir.path()), "(d(a=x b=y))");
    }

    #[test]
    fn neither_a_symlink_nor_the_receipts_are_written_to() {
        let (dir, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        std::os::unix::fs::symlink(outside.path(), dir.path().join("out")).unwrap();
        assert!(matches!(download(dir.path(), "A", "-:out/a=x"), Err(Error::Differs(_))));
        assert!(download(dir.path(), "A force", "-:.raftsman-download/tasks/0=x").is_err());
        download(dir.path(), "A force", "-:out/a=x").unwrap();
        assert_eq!([tree(dir.path()), tree(outside.path())], ["(out(a=x))", "()"]);
        assert!(!receipt::holds_only_results(dir.path()));
        assert_eq!(receipt::downloaded_files(dir.path()).collect::<Vec<_>>(), [dir.path().join("out/a")]);
        let _first = Destination::open(dir.path(), "A", false, false).unwrap();
        assert!(matches!(download(dir.path(), "A", "-:out/a=x"), Err(Error::Locked(_))));
    }
}
