//! Decides which files an upload contains, without reading them.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ffi::OsString;
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

use file_tree::{Archive, END_BYTES, Entry, Kind, Limits};
use nix::sys::stat::fstat;

use super::ignore::{self, Pattern, last_match};
use super::paths::Upload;
use super::progress::{count, size};
use super::receipt;

const OWN_IGNORE: &str = ".raftsmanignore";
const GIT_IGNORE: &str = ".gitignore";
/// The paths that a message names as examples.
const EXAMPLES_MAX: usize = 8;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Tree(#[from] file_tree::Error),
    #[error("cannot read {path:?}: {source}")]
    IgnoreFile { path: PathBuf, source: std::io::Error },
    #[error(
        "the symlink {link:?} points to {target:?}, outside the upload; send its content with another `--upload {link:?}`, or skip it with --exclude"
    )]
    Escapes { link: PathBuf, target: PathBuf },
    #[error(
        "it exceeds the limit of {limit}; its largest parts are {largest}; skip some with --exclude or {OWN_IGNORE}, or copy them to a volume with `raftsman volume cp`"
    )]
    TooLarge { limit: String, largest: String },
}

/// What a command uploads.
pub struct Selection {
    pub uploads: Vec<Upload>,
    pub excluded: Vec<Pattern>,
    pub collected: Vec<String>,
    pub cwd: PathBuf,
    pub limits: Limits,
}

#[derive(Default)]
pub struct Scan {
    pub archive: Archive,
    /// For each reason: how many paths it applies to, and the shallowest of them, directories first.
    skipped: BTreeMap<String, (usize, BTreeSet<Example>)>,
    /// The positions of the `--exclude` patterns that have matched.
    pub used_patterns: BTreeSet<usize>,
}

/// Whether it is a file, its depth, and its path.
type Example = (bool, usize, String);

impl Scan {
    /// One line for each reason.
    pub fn skipped(&self) -> Vec<String> {
        let line = |(reason, (total, examples)): (&String, &(usize, BTreeSet<Example>))| {
            let paths: Vec<&str> = examples.iter().map(|(_, _, path)| path.as_str()).collect();
            let more = if *total > paths.len() { format!(" and {} more", total - paths.len()) } else { String::new() };
            format!("skipped {}{more} ({reason})", paths.join(", "))
        };
        self.skipped.iter().map(line).collect()
    }
}

impl Selection {
    pub fn scan(&self, upload: &Upload) -> Result<Scan, Error> {
        let scan = Scanner::run(self, upload, true)?;
        // `data/*` in an ignore file must not make `--upload data` empty.
        let is_placeholder = |entry: &Entry| {
            entry.kind == Kind::Directory
                || [GIT_IGNORE, ".gitkeep", ".keep"].iter().any(|name| entry.name.ends_with(name))
        };
        if scan.archive.entries().iter().all(is_placeholder) && !self.cwd.starts_with(&upload.root.source) {
            return Scanner::run(self, upload, false);
        }
        Ok(scan)
    }
}

struct IgnoreFile {
    directory: PathBuf,
    name: &'static str,
    patterns: Vec<Pattern>,
}

struct Scanner<'a> {
    selection: &'a Selection,
    upload: &'a Upload,
    obeys_ignore_files: bool,
    /// Those of the current directory and its parents, outermost first.
    ignore_files: Vec<IgnoreFile>,
    downloaded: HashSet<PathBuf>,
    /// The device and inode of stdout and stderr.
    own_output: Vec<(u64, u64)>,
    /// Entries and bytes, in total and for each top-level name. They keep counting beyond the limits.
    total: (u64, u64),
    parts: Vec<(OsString, u64, u64)>,
    scan: Scan,
}

impl<'a> Scanner<'a> {
    fn run(selection: &'a Selection, upload: &'a Upload, obeys_ignore_files: bool) -> Result<Scan, Error> {
        let streams = [fstat(std::io::stdout()), fstat(std::io::stderr())];
        let mut scanner = Scanner {
            selection,
            upload,
            obeys_ignore_files,
            ignore_files: Vec::new(),
            downloaded: HashSet::new(),
            own_output: streams.iter().flatten().map(|stat| (stat.st_dev, stat.st_ino)).collect(),
            total: (0, END_BYTES),
            parts: Vec::new(),
            scan: Scan::default(),
        };
        let (source, name) = (&upload.root.source, &upload.root.name);
        let metadata = source.metadata().map_err(file_tree::Error::reading(source))?;
        if metadata.is_dir() {
            scanner.read_outer_ignore_files()?;
        }
        scanner.add(source, name, &metadata)?;
        scanner.check_limits()?;
        Ok(scanner.scan)
    }

    /// Those from the repository's root, or else from the current directory, down. They do not apply to a directory that
    /// they ignore, because it was named explicitly.
    fn read_outer_ignore_files(&mut self) -> Result<(), Error> {
        let ancestors: Vec<&Path> = self.upload.root.source.ancestors().collect();
        let repository = ancestors.iter().position(|directory| directory.join(".git").exists());
        let top = repository.or_else(|| ancestors.iter().position(|directory| *directory == self.selection.cwd));
        for level in (0..top.unwrap_or(0)).rev() {
            self.read_ignore_file(ancestors[level + 1])?;
            if self.ignored_by(ancestors[level], true).is_some() {
                self.ignore_files.clear();
            }
        }
        Ok(())
    }

    fn read_ignore_file(&mut self, directory: &Path) -> Result<(), Error> {
        let has_own = self.ignore_files.iter().any(|file| file.name == OWN_IGNORE);
        let name = if has_own || directory.join(OWN_IGNORE).is_file() { OWN_IGNORE } else { GIT_IGNORE };
        let path = directory.join(name);
        if self.obeys_ignore_files && path.is_file() {
            let patterns = ignore::read(&path).map_err(|source| Error::IgnoreFile { path, source })?;
            self.ignore_files.push(IgnoreFile { directory: directory.to_owned(), name, patterns });
        }
        Ok(())
    }

    fn ignored_by(&self, path: &Path, is_directory: bool) -> Option<&'static str> {
        let name = self.ignore_files.last()?.name;
        let pattern = self.ignore_files.iter().rev().filter(|file| file.name == name).find_map(|file| {
            Some(&file.patterns[last_match(&file.patterns, path.strip_prefix(&file.directory).ok()?, is_directory)?])
        });
        pattern.filter(|pattern| !pattern.includes).map(|_| name)
    }

    fn add(&mut self, path: &Path, name: &Path, metadata: &Metadata) -> Result<(), Error> {
        if !name.as_os_str().is_empty() {
            let mut entry = Entry::new(&self.upload.root, name, metadata)?;
            if let Kind::Symlink(target) = &mut entry.kind {
                *target = self.link_target(path, name, target)?;
            }
            self.push(entry)?;
        }
        if !metadata.is_dir() {
            return Ok(());
        }
        let (children, outer) = (file_tree::children(path)?, self.ignore_files.len());
        self.read_ignore_file(path)?;
        if (path != self.upload.root.source || path == self.selection.cwd) && !receipt::holds_only_results(path) {
            self.downloaded.extend(receipt::downloaded_files(path));
        }
        for child in children {
            let (path, name) = (path.join(&child), name.join(&child));
            let metadata = match path.symlink_metadata().map_err(file_tree::Error::reading(&path)) {
                Err(error) if error.is_missing() => continue,
                metadata => metadata?,
            };
            let replaces =
                |other: &Upload| other.root.name == name && (other.root.source == path || metadata.is_symlink());
            if self.selection.uploads.iter().any(replaces) {
                continue;
            }
            match self.reason_to_skip(&path, &name, &metadata) {
                Some(reason) => self.skip(&name, metadata.is_dir(), reason),
                None => self.add(&path, &name, &metadata)?,
            }
        }
        self.ignore_files.truncate(outer);
        Ok(())
    }

    fn reason_to_skip(&mut self, path: &Path, name: &Path, metadata: &Metadata) -> Option<&'static str> {
        let (Selection { excluded, collected, .. }, is_directory) = (self.selection, metadata.is_dir());
        // Otherwise an old local file would come back as a result.
        if collected.iter().any(|collected| name == Path::new(collected)) {
            return Some("collected");
        }
        if !is_directory && !metadata.is_file() && !metadata.is_symlink() {
            return Some("not a regular file");
        }
        if !excluded.is_empty() {
            let spellings = [path.strip_prefix(&self.upload.root.source).unwrap_or(name), &self.upload.local(name)];
            if let Some(at) = spellings.iter().filter_map(|path| last_match(excluded, path, is_directory)).max() {
                self.scan.used_patterns.insert(at);
                return (!excluded[at].includes).then_some("--exclude");
            }
        }
        let has = |marker| !metadata.is_file() && path.join(marker).exists();
        match name.file_name()?.to_str() {
            Some(".git") => Some("version control"),
            Some("__pycache__") => Some("bytecode cache"),
            Some(receipt::DIRECTORY) => Some("earlier download"),
            _ if has("pyvenv.cfg") || has("conda-meta") => Some("virtual environment"),
            _ if self.downloaded.contains(path) || is_directory && receipt::holds_only_results(path) => {
                Some("earlier download")
            }
            _ if self.own_output.contains(&(metadata.dev(), metadata.ino())) => Some("output of this command"),
            _ => self.ignored_by(path, is_directory),
        }
    }

    fn skip(&mut self, name: &Path, is_directory: bool, reason: &str) {
        let (total, examples) = self.scan.skipped.entry(reason.to_owned()).or_default();
        let shown = format!("{}{}", self.upload.local(name).display(), if is_directory { "/" } else { "" });
        *total += 1;
        examples.insert((!is_directory, name.iter().count(), shown));
        if examples.len() > EXAMPLES_MAX {
            examples.pop_last();
        }
    }

    /// A link that stays in its upload is kept. Any other must end in one of the uploads, and is rewritten to do so in the volume.
    fn link_target(&self, path: &Path, name: &Path, target: &Path) -> Result<PathBuf, Error> {
        let parents = name.iter().count() - 1;
        let step = |depth: usize, component| match component {
            Component::Normal(_) => Some(depth + 1),
            Component::CurDir => Some(depth),
            Component::ParentDir => depth.checked_sub(1),
            _ => None,
        };
        if target.components().try_fold(parents - self.upload.root.name.iter().count(), step).is_some() {
            return Ok(target.to_owned());
        }
        let real = path.canonicalize().unwrap_or_default();
        let rewritten = self.selection.uploads.iter().rev().find_map(|Upload { root, .. }| {
            let up = Path::new(".").join("../".repeat(parents));
            Some(up.iter().chain(&root.name).chain(real.strip_prefix(&root.source).ok()?).collect())
        });
        rewritten.ok_or_else(|| Error::Escapes { link: self.upload.local(name), target: target.to_owned() })
    }

    fn push(&mut self, entry: Entry) -> Result<(), Error> {
        let (limits, bytes) = (self.selection.limits, entry.archived_bytes());
        self.total = (self.total.0 + 1, self.total.1.saturating_add(bytes));
        let top = entry.name.iter().take(self.upload.root.name.iter().count() + 1).last().unwrap_or_default();
        match self.parts.last_mut() {
            Some(part) if part.0 == top => (part.1, part.2) = (part.1 + 1, part.2.saturating_add(bytes)),
            _ => self.parts.push((top.to_owned(), 1, bytes)),
        }
        if limits.check(self.total.0, self.total.1).is_ok() {
            self.scan.archive.push(entry);
        }
        // By now the largest parts are known well enough.
        if self.total.0 / 3 > limits.entries { self.check_limits() } else { Ok(()) }
    }

    fn check_limits(&mut self) -> Result<(), Error> {
        let limits = self.selection.limits;
        let Err(exceeded) = limits.check(self.total.0, self.total.1) else { return Ok(()) };
        let by_count = matches!(exceeded, file_tree::Error::TooManyEntries(_));
        self.parts.sort_by_key(|(_, entries, bytes)| std::cmp::Reverse(if by_count { *entries } else { *bytes }));
        let amount = |entries, bytes| if by_count { count(entries as usize, "path") } else { size(bytes) };
        let largest: Vec<String> = self
            .parts
            .iter()
            .take(5)
            .map(|(name, entries, bytes)| format!("{name:?} ({})", amount(*entries, *bytes)))
            .collect();
        Err(Error::TooLarge { limit: amount(limits.entries, limits.bytes), largest: largest.join(", ") })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `tree` has `PATH`, `PATH=CONTENT` and `LINK>TARGET`. Returns the first upload's files, then its report.
    fn scan(tree: &str, uploads: &str, excluded: &str) -> Result<String, Error> {
        let dir = tempfile::tempdir().unwrap();
        let cwd = dir.path().canonicalize().unwrap().join("project");
        for item in tree.split(' ') {
            let (name, content) = item.split_once(['=', '>']).unwrap_or((item, ""));
            std::fs::create_dir_all(cwd.join(name).parent().unwrap()).unwrap();
            match item.contains('>') {
                true => std::os::unix::fs::symlink(content, cwd.join(name)).unwrap(),
                false => std::fs::write(cwd.join(name), content).unwrap(),
            }
        }
        let selection = Selection {
            uploads: uploads.split(' ').map(|upload| Upload::resolve(upload.as_ref(), &cwd).unwrap()).collect(),
            excluded: excluded.split(' ').filter_map(|text| Pattern::parse(text.as_bytes())).collect(),
            collected: vec!["out/".into()],
            limits: Limits { entries: 6, bytes: 1 << 20 },
            cwd,
        };
        let scan = selection.scan(&selection.uploads[0])?;
        let names = scan.archive.entries().iter().filter_map(|entry| match &entry.kind {
            Kind::Symlink(target) => Some(format!("{}>{}", entry.name.display(), target.display())),
            kind => (*kind == Kind::File).then(|| entry.name.display().to_string()),
        });
        Ok(names.filter(|name| !name.ends_with("ignore")).chain(scan.skipped()).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn what_is_skipped_is_reported_and_an_argument_is_never_skipped() {
        for (tree, uploads, excluded, expected) in [
            ("a .gitignore=data/ data/x", ".", "", "a skipped data/ (.gitignore)"),
            ("a .gitignore=data/ data/x", ". data", "", "a"),
            ("a .gitignore=data/ data/x", ".", "!data", "a data/x"),
            (".gitignore=data/\n*.csv data/x.csv data/y", "data", "", "data/x.csv data/y"),
            (".gitignore=data/* data/x", "data", "", "data/x"),
            (".gitignore=.env src/.env src/a", "src", "", "src/a skipped src/.env (.gitignore)"),
            (".gitignore=.env .env", ".env", ".env", ".env"),
            (".gitignore=a a d/.gitignore=!a d/a", ".", "", "d/a skipped a (.gitignore)"),
            (".gitignore=a .raftsmanignore=b a b d/.gitignore=c d/c", ".", "", "a d/c skipped b (.raftsmanignore)"),
            ("src/a src/b src/c", "src:x", "./src/a /b", "x/c skipped src/a, src/b (--exclude)"),
            ("out/a e/pyvenv.cfg", ".", "", "skipped out/ (collected) skipped e/ (virtual environment)"),
            (".git/a __pycache__/a", ".", "", "skipped __pycache__/ (bytecode cache) skipped .git/ (version control)"),
        ] {
            assert_eq!(scan(tree, uploads, excluded).unwrap(), expected, "{tree}");
        }
    }

    #[test]
    fn a_symlink_must_end_in_an_upload() {
        assert_eq!(scan("a d/in>../a d/round>../../project/a", ".", "").unwrap(), "a d/in>../a d/round>./../a");
        let tree = "a ../big/x data>../big";
        assert!(scan(tree, ".", "").unwrap_err().to_string().contains("another `--upload \"data\"`"));
        assert_eq!(scan(tree, ". data", "").unwrap(), "a");
        assert_eq!(scan(tree, "data .", "").unwrap(), "data/x");
        assert_eq!(scan(tree, ". ../big", "").unwrap(), "a data>./big");
    }

    #[test]
    fn too_many_small_files_name_their_directory() {
        assert!(scan("a many/1 many/2 many/3 many/4", ".", "").is_ok());
        let error = scan("a many/1 many/2 many/3 many/4 many/5", ".", "").unwrap_err().to_string();
        assert!(
            error.contains("limit of 6 paths; its largest parts are \"many\" (6 paths), \"a\" (1 path)"),
            "{error}"
        );
    }
}
