//! The directory that `job download` fills.
//!
//! Bundles are extracted under `.raftsman-download/staging/`, where they survive an interruption. When all have arrived and
//! none conflicts, their files are renamed into place.

mod staging;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::{self, File, TryLockError};
use std::path::{Path, PathBuf};

use file_tree::{Error as Io, Spellings};

use super::item::{Item, Kind, file_name};
use super::progress::count;
use super::receipt::{self, Receipt, stamp};
use crate::workload::delivery::report;
pub use staging::begin_staging;
use staging::{clear, is_directory, is_same, move_into};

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

/// What a download fetches, and its flags.
#[derive(Clone, Copy)]
pub struct Run<'a> {
    /// The Job or CronJob, as the user has named it. Different runs of one name are never mixed.
    pub job: &'a str,
    pub results_id: &'a str,
    pub merge: bool,
    pub force: bool,
}

pub struct Destination<'a> {
    /// Canonical.
    pub directory: PathBuf,
    generation: String,
    pub run: Run<'a>,
    _lock: File,
}

/// The name of a receipt. Only those of results have an `@`, because the results of several Jobs can share a slot.
fn result_receipt(slot: &str, generation: &str) -> String {
    format!("{slot}@{}", file_name(generation))
}

impl<'a> Destination<'a> {
    pub fn open(path: &Path, run: Run<'a>) -> Result<Destination<'a>, Error> {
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
        // Older releases named the receipt of a result by its slot alone.
        for (slot, receipt) in Receipt::all(path).filter(|(name, _)| !name.contains(['@', '-'])) {
            let tasks = path.join(receipt::TASKS);
            fs::rename(tasks.join(&slot), tasks.join(result_receipt(&slot, &receipt.generation)))
                .map_err(Io::writing(&tasks))?;
        }
        let generation = format!("{} {}", run.results_id, if run.merge { "merged" } else { "separate" });
        Ok(Destination { directory: path.canonicalize().map_err(Io::reading(path))?, generation, run, _lock: lock })
    }

    fn receipt_name(&self, item: &Item) -> String {
        if item.is_result() { result_receipt(&item.slot(), &self.generation) } else { item.slot() }
    }

    fn receipt(&self, item: &Item) -> Option<Receipt> {
        Receipt::read(&self.directory, &self.receipt_name(item))
    }

    fn is_same_run(&self, receipt: &Receipt) -> bool {
        receipt.generation.split(' ').next() == Some(self.run.results_id)
    }

    /// The results that these would be mistaken for: of another run of the same name, or of this run in another layout.
    fn rivals(&self) -> impl Iterator<Item = (String, Receipt)> {
        Receipt::all(&self.directory).filter(|(name, it)| {
            let is_namesake = it.job.is_empty() || it.job == self.run.job || self.is_same_run(it);
            name.contains('@') && it.generation != self.generation && is_namesake
        })
    }

    /// Fails if results cannot be added without `--force`.
    pub fn check_rivals(&self) -> Result<(), Error> {
        let has_files = |other: &Receipt| other.entries.iter().any(|(_, name)| self.directory.join(name).is_file());
        let Some((_, other)) = self.rivals().find(|(_, other)| !self.run.force && has_files(other)) else {
            return Ok(());
        };
        let what = match (self.is_same_run(&other), self.run.merge) {
            (false, _) => "the results of another run",
            (true, true) => "results that are not merged",
            (true, false) => "merged results",
        };
        Err(Error::OtherResults(self.directory.clone(), what))
    }

    /// Whether an earlier download has written this item, and its files are unchanged.
    pub fn has(&self, item: &Item) -> bool {
        item.kind != Kind::Live
            && self.receipt(item).is_some_and(|it| it.digest == item.digest && it.is_intact(&self.directory))
    }

    /// A directory that exists once the whole item is in it.
    pub fn staged(&self, item: &Item) -> PathBuf {
        self.directory.join(STAGING).join(file_name(&format!("{}-{}", item.slot(), item.digest)))
    }

    /// Calls `visit` with each staged path and its name in the directory, parents first. The result's root stands for each
    /// directory of the prefix. `visit` returns whether to descend.
    fn walk(&self, result: &Item, mut visit: impl FnMut(&Path, &Path) -> Result<bool, Error>) -> Result<(), Error> {
        let (root, prefix) = (self.staged(result), result.prefix(self.run.merge));
        if prefix.iter().count() > 1 && !visit(&root, Path::new(result.area().unwrap_or_default()))? {
            return Ok(());
        }
        let mut pending = vec![(root, prefix)];
        while let Some((path, name)) = pending.pop() {
            if name.to_string_lossy().to_uppercase() == receipt::DIRECTORY.to_uppercase() {
                return Err(Io::Unsafe { path: name, reason: "downloads use this name" }.into());
            }
            if (name.as_os_str().is_empty() || visit(&path, &name)?) && is_directory(&path) {
                pending.extend(file_tree::children(&path)?.iter().map(|child| (path.join(child), name.join(child))));
            }
        }
        Ok(())
    }

    /// Moves staged items into place, and the attempts that they supersede out of the way.
    pub fn commit(&self, items: &[&Item]) -> Result<(), Error> {
        let (results, others): (Vec<&Item>, Vec<&Item>) = items.iter().partition(|item| item.is_result());
        if self.run.merge {
            self.check_merge(&results)?;
        }
        if self.run.force && !results.is_empty() {
            let removed = self.rivals().map(|(name, receipt)| receipt.remove(&self.directory, &name));
            if let removed @ 1.. = removed.sum::<Result<usize, Io>>()? {
                report("raftsman", &format!("deleted {} of an earlier download", count(removed, "file")));
            }
        }
        results.iter().try_for_each(|item| self.check_existing(item))?;
        results.iter().try_for_each(|item| self.place(item))?;
        self.displace(items)?;
        others.iter().try_for_each(|item| self.check_existing(item))?;
        others.iter().try_for_each(|item| self.place(item))?;
        Ok(clear(&self.directory.join(STAGING))?)
    }

    /// Moves what is no longer the latest attempt of its task to `attempts/`.
    fn displace(&self, items: &[&Item]) -> Result<(), Error> {
        let latest: BTreeMap<_, _> =
            items.iter().filter(|it| !it.is_attempt).map(|it| ((it.kind, it.index), it)).collect();
        let kinds: BTreeSet<Kind> = latest.keys().map(|(kind, _)| *kind).collect();
        let mut moved = Vec::new();
        for (slot, receipt) in Receipt::all(&self.directory) {
            let Some((kind, index)) = Item::parse_slot(&slot) else { continue };
            let is_superseded = match latest.get(&(kind, index)) {
                Some(item) if kind.is_from_node() => item.pod != receipt.pod,
                Some(item) => item.digest != receipt.digest,
                None if self.is_same_run(&receipt) => {
                    kind == Kind::Partial && latest.contains_key(&(Kind::Result, index))
                }
                None => kinds.contains(&kind),
            };
            if !is_superseded {
                continue;
            }
            let pod = if receipt.pod.is_empty() { slot.clone() } else { receipt.pod.clone() };
            let old = Item { kind, index, pod, digest: String::new(), is_attempt: false };
            let mut new = Item { is_attempt: true, ..old.clone() };
            for number in 2.. {
                if stamp(&self.directory.join(new.prefix(false))).is_empty() {
                    break;
                }
                new.pod = format!("{}-{number}", old.pod);
            }
            let (from, to) = (old.prefix(false), new.prefix(false));
            let relocated = receipt.relocate(&self.directory, &from, &to)?;
            relocated.write(&self.directory, &new.slot())?;
            // Only its empty directories are left.
            receipt.remove(&self.directory, &slot)?;
            moved.extend((!relocated.entries.is_empty()).then_some((from, to)));
        }
        if let [(from, to), others @ ..] = &moved[..] {
            let more = if others.is_empty() { String::new() } else { format!(", and likewise {} more", others.len()) };
            report("raftsman", &format!("moved an earlier attempt from {} to {}{more}", from.display(), to.display()));
        }
        Ok(())
    }

    /// Indexes may share directories and identical files. `--force` does not choose between two results.
    fn check_merge(&self, results: &[&Item]) -> Result<(), Error> {
        let staged: HashMap<String, PathBuf> =
            results.iter().map(|result| (result.slot(), self.staged(result))).collect();
        let mut owners: HashMap<PathBuf, String> = HashMap::new();
        for (name, receipt) in Receipt::all(&self.directory) {
            let Some((task, _)) = name.split_once('@') else { continue };
            if receipt.generation == self.generation && !staged.contains_key(task) {
                let present = receipt
                    .entries
                    .into_iter()
                    .filter(|(written, name)| receipt::is_unchanged(written, &self.directory.join(name)));
                owners.extend(present.map(|(_, name)| (name, task.to_owned())));
            }
        }
        results.iter().try_for_each(|result| {
            self.walk(result, |path, name| match owners.insert(name.to_owned(), result.slot()) {
                Some(owner) if !is_same(path, &staged.get(&owner).unwrap_or(&self.directory).join(name))? => {
                    Err(Error::Conflict(owner, result.slot(), name.to_owned()))
                }
                _ => Ok(true),
            })
        })
    }

    /// The stamps that an earlier download of this item has recorded.
    fn written(&self, item: &Item) -> BTreeMap<PathBuf, String> {
        self.receipt(item).into_iter().flat_map(|it| it.entries).map(|(written, name)| (name, written)).collect()
    }

    fn check_existing(&self, result: &Item) -> Result<(), Error> {
        // A later snapshot of a Pod updates the files of the previous one, unless they were edited.
        let updated = if result.kind == Kind::Live { self.written(result) } else { BTreeMap::new() };
        self.walk(result, |path, name| match self.directory.join(name) {
            target if stamp(&target).is_empty() => Ok(false),
            target if is_same(path, &target)? => Ok(true),
            target if is_directory(&target) => Err(Error::IsDirectory(target)),
            target if self.run.force || updated.get(name) == Some(&stamp(&target)) => Ok(false),
            target => Err(Error::Differs(target)),
        })
    }

    fn place(&self, result: &Item) -> Result<(), Error> {
        let mut entries = self.written(result);
        entries.retain(|name, _| !stamp(&self.directory.join(name)).is_empty());
        let mut spellings = Spellings::default();
        self.walk(result, |path, name| {
            let target = self.directory.join(name);
            let stays = !stamp(&target).is_empty() && is_same(path, &target)?;
            // Before the receipt, which a namesake with the same size and mtime would satisfy.
            if !stays && !stamp(&target).is_empty() {
                spellings.check(&target)?;
            }
            let owner = if target.is_file() && entries.get(name).is_none_or(|it| it.starts_with(receipt::FOREIGN)) {
                receipt::FOREIGN
            } else {
                ""
            };
            entries.insert(name.to_owned(), owner.to_owned() + &stamp(if stays { &target } else { path }));
            Ok(true)
        })?;
        // After an interruption, the receipt is not intact and nothing counts as staged, so the result is fetched again.
        let receipt = Receipt {
            generation: self.generation.clone(),
            digest: result.digest.clone(),
            pod: result.pod.clone(),
            job: self.run.job.to_owned(),
            entries: entries.into_iter().map(|(name, written)| (written, name)).collect(),
        };
        receipt.write(&self.directory, &self.receipt_name(result))?;
        let moving = self.directory.join(STAGING).join("moving");
        let root: PathBuf = moving.iter().chain(&result.prefix(self.run.merge)).collect();
        clear(&moving)?;
        fs::create_dir_all(atomic_file::parent(&root))
            .and_then(|()| fs::rename(self.staged(result), &root))
            .map_err(Io::writing(&root))?;
        Ok(move_into(&moving, &self.directory)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `run`: the results ID and flags. `results`: `INDEX:PATH=CONTENT`, with `?` after the index for a partial one, and `~` for
    /// a live one.
    fn download(directory: &Path, run: &str, results: &str) -> Result<(), Error> {
        let destination = Destination::open(directory, flags(run))?;
        destination.check_rivals()?;
        let mut needed = Vec::new();
        for text in results.split(' ') {
            let (kind, pod) = match &text[1..2] {
                "?" => (Kind::Partial, &text[text.len() - 1..]),
                "~" => (Kind::Live, &run[..1]),
                _ => (Kind::Result, ""),
            };
            let result =
                Item { kind, index: text[..1].parse().ok(), pod: pod.into(), digest: text.into(), is_attempt: false };
            let (name, content) = text.split_once(':').unwrap().1.split_once('=').unwrap();
            if !destination.has(&result) {
                let path = destination.staged(&result).join(name);
                fs::create_dir_all(path.parent().unwrap()).and_then(|()| fs::write(&path, content)).unwrap();
                needed.push(result);
            }
        }
        destination.commit(&needed.iter().collect::<Vec<_>>())
    }

    fn flags(run: &str) -> Run<'_> {
        let job = if run.contains("other") { "other" } else { "job" };
        Run { job, results_id: &run[..1], merge: run.contains("merge"), force: run.contains("force") }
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
    fn a_partial_result_that_is_superseded_is_moved_and_not_deleted() {
        let dir = tempfile::tempdir().unwrap();
        for (results, expected) in [
            ("0:a=0 1?:half=1", "(0(a=0) partial(1(half=1)))"),
            ("0:a=0 1?:half=2", "(0(a=0) attempts(1(half=1)) partial(1(half=2)))"),
            ("0:a=0 1:a=1", "(0(a=0) 1(a=1) attempts(1(half=1) 2(half=2)))"),
        ] {
            download(dir.path(), "A", results).unwrap();
            assert_eq!(tree(dir.path()), expected);
        }
        assert!(receipt::holds_only_results(dir.path()));
    }

    #[test]
    fn another_job_adds_its_files_and_deletes_none_even_with_force() {
        let dir = tempfile::tempdir().unwrap();
        download(dir.path(), "A", "-:a=1").unwrap();
        download(dir.path(), "B other", "-:b=2").unwrap();
        download(dir.path(), "C other force", "-:c=3").unwrap();
        assert_eq!(tree(dir.path()), "(a=1 c=3)");
    }

    #[test]
    fn a_later_snapshot_updates_only_the_unedited_files_of_its_own_pod() {
        let dir = tempfile::tempdir().unwrap();
        ["-~:log=1", "-~:step=1", "-~:log=22"].iter().for_each(|it| download(dir.path(), "A", it).unwrap());
        assert_eq!(tree(dir.path()), "(live(log=22 step=1))");
        fs::write(dir.path().join("live/log"), "mine").unwrap();
        assert!(matches!(download(dir.path(), "A", "-~:log=3"), Err(Error::Differs(_))));
        download(dir.path(), "B", "-~:log=4").unwrap();
        assert_eq!(tree(dir.path()), "(attempts(A.live(log=mine step=1)) live(log=4))");
    }

    #[test]
    fn the_receipts_of_an_older_release_are_understood() {
        let dir = tempfile::tempdir().unwrap();
        [receipt::TASKS, "partial"].iter().for_each(|it| fs::create_dir_all(dir.path().join(it)).unwrap());
        for (slot, name) in [("job", "a"), ("job-partial", "partial/a")] {
            fs::write(dir.path().join(name), "old").unwrap();
            let receipt = ["A separate", "sha256:1", &stamp(&dir.path().join(name)), name, ""].join("\0");
            fs::write(dir.path().join(receipt::TASKS).join(slot), receipt).unwrap();
        }
        assert!(matches!(download(dir.path(), "B", "-:b=1"), Err(Error::OtherResults(..))));
        download(dir.path(), "A", "-?:a=2").unwrap();
        assert_eq!(tree(dir.path()), "(a=old attempts(job-partial(a=old)) partial(a=2))");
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
        let _first = Destination::open(dir.path(), flags("A")).unwrap();
        assert!(matches!(download(dir.path(), "A", "-:out/a=x"), Err(Error::Locked(_))));
    }
}
