//! Decides which files an upload contains, without reading them.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ffi::OsString;
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use file_tree::{Archive, END_BYTES, Entry, Kind, Limits, Root};
use nix::sys::stat::fstat;

use super::ignore::{Pattern, last_match};
use super::paths::Upload;
use super::progress::{count, size};
use super::receipt;
use super::rules::{Decision, GIT_IGNORE, OWN_IGNORE, Reason, Rules};

/// The paths that a message names as examples.
const EXAMPLES_MAX: usize = 8;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Tree(#[from] file_tree::Error),
    #[error(transparent)]
    IgnoreFile(file_tree::Error),
    #[error(
        "symlinks point outside the upload: {all}; send their content with --follow-links or another `--upload {first:?}`, or skip them with --exclude"
    )]
    Escapes { first: PathBuf, all: String },
    #[error(
        "cannot follow the symlink {link:?}, because {target:?} does not exist or contains the upload; skip it with --exclude"
    )]
    Unfollowable { link: PathBuf, target: PathBuf },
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
    pub follows_links: bool,
}

#[derive(Default)]
pub struct Scan {
    pub archive: Archive,
    skipped: BTreeMap<Reason, Examples>,
    /// The positions of the `--exclude` patterns that have matched.
    pub used_patterns: BTreeSet<usize>,
    pub warnings: BTreeSet<String>,
    /// Whether it has a file that Git does not track.
    pub has_untracked: bool,
}

/// A number of paths, and the first of them by rank, depth and name.
#[derive(Default)]
struct Examples(usize, BTreeSet<(bool, usize, String)>);

impl Examples {
    fn add(&mut self, path: &Path, is_directory: bool, is_notable: bool) {
        let shown = format!("{}{}", path.display(), if is_directory { "/" } else { "" });
        self.0 += 1;
        self.1.insert((!is_notable, path.iter().count(), shown));
        if self.1.len() > EXAMPLES_MAX {
            self.1.pop_last();
        }
    }

    fn text(&self) -> Option<String> {
        let paths: Vec<&str> = self.1.iter().map(|(_, _, path)| path.as_str()).collect();
        let more = if self.0 > paths.len() { format!(" and {} more", self.0 - paths.len()) } else { String::new() };
        (self.0 > 0).then(|| paths.join(", ") + &more)
    }
}

impl Scan {
    /// One line for each reason.
    pub fn skipped(&self) -> Vec<String> {
        self.skipped
            .iter()
            .filter_map(|(reason, paths)| Some(format!("skipped {} ({reason})", paths.text()?)))
            .collect()
    }
}

impl Selection {
    /// Whether a symlink that leaves the uploads is sent as its target.
    pub fn following_links(self, follows_links: bool) -> Selection {
        Selection { follows_links, ..self }
    }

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

struct Scanner<'a> {
    selection: &'a Selection,
    upload: &'a Upload,
    obeys_ignore_files: bool,
    /// The directories outside the uploads that are sent in place of symlinks.
    followed: Vec<Arc<Root>>,
    /// The symlinks that leave the uploads, and the first of them.
    escaping: (Examples, PathBuf),
    /// What is sent although Git ignores it, or although it is an untracked `.env`.
    private: Examples,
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
            followed: Vec::new(),
            escaping: Default::default(),
            private: Examples::default(),
            downloaded: HashSet::new(),
            own_output: streams.iter().flatten().map(|stat| (stat.st_dev as _, stat.st_ino)).collect(),
            total: (0, END_BYTES),
            parts: Vec::new(),
            scan: Scan::default(),
        };
        let (source, name) = (&upload.root.source, &upload.root.name);
        let metadata = source.metadata().map_err(file_tree::Error::reading(source))?;
        let rules = match metadata.is_dir() && obeys_ignore_files {
            true => Rules::above(source, &selection.cwd, &mut scanner.scan.warnings).map_err(Error::IgnoreFile)?,
            false => Rules::default(),
        };
        scanner.add(&upload.root, name, &metadata, rules)?;
        if let Some(all) = scanner.escaping.0.text() {
            return Err(Error::Escapes { first: scanner.escaping.1, all });
        }
        scanner.check_limits()?;
        scanner.scan.warnings.extend(scanner.private.text().map(|paths| {
            format!(
                "the upload has files that Git ignores or that may hold secrets: {paths}; skip them with --exclude or \
                 {OWN_IGNORE}, or confirm them there with !PATTERN"
            )
        }));
        Ok(scanner.scan)
    }

    /// `root` is the upload's, or that of a followed link. Rules see the path through the link.
    fn add(&mut self, root: &Arc<Root>, name: &Path, metadata: &Metadata, mut rules: Rules) -> Result<(), Error> {
        let path = &self.upload.root.source_of(name);
        if !name.as_os_str().is_empty() {
            let mut entry = Entry::new(root, name, metadata)?;
            if let Kind::Symlink(target) = &mut entry.kind {
                match self.link_target(root, name, target) {
                    Some(inside) => *target = inside,
                    None => return self.follow(name, target, &rules),
                }
            }
            self.push(entry)?;
        }
        if !metadata.is_dir() {
            self.scan.has_untracked |= !rules.tracks(path);
            return Ok(());
        }
        let children = file_tree::children(path)?;
        if self.obeys_ignore_files {
            rules.enter(path, &mut self.scan.warnings).map_err(Error::IgnoreFile)?;
        }
        if (*path != self.upload.root.source || *path == self.selection.cwd) && !receipt::holds_only_results(path) {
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
            let ((decision, inner), is_directory) = (self.decide(&path, &name, &metadata, &rules), metadata.is_dir());
            if let Decision::Skip(reason) = decision {
                self.scan.skipped.entry(reason).or_default().add(&self.upload.local(&name), is_directory, is_directory);
                continue;
            }
            if decision == Decision::SendIgnored
                || decision == Decision::Send && child == ".env" && !rules.tracks(&path)
            {
                self.private.add(
                    &self.upload.local(&name),
                    is_directory,
                    child.as_encoded_bytes().starts_with(b".env"),
                );
            }
            self.add(root, &name, &metadata, inner)?;
        }
        Ok(())
    }

    /// Also returns the rules for the path's content.
    fn decide(&mut self, path: &Path, name: &Path, metadata: &Metadata, rules: &Rules) -> (Decision, Rules) {
        let (Selection { excluded, collected, .. }, is_directory) = (self.selection, metadata.is_dir());
        let skip = |reason| (Decision::Skip(reason), Rules::default());
        // Otherwise an old local file would come back as a result.
        if collected.iter().any(|collected| name == Path::new(collected)) {
            return skip("collected");
        }
        if !is_directory && !metadata.is_file() && !metadata.is_symlink() {
            return skip("not a regular file");
        }
        if !excluded.is_empty() {
            let spellings = [path.strip_prefix(&self.upload.root.source).unwrap_or(name), &self.upload.local(name)];
            if let Some(at) = spellings.iter().filter_map(|path| last_match(excluded, path, is_directory)).max() {
                self.scan.used_patterns.insert(at);
                return if excluded[at].includes { (Decision::Include, rules.included()) } else { skip("--exclude") };
            }
        }
        let has = |marker| !metadata.is_file() && path.join(marker).exists();
        let default = match name.file_name().and_then(|name| name.to_str()) {
            _ if self.own_output.contains(&(metadata.dev(), metadata.ino())) => return skip("output of this command"),
            Some(".git") => Some("version control"),
            Some("__pycache__") => Some("bytecode cache"),
            Some(receipt::DIRECTORY) => Some("earlier download"),
            _ if has("pyvenv.cfg") || has("conda-meta") => Some("virtual environment"),
            _ if self.downloaded.contains(path) || is_directory && receipt::holds_only_results(path) => {
                Some("earlier download")
            }
            _ => None,
        };
        rules.decide(path, is_directory, default)
    }

    /// A link that stays in its root is kept. One that ends in anything else that is sent is rewritten to do so in the volume.
    fn link_target(&self, root: &Root, name: &Path, target: &Path) -> Option<PathBuf> {
        let parents = name.iter().count() - 1;
        let step = |depth: usize, component| match component {
            Component::Normal(_) => Some(depth + 1),
            Component::CurDir => Some(depth),
            Component::ParentDir => depth.checked_sub(1),
            _ => None,
        };
        if target.components().try_fold(parents - root.name.iter().count(), step).is_some() {
            return Some(target.to_owned());
        }
        let real = root.source_of(name).canonicalize().ok()?;
        self.selection.uploads.iter().rev().map(|upload| &upload.root).chain(&self.followed).find_map(|root| {
            let rest = real.strip_prefix(&root.source).ok()?;
            Some(Path::new(".").join("../".repeat(parents)).iter().chain(&root.name).chain(rest).collect())
        })
    }

    /// Adds the target of a link that leaves the uploads, if that is wanted. Git's rules end at the link.
    fn follow(&mut self, name: &Path, target: &Path, rules: &Rules) -> Result<(), Error> {
        let (link, own) = (self.upload.local(name), &self.upload.root);
        if !self.selection.follows_links {
            self.escaping.0.add(&link, false, false);
            if self.escaping.1.as_os_str().is_empty() {
                self.escaping.1 = link;
            }
            return Ok(());
        }
        let source = own.source_of(name).canonicalize().ok().filter(|real| !own.source.starts_with(real));
        let source = source.ok_or_else(|| Error::Unfollowable { link, target: target.to_owned() })?;
        let metadata = source.metadata().map_err(file_tree::Error::reading(&source))?;
        let root = Arc::new(Root { source, name: name.to_owned() });
        if metadata.is_dir() {
            self.followed.push(root.clone());
        }
        self.add(&root, name, &metadata, rules.without_git())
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
            follows_links: tree.contains("FOLLOW"),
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
    fn links_to_outside_data_are_named_together_or_followed() {
        let tree = ".gitignore=x ../big/x ../big/loop>../big ../one a>../big b>../one";
        assert!(scan(tree, ".", "").unwrap_err().to_string().contains("a, b; send their content with --follow-links"));
        assert_eq!(scan(&format!("FOLLOW {tree}"), ".", "").unwrap(), "FOLLOW a/loop>./../a a/x b");
        for tree in ["FOLLOW a>..", "FOLLOW a>../absent"] {
            assert!(matches!(scan(tree, ".", ""), Err(Error::Unfollowable { .. })));
        }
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
