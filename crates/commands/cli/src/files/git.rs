//! What only `git` can tell about a work tree: its tracked paths, and where its other ignore rules are.

use std::collections::HashSet;
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

pub struct Repository {
    root: PathBuf,
    /// The paths in the index and their parents, relative to the root.
    tracked: HashSet<PathBuf>,
    pub global_excludes: Option<PathBuf>,
    pub info_exclude: PathBuf,
    /// `core.ignoreCase`.
    pub ignores_case: bool,
}

/// In a submodule or a linked worktree, `.git` is a file.
pub fn is_root(directory: &Path) -> bool {
    directory.join(".git").is_file() || directory.join(".git/HEAD").exists()
}

impl Repository {
    /// Git's defaults, without any tracked path.
    pub fn assumed(root: &Path) -> Repository {
        let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
        let config = variable("XDG_CONFIG_HOME").or_else(|| Some(variable("HOME")?.join(".config")));
        Repository {
            root: root.to_owned(),
            tracked: HashSet::new(),
            global_excludes: config.map(|config| config.join("git/ignore")),
            info_exclude: root.join(".git/info/exclude"),
            ignores_case: false,
        }
    }

    pub fn read(root: &Path) -> io::Result<Repository> {
        let mut repository = Repository::assumed(root);
        let path = |line: Vec<u8>| line.strip_suffix(b"\n").map(|path| root.join(OsStr::from_bytes(path)));
        for name in git(root, &["ls-files", "-z"])?.split(|byte| *byte == 0) {
            for path in Path::new(OsStr::from_bytes(name)).ancestors() {
                if !repository.tracked.insert(path.to_owned()) {
                    break;
                }
            }
        }
        Ok(Repository {
            global_excludes: path(git(root, &["config", "--path", "core.excludesFile"])?)
                .or(repository.global_excludes),
            info_exclude: path(git(root, &["rev-parse", "--git-path", "info/exclude"])?).unwrap_or_default(),
            ignores_case: git(root, &["config", "--bool", "core.ignoreCase"])? == b"true\n",
            ..repository
        })
    }

    /// Whether it is a tracked file or a submodule, or a directory with one.
    pub fn tracks(&self, path: &Path) -> bool {
        path.strip_prefix(&self.root).is_ok_and(|name| self.tracked.contains(name))
    }
}

fn git(root: &Path, arguments: &[&str]) -> io::Result<Vec<u8>> {
    let mut command = Command::new("git");
    // `core.fsmonitor` would run a program that the repository names.
    command.args(["-c", "core.fsmonitor="]).args(arguments).current_dir(root).stdin(Stdio::null());
    // In a Git hook, these name the outer repository.
    for variable in ["GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE", "GIT_COMMON_DIR"] {
        command.env_remove(variable);
    }
    let output = command.output()?;
    match output.status.code() {
        Some(0) => Ok(output.stdout),
        // The key is not set.
        Some(1) if arguments[0] == "config" => Ok(Vec::new()),
        _ => Err(io::Error::other(
            String::from_utf8_lossy(&output.stderr).split_whitespace().collect::<Vec<_>>().join(" "),
        )),
    }
}
