//! Copies files that a running program may be writing into a tar file that equals them at one instant.
//!
//! A pass cuts the archive at its first outdated entry and appends what is missing, the changed files last. So a large file is
//! read at most twice while a small one keeps changing. The copy is complete when a pass finds no change. Without any change it has
//! the bytes that `pack` would write, so the servers store its chunks once.

use std::collections::HashSet;
use std::fs::File;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, Seek, SeekFrom};
use std::os::fd::AsRawFd;
use std::path::Path;
use std::time::{Duration, Instant};

use file_tree::{Attributes, END_BYTES, Entry, Kind, Limits, Warnings, Writer};
use shim::exit_codes;

use crate::files::{Borrowed, Error, Mode, collector, enter, raw_stdout, report};

/// A copy is given up when it has had both this many passes and this much time.
const PASSES: usize = 5;
const TIMEOUT: Duration = Duration::from_secs(2);

/// Prints a hash of the directory's names, sizes and times, its number of files, its size as an archive, the Unix time of its
/// last change in nanoseconds, and whether a file is open for writing. The last is only examined with `finds_writers`.
pub fn scan(directory: &Path, path: &str, finds_writers: bool) -> Result<(), Error> {
    enter(directory)?;
    let entries = list(&[path], Mode::Checkpoint, &mut Warnings::default())?;
    let files = entries.iter().filter(|entry| entry.kind != Kind::Directory).count();
    let bytes = entries.iter().map(Entry::archived_bytes).fold(END_BYTES, u64::saturating_add);
    let changed = entries.iter().map(Entry::ctime).max().unwrap_or_default().as_nanos();
    let is_open = finds_writers && entries.iter().any(has_writer);
    println!("{} {files} {bytes} {changed} {}", version(&entries), u8::from(is_open));
    Ok(())
}

/// Writes an archive of at most `bytes_max` to stdout, which must be an empty file. Returns the exit code.
pub fn copy(directory: &Path, paths: &[&str], mode: Mode, needs_files: bool, bytes_max: u64) -> u8 {
    let mut warnings = Warnings::default();
    let limits = Limits { bytes: bytes_max.min(mode.limits().bytes), ..mode.limits() };
    let copied = enter(directory).and_then(|()| raw_stdout()).map_err(Error::from).and_then(|file| {
        let archive = Archive { file: &file, limits, may_omit: mode.may_omit(), needs_files, written: Vec::new() };
        archive.converge(&mut warnings, TIMEOUT, |warnings| list(paths, mode, warnings))
    });
    if copied.is_err() {
        return report(copied);
    }
    warnings.lines().for_each(|line| eprintln!("{line}"));
    if warnings.has_omissions { exit_codes::OMITTED } else { 0 }
}

/// Entries may vanish meanwhile, and a path may be missing.
fn list(paths: &[&str], mode: Mode, warnings: &mut Warnings) -> Result<Vec<Entry>, Error> {
    let borrowed = Borrowed::from_environment();
    let excluded = std::env::var_os("RAFTSMAN_EXCLUDED").unwrap_or_default();
    let lenient = if mode == Mode::Verbatim { mode } else { Mode::Snapshot };
    let mut entries = Vec::new();
    collector(paths, lenient, warnings)?.walk(warnings, |entry, warnings| {
        if entry.name == excluded || borrowed.as_ref().is_some_and(|borrowed| borrowed.contains(&entry)) {
            return Ok(());
        }
        match mode.limits().check(entries.len() as u64 + 1, 0) {
            Ok(()) => entries.push(entry.with_mtime()),
            Err(_) if mode.may_omit() => omit(&entry, warnings),
            Err(error) => return Err(error),
        }
        Ok(())
    })?;
    Ok(entries)
}

fn omit(entry: &Entry, warnings: &mut Warnings) {
    warnings.has_omissions = true;
    warnings.add("omitted what exceeds 5 GiB, 200,000 entries or the node's free space", &entry.name);
}

fn version(entries: &[Entry]) -> u64 {
    let mut hasher = DefaultHasher::new();
    entries.iter().for_each(|entry| (&entry.name, entry.version()).hash(&mut hasher));
    hasher.finish()
}

/// Changes when the entry must be written again. A directory's times change with every rename in it, and are not worth that.
fn key(entry: &Entry) -> u64 {
    let mut hasher = DefaultHasher::new();
    (&entry.name, (entry.kind != Kind::Directory).then(|| entry.version())).hash(&mut hasher);
    hasher.finish()
}

/// The kernel refuses a read lease on a file that is open for writing. A lease that it grants ends at once, with the descriptor.
fn has_writer(entry: &Entry) -> bool {
    let Some(Ok(file)) = (entry.kind == Kind::File).then(|| entry.open()) else { return false };
    // SAFETY: neither call takes a pointer. The signal would tell of a writer that arrives meanwhile.
    let result = unsafe {
        libc::signal(libc::SIGIO, libc::SIG_IGN);
        libc::fcntl(file.as_raw_fd(), libc::F_SETLEASE, libc::F_RDLCK)
    };
    result != 0 && io::Error::last_os_error().kind() == io::ErrorKind::WouldBlock
}

struct Written {
    key: u64,
    offset: u64,
}

struct Archive<'a> {
    file: &'a File,
    limits: Limits,
    /// Collected files may be incomplete, and need not be from one instant.
    may_omit: bool,
    /// A program may empty its directory before it saves again. A copy of that would restart the task from nothing.
    needs_files: bool,
    written: Vec<Written>,
}

impl Archive<'_> {
    fn converge(
        mut self,
        warnings: &mut Warnings,
        timeout: Duration,
        mut list: impl FnMut(&mut Warnings) -> Result<Vec<Entry>, Error>,
    ) -> Result<(), Error> {
        let started = Instant::now();
        let mut copied = None;
        for pass in 0.. {
            let mut found = Warnings::default();
            let entries = list(&mut found)?;
            if self.needs_files && entries.iter().all(|entry| entry.kind == Kind::Directory) {
                return Err(Error::Changing);
            }
            let current = Some(version(&entries));
            if current == copied && (self.may_omit || !warnings.has_omissions) {
                break;
            }
            if pass >= PASSES && started.elapsed() >= timeout {
                if self.may_omit {
                    break;
                }
                return Err(Error::Changing);
            }
            self.update(entries, &mut found)?;
            *warnings = found;
            copied = current;
        }
        Writer::new(self.file, Attributes::Normalized, Limits::NONE).finish()?;
        Ok(())
    }

    fn update(&mut self, mut entries: Vec<Entry>, warnings: &mut Warnings) -> Result<(), Error> {
        use file_tree::Error::{TooLarge, TooManyEntries};
        let mut file = self.file;
        let current: HashSet<u64> = entries.iter().map(key).collect();
        let mut unchanged = HashSet::new();
        if let Some(outdated) = self.written.iter().position(|written| !current.contains(&written.key)) {
            file.set_len(self.written[outdated].offset)?;
            unchanged.extend(self.written.drain(outdated..).map(|written| written.key));
        }
        let kept: HashSet<u64> = self.written.iter().map(|written| written.key).collect();
        entries.retain(|entry| !kept.contains(&key(entry)));
        if !unchanged.is_empty() {
            entries.sort_by_key(|entry| entry.kind != Kind::Directory && !unchanged.contains(&key(entry)));
        }
        let bytes = self.limits.bytes.saturating_sub(file.seek(SeekFrom::End(0))?);
        let mut writer = Writer::new(self.file, Attributes::Normalized, Limits { bytes, ..self.limits });
        for entry in entries {
            let offset = file.stream_position()?;
            match writer.write_current(&entry) {
                // If it has changed meanwhile, the next pass finds that.
                Ok(_) => self.written.push(Written { key: key(&entry), offset }),
                Err(TooLarge(_) | TooManyEntries(_)) if self.may_omit => omit(&entry, warnings),
                Err(TooLarge(_)) => return Err(TooLarge(self.limits.bytes).into()),
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::io::Read;

    use file_tree::Collector;

    use super::*;

    fn entries(root: &Path) -> Vec<Entry> {
        let mut collector = Collector::new(root, Vec::new(), true);
        collector.add(Path::new("state")).unwrap();
        let mut entries = Vec::new();
        let visit = |entry: Entry, _: &mut Warnings| {
            entries.push(entry);
            Ok(())
        };
        collector.walk(&mut Warnings::default(), visit).unwrap();
        entries
    }

    /// The names and contents in a copy. `change` gets the number of each pass, after that has listed the directory.
    fn copied(change: impl Fn(usize, &Path)) -> Result<String, Error> {
        let root = tempfile::tempdir().unwrap();
        let state = root.path().join("state");
        fs::create_dir(&state).unwrap();
        ["a", "b", "c"].iter().for_each(|name| fs::write(state.join(name), "0").unwrap());
        let mut file = tempfile::tempfile().unwrap();
        let mut passes = 0..;
        let list = |_: &mut Warnings| {
            let listed = entries(root.path());
            change(passes.next().unwrap(), &state);
            Ok(listed)
        };
        let archive = Archive {
            file: &file,
            limits: Limits::CHECKPOINT,
            may_omit: false,
            needs_files: true,
            written: Vec::new(),
        };
        archive.converge(&mut Warnings::default(), Duration::ZERO, list)?;
        file.rewind().unwrap();
        let describe = |entry: io::Result<tar::Entry<'_, File>>| {
            let mut entry = entry.unwrap();
            let mut text = format!("{}=", entry.path().unwrap().display());
            entry.read_to_string(&mut text).unwrap();
            text
        };
        Ok(tar::Archive::new(file).entries().unwrap().map(describe).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn a_copy_equals_the_directory_after_its_last_change() {
        assert_eq!(copied(|_, _| {}).unwrap(), "state= state/a=0 state/b=0 state/c=0");
        let change = |pass, state: &Path| match pass {
            0 => fs::write(state.join("a"), "11").unwrap(),
            1 => fs::rename(state.join("c"), state.join("d")).unwrap(),
            _ => {}
        };
        assert_eq!(copied(change).unwrap(), "state= state/b=0 state/a=11 state/d=0");
    }

    #[test]
    fn a_directory_that_never_stops_changing_is_not_copied() {
        let result = copied(|pass, state| fs::write(state.join("a"), "x".repeat(pass + 2)).unwrap());
        assert!(matches!(result, Err(Error::Changing)));
    }

    #[test]
    fn a_directory_that_is_emptied_meanwhile_is_not_copied() {
        let empty = |_, state: &Path| ["a", "b", "c"].iter().for_each(|name| drop(fs::remove_file(state.join(name))));
        assert!(matches!(copied(empty), Err(Error::Changing)));
    }

    #[test]
    fn a_file_that_is_open_for_writing_is_found() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join("state")).unwrap();
        fs::write(root.path().join("state/closed"), "").unwrap();
        let _open = File::create(root.path().join("state/open")).unwrap();
        assert!(has_writer(&entries(root.path())[2]));
        assert!(!has_writer(&entries(root.path())[0]));
    }
}
