//! The ignore rules that are in force in one directory: those of `.raftsmanignore` files, or else Git's.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use super::git::{self, Repository};
use super::ignore::{self, Pattern, last_match};

pub const OWN_IGNORE: &str = ".raftsmanignore";
pub const GIT_IGNORE: &str = ".gitignore";

/// The name of the rules that skip a path.
pub type Reason = &'static str;

struct IgnoreFile {
    directory: PathBuf,
    name: Reason,
    patterns: Vec<Pattern>,
    ignores_case: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    Send,
    /// A `!` pattern includes it.
    Include,
    /// Git ignores it, but a `.raftsmanignore` has replaced Git's rules.
    SendIgnored,
    Skip(Reason),
    /// An ignored directory with tracked files.
    OnlyTracked,
}

/// Both lists are in rising precedence.
#[derive(Clone, Default)]
pub struct Rules {
    own: Vec<Rc<IgnoreFile>>,
    git: Vec<Rc<IgnoreFile>>,
    repository: Option<Rc<Repository>>,
    /// Git ignores this directory, and with it all that is not tracked.
    ignored: Option<Reason>,
    /// The same for a rule of Raftsman's, which a `.raftsmanignore` does not replace.
    skipped: Option<Reason>,
}

impl Rules {
    /// The rules that reach a directory from its parents, up to the repository's root or else to `cwd`. They do not apply to a
    /// directory that they ignore, because it was named explicitly.
    pub fn above(directory: &Path, cwd: &Path, warnings: &mut BTreeSet<String>) -> Result<Rules, file_tree::Error> {
        let (ancestors, mut rules): (Vec<&Path>, _) = (directory.ancestors().collect(), Rules::default());
        let repository = ancestors.iter().position(|directory| directory.join(".git").exists());
        let top = repository.or_else(|| ancestors.iter().position(|directory| *directory == cwd));
        for level in (0..top.unwrap_or(0)).rev() {
            rules.enter(ancestors[level + 1], warnings)?;
            match rules.decide(ancestors[level], true, None).0 {
                Decision::Skip(_) | Decision::OnlyTracked => {
                    rules = Rules { repository: rules.repository, ..Rules::default() }
                }
                Decision::Send | Decision::Include | Decision::SendIgnored => {}
            }
        }
        Ok(rules)
    }

    /// Adds the directory's own rules.
    pub fn enter(&mut self, directory: &Path, warnings: &mut BTreeSet<String>) -> Result<(), file_tree::Error> {
        let read = |path: &Path, name, ignores_case| {
            let patterns = ignore::read(path, ignores_case).map_err(file_tree::Error::reading(path))?;
            Ok::<_, file_tree::Error>(IgnoreFile { directory: directory.to_owned(), name, patterns, ignores_case })
        };
        if directory.join(OWN_IGNORE).is_file() {
            self.own.push(Rc::new(read(&directory.join(OWN_IGNORE), OWN_IGNORE, false)?));
        }
        let mut files = Vec::new();
        if git::is_root(directory) {
            // A submodule has only its own rules.
            if self.tracks(directory) {
                *self = self.without_git();
            }
            let repository = Repository::read(directory).unwrap_or_else(|error| {
                warnings.insert(format!(
                    "cannot run git in {directory:?} ({error}), so the upload may differ from what Git tracks and \
                     ignores; check it with --dry-run"
                ));
                Repository::assumed(directory)
            });
            files.extend(repository.global_excludes.clone().map(|path| (path, "Git's global excludes")));
            files.push((repository.info_exclude.clone(), ".git/info/exclude"));
            self.repository = Some(Rc::new(repository));
        }
        files.push((directory.join(GIT_IGNORE), GIT_IGNORE));
        for (path, name) in files.into_iter().filter(|(path, _)| path.is_file()) {
            match read(&path, name, self.repository.as_ref().is_some_and(|it| it.ignores_case)) {
                Ok(mut file) => {
                    // To Git, such a pattern matches nothing.
                    let is_void = |pattern: &Pattern| pattern.text.trim_start_matches('!').starts_with("./");
                    file.patterns.retain(|pattern| self.repository.is_none() || !is_void(pattern));
                    self.git.push(Rc::new(file));
                }
                Err(error) if self.own.is_empty() => return Err(error),
                Err(error) => drop(warnings.insert(error.to_string())),
            }
        }
        Ok(())
    }

    pub fn without_git(&self) -> Rules {
        Rules { own: self.own.clone(), ..Rules::default() }
    }

    /// For the content of a directory that `--exclude '!PATTERN'` includes.
    pub fn included(&self) -> Rules {
        Rules { ignored: None, skipped: None, ..self.clone() }
    }

    pub fn tracks(&self, path: &Path) -> bool {
        self.repository.as_ref().is_some_and(|repository| repository.tracks(path))
    }

    /// Decides about a child of this directory, and returns the rules that its content inherits. `default` is the reason for
    /// which it is skipped without any ignore file.
    pub fn decide(&self, path: &Path, is_directory: bool, default: Option<Reason>) -> (Decision, Rules) {
        let by_git = || matching(&self.git, path, is_directory).filter(|(_, includes)| !includes).map(|(name, _)| name);
        let (ignored, skipped) = (self.ignored.or_else(by_git), self.skipped.or(default));
        let (is_tracked, reason) = (self.tracks(path), skipped.or(ignored.filter(|_| self.own.is_empty())));
        let decision = match (reason, matching(&self.own, path, is_directory)) {
            (Some(reason), _) if !is_tracked => Decision::Skip(reason),
            (_, Some((name, false))) => Decision::Skip(name),
            (Some(_), _) if is_directory => Decision::OnlyTracked,
            (_, Some((_, true))) => Decision::Include,
            _ if ignored.is_some() && !is_tracked => Decision::SendIgnored,
            _ => Decision::Send,
        };
        match decision {
            // One warning covers the whole directory.
            Decision::SendIgnored => (decision, self.without_git()),
            Decision::Include if ignored.is_some() => (decision, self.without_git()),
            _ => (decision, Rules { ignored, skipped, ..self.clone() }),
        }
    }
}

/// The file whose pattern decides, and whether that includes the path.
fn matching(files: &[Rc<IgnoreFile>], path: &Path, is_directory: bool) -> Option<(Reason, bool)> {
    files.iter().rev().find_map(|file| {
        let name = path.strip_prefix(&file.directory).ok()?;
        let lower = file.ignores_case.then(|| PathBuf::from(name.as_os_str().to_ascii_lowercase()));
        let at = last_match(&file.patterns, lower.as_deref().unwrap_or(name), is_directory)?;
        Some((file.name, file.patterns[at].includes))
    })
}
