//! Warnings about the scripts that a command runs: `#SBATCH` lines and CRLF line endings.
//!
//! This is a heuristic. It looks up the words of the command, and of the shell scripts that it finds, among the local files.

use std::collections::BTreeSet;
use std::io::Read;
use std::path::{Path, PathBuf};

use file_tree::Root;
use serde_json::Value;

use super::{inline_script, is_shell};
use crate::workload::{python, values};

const SCRIPTS_MAX: usize = 32;
const SCRIPT_BYTES_MAX: u64 = 64 << 10;
/// Words after which the program is still to come.
const PREFIXES: &str = "do else env exec if mpiexec mpirun nice nohup pipefail run then time timeout uv";

/// `pod` is the Pod's spec, and `uploads` are the contents of its `files` volume.
pub fn in_scripts(pod: &Value, uploads: &[&Root]) -> Vec<String> {
    let (container, roots) = (&pod["containers"][0], local_roots(pod, uploads));
    let command = items(&container["command"]).filter(|_| !python::has_launcher(container));
    let words = command.chain(items(&container["args"])).filter_map(Value::as_str);
    let inline = inline_script(words.clone());
    let mut steps = Vec::from_iter(inline.into_iter().flat_map(split).rev());
    steps.push(words.map(str::to_owned).collect());
    let mut directory = PathBuf::from(container["workingDir"].as_str().unwrap_or("/"));
    let (mut seen, mut warnings) = (BTreeSet::new(), Vec::new());
    while let Some(step) = steps.pop().filter(|_| seen.len() < SCRIPTS_MAX) {
        let (name, is_for_shell, is_executed) = match operands(&step)[..] {
            ["cd", path, ..] => {
                directory.push(path);
                continue;
            }
            [shell, name, ..] if is_shell(shell) || [".", "source"].contains(&shell) => (name, true, false),
            [python, name, ..] if python.starts_with("python") => (name, false, false),
            [name, ..] => (name, name.ends_with(".sh"), step[0] != "uv" || !name.ends_with(".py")),
            [] => continue,
        };
        let path = directory.join(name);
        let Some(text) = read(&path, &roots).filter(|_| seen.insert(path)) else { continue };
        let shebang = text.split('\n').next().filter(|line| is_executed && line.starts_with("#!")).unwrap_or_default();
        let is_for_shell = is_for_shell || shebang.split_whitespace().any(is_shell);
        // Other interpreters accept CRLF, but the kernel takes the CR for a part of their name.
        let has_crlf = shebang.ends_with('\r') || (is_for_shell && text.contains("\r\n"));
        warnings.extend(has_crlf.then(|| crlf(name)).into_iter().chain(sbatch(name, &text)));
        steps.extend(split(if is_for_shell { &text } else { "" }).rev());
    }
    warnings
}

/// The program and its arguments, without options, assignments, wrappers and their numbers.
fn operands(step: &[String]) -> Vec<&str> {
    let is_prefix = |word: &str| PREFIXES.split(' ').any(|it| it == word) || values::seconds(word).is_ok();
    step.iter().map(String::as_str).filter(|it| !it.starts_with('-') && !it.contains('=') && !is_prefix(it)).collect()
}

fn items(list: &Value) -> impl Iterator<Item = &Value> + Clone {
    list.as_array().into_iter().flatten()
}

/// The words of each simple command.
fn split(script: &str) -> impl DoubleEndedIterator<Item = Vec<String>> {
    let steps = script
        .lines()
        .filter(|line| !line.trim_start().starts_with('#'))
        .flat_map(|line| line.split([';', '&', '|', '(', ')']));
    steps.map(|step| step.split_whitespace().map(|word| word.replace(['"', '\''], "")).collect())
}

/// The local sources of the container's paths. A host path is often a shared file system.
fn local_roots(pod: &Value, uploads: &[&Root]) -> Vec<Root> {
    let mut roots = Vec::new();
    for mount in items(&pod["containers"][0]["volumeMounts"]) {
        let at = Path::new(mount["mountPath"].as_str().unwrap_or_default());
        let volume = items(&pod["volumes"]).find(|volume| volume["name"] == mount["name"]).unwrap_or(&Value::Null);
        roots.extend(volume["hostPath"]["path"].as_str().map(|path| Root { source: path.into(), name: at.into() }));
        let uploads = uploads.iter().filter(|_| volume["files"].is_object());
        roots.extend(uploads.map(|root| Root { source: root.source.clone(), name: at.join(&root.name) }));
    }
    roots
}

/// The beginning of a text file.
fn read(path: &Path, roots: &[Root]) -> Option<String> {
    let mut sources = roots.iter().rev().filter(|root| path.starts_with(&root.name)).map(|root| root.source_of(path));
    let mut bytes = Vec::new();
    std::fs::File::open(sources.find(|it| it.is_file())?).ok()?.take(SCRIPT_BYTES_MAX).read_to_end(&mut bytes).ok()?;
    text_file::decode(&bytes).reject_nul().ok().map(str::to_owned)
}

fn crlf(name: &str) -> String {
    format!(
        "{name} has Windows (CRLF) line endings, which cause errors such as \"no such file or directory\" on Linux; \
         save it with LF endings, or convert it with dos2unix"
    )
}

fn sbatch(name: &str, text: &str) -> Option<String> {
    text.lines().any(|line| line.starts_with("#SBATCH")).then(|| {
        format!(
            "the #SBATCH lines of {name} have no effect; use flags such as --array N (with $JOB_COMPLETION_INDEX, from 0), \
             --cpu, --memory, --gpus, --task-timeout and --queue"
        )
    })
}
