//! `--python`, `--requirements`, `--extra`, `--group` and `--cache`.
//!
//! The script of `python_launcher` prepares each task. It inspects the files on the node, so a retry with other uploads needs
//! no other template.

mod cluster;

use std::path::{Path, PathBuf};

use api::job_changes::escape;
use exit_code::Failure;
use proto::batch_v1::JobSpec;
use python_launcher::{self as launcher, COMMAND as LAUNCHER, RESERVED, SETTINGS_NAME, UV_VERSION};
use serde_json::{Value, json};

use super::heading;
use super::sweep::is_name;

/// The repository of the default image.
pub const IMAGE_PREFIX: &str = "astral/uv:";

const SELECTION_NAME_BYTES_MAX: usize = 100;

/// uv and Poetry key the environments in their caches by path, and all Jobs use /work. So those stay private.
const CACHE_VARIABLES: [(&str, &str); 3] =
    [("XDG_CACHE_HOME", "/cache"), ("UV_CACHE_DIR", "/.task/uv"), ("POETRY_VIRTUALENVS_PATH", "/.task/poetry")];
/// Hard links fail across mounts, and uv would then copy every package.
const PYTHON_VARIABLES: [(&str, &str); 3] =
    [("PYTHONUNBUFFERED", "1"), ("UV_LINK_MODE", "symlink"), ("UV_PYTHON_DOWNLOADS", "never")];

#[derive(Debug, clap::Args)]
#[command(mut_args(optional_image))]
pub struct PythonArgs {
    /// Run the command in a virtual environment of this Python version, such as 3.13, with the dependencies of the script
    /// (PEP 723) or of pyproject.toml. Implies --cache. Without --image, it uses the namespace's default image, or else uv's
    #[arg(long, value_name = "VERSION", value_parser = version, requires = "command", conflicts_with = "keep_entrypoint")]
    #[arg(help_heading = heading::CONTAINER)]
    python: Option<String>,
    /// Also install the packages in this requirements file, which must be part of an --upload. Repeatable
    #[arg(long, value_name = "FILE", value_parser = file, requires = "python", help_heading = heading::CONTAINER)]
    requirements: Vec<String>,
    /// Also install this extra of the project in pyproject.toml. Repeatable
    #[arg(long = "extra", value_name = "NAME", value_delimiter = ',', value_parser = selection_name, requires = "python")]
    #[arg(help_heading = heading::CONTAINER)]
    extras: Vec<String>,
    /// Also install this dependency group of the project in pyproject.toml. Repeatable
    #[arg(long = "group", value_name = "NAME", value_delimiter = ',', value_parser = selection_name, requires = "python")]
    #[arg(help_heading = heading::CONTAINER)]
    groups: Vec<String>,
    /// Mount /cache as $XDG_CACHE_HOME. On each node, the namespace's tasks with the same image and user share it. It may be
    /// empty at any start
    #[arg(long, help_heading = heading::FILES)]
    cache: bool,
}

/// `cron import` has `--image` but no `--python`, so the flag itself cannot declare this.
fn optional_image(arg: clap::Arg) -> clap::Arg {
    if arg.get_id() == "image" { arg.required(false).required_unless_present("python") } else { arg }
}

fn version(text: &str) -> Result<String, &'static str> {
    let known = (9..100).map(|minor| format!("3.{minor}")).find(|version| version == text);
    known.ok_or("expected 3.9 or later, without a patch number, such as 3.13")
}

fn file(text: &str) -> Result<String, &'static str> {
    let is_path = !["", "-"].contains(&text) && !text.contains('\n') && !text.contains("://");
    is_path.then(|| text.to_owned()).ok_or("expected the path of a file, such as requirements.txt")
}

/// The name of an extra or a dependency group.
fn selection_name(text: &str) -> Result<String, String> {
    let is_alphanumeric = |character: char| character.is_ascii_alphanumeric();
    let is_valid = text.len() <= SELECTION_NAME_BYTES_MAX
        && text.starts_with(is_alphanumeric)
        && text.ends_with(is_alphanumeric)
        && text.chars().all(|character| is_alphanumeric(character) || "-_.".contains(character));
    is_valid.then(|| text.to_owned()).ok_or_else(|| {
        format!("expected a name from pyproject.toml: up to {SELECTION_NAME_BYTES_MAX} letters and digits, with -, _ or . between them")
    })
}

impl PythonArgs {
    /// The default image. Unlike the slim variant, it has Git and a compiler for packages without wheels.
    pub fn image(&self) -> Option<String> {
        self.python.as_ref().map(|version| format!("{IMAGE_PREFIX}{UV_VERSION}-python{version}-trixie"))
    }

    /// Changes the `spec` of a Job. The user's variables take precedence.
    pub fn apply(&self, spec: &mut Value) {
        if self.python.is_none() && !self.cache {
            return;
        }
        let pod = &mut spec["template"]["spec"];
        mount(pod, json!({"name": "cache", "nodeCache": {}}), "/cache");
        // Not /work, which may be collected, and not /tmp, which tasks on the host's root share.
        mount(pod, json!({"name": "task", "emptyDir": {}}), "/.task");
        set_defaults(&mut pod["containers"][0], &CACHE_VARIABLES);
        let Some(version) = &self.python else { return };

        let container = &mut pod["containers"][0];
        let mut command = user_command(container);
        if command.first().is_some_and(|word| is_python_file(word) || word.starts_with('-')) {
            command.insert(0, "python".to_owned());
        }
        let script = script_position(&command).map(|at| at.to_string()).unwrap_or_default();
        let volumes = work_volumes(container);
        set_defaults(container, &PYTHON_VARIABLES);
        set_defaults(
            container,
            &[
                ("UV_PYTHON", version),
                (launcher::WORK_VOLUMES, &volumes),
                (launcher::REQUIREMENTS, &self.requirements.join("\n")),
                (launcher::EXTRAS, &self.extras.join(" ")),
                (launcher::GROUPS, &self.groups.join(" ")),
                (launcher::SCRIPT_ARGUMENT, &script),
            ],
        );
        container["command"] = json!(LAUNCHER);
        container["args"] = json!(command);

        // The node reads these when a Pod starts, so a CronJob follows their changes, and no password is stored in a Job.
        let config_map = json!({"name": "python-configmap", "configMap": {"name": SETTINGS_NAME, "optional": true}});
        mount(pod, config_map, launcher::CONFIG_MAP_PATH);
        let secret = json!({"name": "python-secret", "secret": {"secretName": SETTINGS_NAME, "optional": true}});
        mount(pod, secret, launcher::SECRET_PATH);
    }
}

/// The user's volumes in /work, one per line.
fn work_volumes(container: &Value) -> String {
    let paths = container["volumeMounts"].as_array().into_iter().flatten().filter_map(|it| it["mountPath"].as_str());
    let paths = paths.map(|path| PathBuf::from_iter(Path::new(path))).filter(|path| path.starts_with("/work"));
    Vec::from_iter(paths.map(|path| path.display().to_string())).join("\n")
}

/// If the Job has the launcher, rejects those of the user's variables that would not reach the command.
pub fn check_variables(job: Option<&JobSpec>, names: impl IntoIterator<Item: AsRef<str>>) -> Result<(), Failure> {
    let pod = job.and_then(|job| job.template.as_ref()?.spec.as_ref());
    if !pod.is_some_and(|pod| pod.containers.iter().any(|container| container.command == LAUNCHER)) {
        return Ok(());
    }
    for name in names {
        let name = name.as_ref();
        let problem = if RESERVED.contains(&name) {
            "sets it itself"
        } else if !is_name(name) {
            "starts the command from a shell, which drops such a name"
        } else {
            continue;
        };
        return Err(Failure::Usage(format!(
            "cannot set the variable {name}, because --python {problem}; remove or rename it"
        )));
    }
    Ok(())
}

pub fn has_launcher(container: &Value) -> bool {
    container["command"] == json!(LAUNCHER)
}

/// The container's `command`, or what the launcher runs.
pub fn user_command(container: &Value) -> Vec<String> {
    let field = if has_launcher(container) { "args" } else { "command" };
    serde_json::from_value(container[field].clone()).unwrap_or_default()
}

pub fn is_python_file(word: &str) -> bool {
    word.ends_with(".py")
}

/// The word that may be a script with inline metadata: the file that Python runs, or a program given by its path.
pub fn script_position(command: &[String]) -> Option<usize> {
    let program = command.first()?;
    if program.trim_end_matches(|c: char| c.is_ascii_digit() || c == '.') != "python" {
        return program.contains('/').then_some(0);
    }
    let mut at = 1;
    while let Some(options) = command.get(at)?.strip_prefix('-') {
        at += match options.trim_start_matches(|letter| !"cmWX".contains(letter)) {
            rest if options.is_empty() || rest.starts_with(['c', 'm']) => return None,
            "W" | "X" => 2,
            _ => 1,
        };
    }
    Some(at)
}

fn mount(pod: &mut Value, volume: Value, path: &str) {
    push(&mut pod["containers"][0]["volumeMounts"], json!({"name": volume["name"], "mountPath": path}));
    push(&mut pod["volumes"], volume);
}

/// Sets those variables that have a value, and that the container does not set yet.
pub fn set_defaults(container: &mut Value, variables: &[(&str, &str)]) {
    for (name, value) in variables.iter().filter(|(_, value)| !value.is_empty()) {
        if container["env"].as_array().into_iter().flatten().all(|variable| variable["name"] != *name) {
            push(&mut container["env"], json!({"name": name, "value": escape(value)}));
        }
    }
}

/// Appends to a list that may be null.
pub fn push(list: &mut Value, item: Value) {
    *list = list.as_array().into_iter().flatten().cloned().chain([item]).collect();
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_default_image_has_the_uv_that_the_tests_use() {
        let pins = include_str!("../../../../../scripts/python.sh");
        assert!(pins.contains(&format!(" uv=={} ", super::UV_VERSION)));
    }

    #[test]
    fn the_script_follows_the_options_of_python() {
        for (command, expected) in [
            ("python a.py b.py", Some(1)),
            ("python3.13 -uX importtime -Wonce a.py", Some(4)),
            ("./tool a.py", Some(0)),
            ("python -um pytest a.py", None),
            ("python -c code a.py", None),
            ("python - a.py", None),
            ("python -u", None),
            ("pytest a.py", None),
        ] {
            let words = Vec::from_iter(command.split(' ').map(str::to_owned));
            assert_eq!(super::script_position(&words), expected, "{command}");
        }
    }
}
