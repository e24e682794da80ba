//! Lists the entries of the collected paths of a volume, so that the archive is usable without the rest of the volume.
//!
//! | A symlink that | Becomes |
//! |---|---|
//! | Is a collected path | Its target |
//! | Ends in a collected path | A relative link |
//! | Ends at another regular file of the volume | That file |
//! | Ends anywhere else | The same link, with a warning |
//!
//! A [verbatim](Collector::verbatim) archive is for the same volume instead. It keeps every link, and adds what the links need.
//!
//! A process that writes to the volume can race with the resolution of links, so the caller must be confined to the volume.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use nix::errno::Errno;

use crate::entry::{Entry, Kind, Root, children, relative_name};
use crate::error::Error;

/// As in Linux.
const LINKS_MAX: usize = 40;
const EXAMPLES_MAX: usize = 3;

#[derive(Debug, Default)]
pub struct Warnings {
    /// For each kind: how many paths it applies to, and the first of them.
    kinds: BTreeMap<&'static str, (usize, Vec<String>)>,
    /// Whether the archive lacks data that the volume has.
    pub has_omissions: bool,
    /// Whether a collected path has no files, or a symlink's target in the volume is left out. What was meant may be elsewhere.
    pub has_gaps: bool,
}

impl Warnings {
    pub fn add(&mut self, what: &'static str, path: &Path) {
        let (total, examples) = self.kinds.entry(what).or_default();
        *total += 1;
        if examples.len() < EXAMPLES_MAX {
            examples.push(format!("{path:?}"));
        }
    }

    pub fn lines(&self) -> impl Iterator<Item = String> {
        // In reverse, "omitted ..." precedes "a ...", and survives when a message is cut.
        self.kinds.iter().rev().map(|(what, (total, examples))| match total - examples.len() {
            0 => format!("{what}: {}", examples.join(", ")),
            more => format!("{what}: {} and {more} more", examples.join(", ")),
        })
    }
}

#[derive(Debug, thiserror::Error)]
pub enum PathError {
    #[error("the collected path {0:?} does not exist")]
    Missing(PathBuf),
    #[error("the collected path {0:?} leads through a symlink that leaves the volume")]
    Escapes(PathBuf),
    #[error(transparent)]
    Tree(#[from] Error),
}

pub struct Collector {
    volume: PathBuf,
    /// Where containers see the volume. Absolute links are resolved against these.
    mounts: Vec<PathBuf>,
    /// The outermost collected paths, sorted.
    roots: Vec<Arc<Root>>,
    /// Whether an entry that has vanished or cannot be archived is a warning, instead of an error.
    is_lenient: bool,
    is_verbatim: bool,
}

impl Collector {
    pub fn new(volume: &Path, mounts: Vec<PathBuf>, is_lenient: bool) -> Collector {
        Collector { volume: volume.to_owned(), mounts, roots: Vec::new(), is_lenient, is_verbatim: false }
    }

    /// Lists `paths` under their real names, with the symlinks that lead to them, and the regular files that their symlinks
    /// lead to. A path that does not exist is left out.
    pub fn verbatim(volume: &Path, mounts: Vec<PathBuf>, paths: &[&Path]) -> Result<Collector, Error> {
        let mut collector = Collector { is_verbatim: true, ..Collector::new(volume, mounts, true) };
        let mut needed = Vec::new();
        for path in paths {
            let target = collector.trace(path, &mut needed);
            needed.extend(target.ok());
        }
        collector.add_in_place(needed)?;
        let mut needed = Vec::new();
        collector.walk(&mut Warnings::default(), |entry, _| {
            if matches!(entry.kind, Kind::Symlink(_)) {
                let target = collector.trace(&entry.name, &mut needed);
                needed.extend(target.ok().filter(|target| target.is_file()));
            }
            Ok(())
        })?;
        collector.add_in_place(needed)?;
        Ok(collector)
    }

    fn add_in_place(&mut self, sources: Vec<PathBuf>) -> Result<(), Error> {
        for source in sources {
            let name = source.strip_prefix(&self.volume).unwrap_or(&source).to_owned();
            self.roots.push(Arc::new(Root { name: relative_name(&name)?, source }));
        }
        self.keep_outermost();
        Ok(())
    }

    pub fn add(&mut self, path: &Path) -> Result<(), PathError> {
        self.roots.push(Arc::new(Root { source: self.resolve(path)?, name: relative_name(path)? }));
        self.keep_outermost();
        Ok(())
    }

    fn keep_outermost(&mut self) {
        self.roots.sort_by(|a, b| a.name.cmp(&b.name));
        self.roots.dedup_by(|inner, outer| inner.name.starts_with(&outer.name));
    }

    /// Calls `visit` with every entry, parents first.
    pub fn walk(
        &self,
        warnings: &mut Warnings,
        mut visit: impl FnMut(Entry, &mut Warnings) -> Result<(), Error>,
    ) -> Result<(), Error> {
        for root in &self.roots {
            let (mut pending, mut has_files) = (vec![root.name.clone()], false);
            while let Some(name) = pending.pop() {
                match self.entry(root, &name, warnings) {
                    Ok((entry, children)) => {
                        pending.extend(children.iter().rev().map(|child| name.join(child)));
                        has_files |= entry.kind != Kind::Directory;
                        if !name.as_os_str().is_empty() {
                            visit(entry, warnings)?;
                        }
                    }
                    Err(Error::Special(_)) if self.is_lenient || name != root.name => {
                        warnings.add("skipped FIFOs, sockets or devices", &name);
                    }
                    Err(error) if self.is_lenient && (is_absent(&error) || matches!(error, Error::Unsafe { .. })) => {
                        warnings.has_omissions = true;
                        warnings.add("omitted paths that have vanished or are too long", &name);
                    }
                    Err(error) => return Err(error),
                }
            }
            if !has_files {
                warnings.has_gaps = true;
                warnings.add("a collected path has no files", &root.name);
            }
        }
        Ok(())
    }

    fn entry(&self, root: &Arc<Root>, name: &Path, warnings: &mut Warnings) -> Result<(Entry, Vec<OsString>), Error> {
        let describe = |root: &Arc<Root>| {
            let path = root.source_of(name);
            Entry::new(root, name, &path.symlink_metadata().map_err(Error::reading(&path))?)
        };
        let (mut entry, path) = (describe(root)?, root.source_of(name));
        if let Kind::Symlink(target) = &entry.kind
            && !self.is_verbatim
        {
            let real = self.resolve(path.strip_prefix(&self.volume).unwrap_or(name)).ok();
            let is_in_place = path == self.volume.join(name);
            match (real.as_ref().and_then(|real| self.name_of(real)), real) {
                (Some(_), _) if is_in_place && self.stays_collected(name, target) => {}
                (Some(collected), _) => entry.kind = Kind::Symlink(relative_target(name, &collected)),
                (None, Some(source)) if source.is_file() => {
                    entry = describe(&Arc::new(Root { source, name: name.to_owned() }))?;
                }
                (_, real) => {
                    warnings.has_gaps |= real.is_some();
                    warnings.add(
                        "a symlink is stored without its target if that is missing, outside the volume, or a directory \
                         that is not collected",
                        name,
                    );
                }
            }
        }
        let children = if entry.kind == Kind::Directory { children(&path)? } else { Vec::new() };
        Ok((entry, children))
    }

    /// The name in the archive of a path without symlinks.
    fn name_of(&self, real: &Path) -> Option<PathBuf> {
        self.roots.iter().find_map(|root| Some(root.name.iter().chain(real.strip_prefix(&root.source).ok()?).collect()))
    }

    /// Whether a target is relative, and names a collected path.
    fn stays_collected(&self, link: &Path, target: &Path) -> bool {
        let mut end = link.parent().unwrap_or(link).to_owned();
        for component in target.components() {
            match component {
                Component::Normal(part) => end.push(part),
                Component::CurDir => {}
                Component::ParentDir if end.pop() => {}
                _ => return false,
            }
        }
        self.roots.iter().any(|root| end.starts_with(&root.name))
    }

    /// The path on disk, without symlinks, that a container would reach by this path within the volume.
    fn resolve(&self, path: &Path) -> Result<PathBuf, PathError> {
        self.trace(path, &mut Vec::new())
    }

    /// The same, and adds the symlinks on the way to `followed`.
    fn trace(&self, path: &Path, followed: &mut Vec<PathBuf>) -> Result<PathBuf, PathError> {
        let parts = |path: &Path| path.iter().rev().filter(|part| *part != ".").map(OsString::from).collect::<Vec<_>>();
        let (missing, escapes) = (|| PathError::Missing(path.to_owned()), || PathError::Escapes(path.to_owned()));
        let (mut pending, mut real, mut links) = (parts(path), self.volume.clone(), 0);
        while let Some(part) = pending.pop() {
            if part == "/" || part == ".." && real == self.volume {
                return Err(escapes());
            } else if part == ".." {
                real.pop();
                continue;
            }
            let next = real.join(part);
            match next.read_link() {
                Err(error) if error.raw_os_error() == Some(Errno::EINVAL as i32) => real = next,
                Err(error) => {
                    let error = Error::reading(&next)(error);
                    return Err(if is_absent(&error) { missing() } else { error.into() });
                }
                Ok(_) if links == LINKS_MAX => return Err(missing()),
                Ok(target) => {
                    links += 1;
                    followed.push(next);
                    let mounts = self.mounts.iter().filter(|mount| mount.is_absolute());
                    let inside = mounts.filter_map(|mount| target.strip_prefix(mount).ok());
                    let inside = inside.min_by_key(|rest| rest.as_os_str().len());
                    if inside.is_some() {
                        real.clone_from(&self.volume);
                    }
                    pending.extend(parts(inside.unwrap_or(&target)));
                }
            }
        }
        let must_be_directory = path.as_os_str().as_encoded_bytes().ends_with(b"/");
        if must_be_directory && !real.is_dir() { Err(missing()) } else { Ok(real) }
    }
}

fn is_absent(error: &Error) -> bool {
    let Error::Read { source, .. } = error else { return false };
    matches!(source.raw_os_error().map(Errno::from_raw), Some(Errno::ENOENT | Errno::ENOTDIR | Errno::ENAMETOOLONG))
}

/// The shortest target for a link to `end`. Both are names in one archive.
fn relative_target(link: &Path, end: &Path) -> PathBuf {
    let directory = link.parent().unwrap_or(link);
    let shared = directory.iter().zip(end).take_while(|(a, b)| a == b).count();
    let up = directory.iter().skip(shared).map(|_| Component::ParentDir.as_os_str());
    let target: PathBuf = up.chain(end.iter().skip(shared)).collect();
    if target.as_os_str().is_empty() { ".".into() } else { target }
}
