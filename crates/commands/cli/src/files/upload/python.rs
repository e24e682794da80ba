//! Finds the files that `--python` needs in the uploads, before anything is sent.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};

use api::advice::quote;
use api::job_changes::escape;
use exit_code::Failure;
use file_tree::{Entry, Kind};
use python_launcher::{PROJECT, REQUIREMENTS};
use serde_json::Value;

use crate::files::paths::WORK;
use crate::files::scan::Selection;
use crate::workload::delivery::report;
use crate::workload::python::{self, IMAGE_PREFIX};

/// What a larger requirements file includes is checked only on the node.
const READ_BYTES_MAX: u64 = 1 << 20;

const PYPROJECT: &str = "pyproject.toml";
/// The Python executor's own uploads.
const EXECUTOR_DIRECTORY: &str = "/work/.raftsman";

/// Replaces the local paths of `--requirements` in a Pod's spec with those in the container, and names a project that
/// contains the local working directory.
pub fn locate(selection: &Selection, pod: &mut Value) -> Result<(), Failure> {
    let container = &mut pod["containers"][0];
    if !python::has_launcher(container) {
        return Ok(());
    }
    // The upload itself reports why a scan fails.
    let Some(files) = Files::new(selection, container) else { return Ok(()) };
    let command = python::user_command(container);
    let script = python::script_position(&command).map(|at| &command[at]);
    if let Some(script) = script.filter(|script| python::is_python_file(script) && !script.contains('$')) {
        let is_default_image = container["image"].as_str().is_some_and(|image| image.starts_with(IMAGE_PREFIX));
        files.require(&files.workdir, Path::new(script), !is_default_image || script.starts_with('/'))?;
    }
    for variable in container["env"].as_array_mut().into_iter().flatten().filter(|it| it["name"] == REQUIREMENTS) {
        let typed = variable["value"].as_str().unwrap_or_default().replace("$$", "$");
        let found: Result<Vec<_>, _> = typed.lines().map(|path| files.requirements(Path::new(path))).collect();
        variable["value"] = escape(&found?.join("\n")).into();
    }
    if let Some(project) = files.enclosing_project() {
        python::set_defaults(container, &[(PROJECT, &project.to_string_lossy())]);
    } else if !sets_any(container, &[REQUIREMENTS, "UV_PROJECT", "UV_NO_PROJECT"]) {
        files.warn_of_unused_project(script.map(Path::new));
    }
    files.warn_of_skipped_locks();
    Ok(())
}

fn sets_any(container: &Value, names: &[&str]) -> bool {
    let mut variables = container["env"].as_array().into_iter().flatten();
    variables.any(|variable| names.iter().any(|name| variable["name"] == *name))
}

/// The container's files, as far as they are known here.
struct Files<'a> {
    selection: &'a Selection,
    uploaded: BTreeMap<PathBuf, Entry>,
    volumes: Vec<PathBuf>,
    workdir: PathBuf,
    installs_client: bool,
}

impl<'a> Files<'a> {
    fn new(selection: &'a Selection, container: &Value) -> Option<Files<'a>> {
        let mut uploaded = BTreeMap::new();
        for upload in &selection.uploads {
            let archive = selection.scan(upload).ok()?.archive;
            uploaded.extend(archive.entries().iter().map(|entry| (Path::new(WORK).join(&entry.name), entry.clone())));
        }
        let mounts = container["volumeMounts"].as_array()?.iter().filter(|mount| mount["name"] != "work");
        let volumes = mounts.filter_map(|mount| mount["mountPath"].as_str()).chain(["/inputs"]);
        let workdir = container["workingDir"].as_str().unwrap_or("/").into();
        let mut variables = container["env"].as_array()?.iter();
        let installs_client = variables.any(|it| it["name"] == "RAFTSMAN_INSTALL_CLIENT" && it["value"] == "1");
        Some(Files { selection, uploaded, volumes: volumes.map(PathBuf::from).collect(), workdir, installs_client })
    }

    /// The absolute path of `typed`, unless the container certainly lacks it.
    fn require(&self, directory: &Path, typed: &Path, may_be_in_image: bool) -> Result<PathBuf, Failure> {
        let path = normalize(&directory.join(typed));
        let is_link = |path: &Path| self.uploaded.get(path).is_some_and(|it| matches!(it.kind, Kind::Symlink(_)));
        if self.uploaded.contains_key(&path)
            || directory.join(typed).ancestors().any(is_link)
            || self.volumes.iter().any(|volume| path.starts_with(volume))
            || may_be_in_image && (self.uploaded.is_empty() || !path.starts_with(WORK))
        {
            return Ok(path);
        }
        let problem = match (self.remedy_for_skipped(&path), self.place_of(typed)) {
            (Some(remedy), _) => format!("is skipped by the upload; {remedy}"),
            (None, Some(place)) => format!("is uploaded as {}; use that path", place.display()),
            _ if typed.is_file() => format!("is not uploaded; add --upload {}", quote(&typed.to_string_lossy())),
            _ if self.uploaded.is_empty() => "does not exist".to_owned(),
            _ => format!("does not exist: no --upload provides {}", path.display()),
        };
        Err(Failure::Usage(format!("{} {problem}", typed.display())))
    }

    /// Where a local file is in the container.
    fn place_of(&self, local: &Path) -> Option<&PathBuf> {
        let find = |source: PathBuf| self.uploaded.iter().find(|(_, entry)| entry.source() == source);
        Some(find(self.selection.cwd.join(local)).or_else(|| find(local.canonicalize().ok()?))?.0)
    }

    fn remedy_for_skipped(&self, path: &Path) -> Option<String> {
        let name = path.strip_prefix(WORK).ok().filter(|_| !self.uploaded.contains_key(path))?;
        let uploads = self.selection.uploads.iter().filter(|upload| name.starts_with(&upload.root.name));
        let local = uploads.map(|upload| upload.local(name)).find(|local| local.is_file())?;
        let destination = if local == name { String::new() } else { format!(":{}", name.display()) };
        Some(format!("add --upload {}", quote(&format!("{}{destination}", local.display()))))
    }

    /// The container's path of a requirements file. Also checks the files that it includes.
    fn requirements(&self, typed: &Path) -> Result<String, Failure> {
        let first = match self.place_of(typed) {
            Some(place) => place.clone(),
            None => self.require(&self.workdir, typed, typed.is_absolute() && !typed.exists())?,
        };
        let (mut pending, mut seen) = (vec![first.clone()], BTreeSet::new());
        while let Some(path) = pending.pop() {
            if !seen.insert(path.clone()) {
                continue;
            }
            let text = self.text(&path);
            if let Some(at) = text.lines().position(is_unnamed_client).filter(|_| !self.installs_client) {
                return Err(Failure::Usage(format!(
                    "line {} of {} would make every node compile raftsman; remove it, or write `raftsman @ URL`, which nodes skip",
                    at + 1,
                    path.strip_prefix(WORK).unwrap_or(&path).display()
                )));
            }
            for included in text.lines().filter_map(included) {
                pending.push(self.require(path.parent().unwrap_or(&path), included, included.is_absolute())?);
            }
        }
        Ok(first.display().to_string())
    }

    /// The place of the nearest project in or above the local working directory, as with `--upload ..` from `notebooks/`.
    /// `None` also if the task finds it from its own working directory.
    fn enclosing_project(&self) -> Option<&Path> {
        let mut upwards = self.selection.cwd.ancestors();
        let project = upwards.find_map(|directory| self.place_of(&directory.join(PYPROJECT)))?.parent()?;
        (!self.workdir.starts_with(project)).then_some(project)
    }

    /// Warns if the task would install nothing, although an upload is a project.
    fn warn_of_unused_project(&self, script: Option<&Path>) {
        let is_project = |directory: &Path| self.uploaded.contains_key(&directory.join(PYPROJECT));
        let script_path = script.map(|script| normalize(&self.workdir.join(script)));
        let starts = script_path.iter().filter(|_| script.is_some_and(Path::is_relative)).chain([&self.workdir]);
        let has_metadata = script_path.as_ref().is_some_and(|path| self.text(path).contains("# /// script"));
        if has_metadata || starts.flat_map(|start| start.ancestors()).any(is_project) {
            return;
        }
        let mut roots = self.selection.uploads.iter().map(|upload| Path::new(WORK).join(&upload.root.name));
        if let Some(root) = roots.find(|root| is_project(root) && !root.starts_with(EXECUTOR_DIRECTORY)) {
            let root = root.to_string_lossy();
            let variable = format!("UV_PROJECT={root}");
            let warning = format!(
                "{root}/{PYPROJECT} is not installed, because the command runs outside that project; add -e {}",
                quote(&variable)
            );
            report("Warning", &warning);
        }
    }

    /// The contents of an uploaded file, or nothing if it is large or is not text.
    fn text(&self, path: &Path) -> String {
        let entry = self.uploaded.get(path).filter(|entry| entry.kind == Kind::File && entry.size <= READ_BYTES_MAX);
        let bytes = entry.and_then(|entry| std::fs::read(entry.source()).ok()).unwrap_or_default();
        text_file::decode(&bytes).reject_nul().unwrap_or_default().to_owned()
    }

    fn warn_of_skipped_locks(&self) {
        let locks = self.uploaded.keys().filter_map(|path| match path.file_name()?.to_str()? {
            PYPROJECT => Some(path.with_file_name("uv.lock")),
            name => python::is_python_file(name).then(|| path.with_extension("py.lock")),
        });
        for remedy in locks.filter_map(|lock| self.remedy_for_skipped(&lock)) {
            report("Warning", &format!("the upload skips a lock file, so tasks may install other versions; {remedy}"));
        }
    }
}

/// The file that a line of requirements includes. URLs, variables and quoting are left to uv.
fn included(line: &str) -> Option<&Path> {
    let rest = ["--requirement", "--constraint", "-r", "-c"].iter().find_map(|flag| line.trim().strip_prefix(flag))?;
    let path = rest.split('#').next()?.trim_start_matches('=').trim();
    (!path.is_empty() && !path.contains([':', '$', '"', '\'', '\\', ' '])).then(|| Path::new(path))
}

/// Whether a line of requirements is the client's source without its name. uv must fetch that before it can exclude it.
fn is_unnamed_client(line: &str) -> bool {
    let source = line.split_whitespace().find(|word| !["-e", "--editable"].contains(word)).unwrap_or_default();
    let is_client = |part: &str| part.trim_end_matches('/').trim_end_matches(".git").ends_with("/raftsman");
    ["git+", "file:", "/", "."].iter().any(|start| source.starts_with(start))
        && (source.ends_with("#egg=raftsman")
            || !source.contains("subdirectory=") && source.split(['@', '#']).any(is_client)
            || Path::new(source).join("python/raftsman/_executor.py").is_file())
}

fn normalize(path: &Path) -> PathBuf {
    path.components().fold(PathBuf::new(), |path, component| match component {
        Component::ParentDir => path.parent().unwrap_or(&path).to_owned(),
        other => path.join(other),
    })
}
