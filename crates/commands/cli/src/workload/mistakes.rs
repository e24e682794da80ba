//! Warnings about flags that are valid, but probably not meant.

mod scripts;

use std::path::Path;

use api::advice::Command;
use api::job_changes::defaults::COMPLETIONS;
use api::job_changes::{EXPANDED, is_shell};
use proto::core_v1::PersistentVolumeClaim;

pub use scripts::in_scripts;

use super::template::TemplateArgs;
use crate::connection::Session;

/// The script in a command such as `sh -c SCRIPT`. To other programs, `-c` often means "config".
pub fn inline_script<'a>(command: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    command
        .skip_while(|word| !is_shell(word))
        .skip_while(|word| !is_script_flag(word))
        .find(|word| !word.starts_with('-'))
}

/// Such as `-c` or `-lc`.
pub fn is_script_flag(word: &str) -> bool {
    word.starts_with('-') && !word.starts_with("--") && word.ends_with('c')
}

/// Variables that will not have the expected value.
pub fn in_command(command: &[String]) -> Vec<String> {
    let uses = |word: &str, name: &str| word.contains(&format!("${name}")) || word.contains(&format!("${{{name}"));
    let mut warnings = Vec::new();
    let is_defined = command.iter().any(|word| word.contains("SLURM_ARRAY_TASK_ID="));
    if !is_defined && command.iter().any(|word| uses(word, "SLURM_ARRAY_TASK_ID")) {
        warnings.push("the command uses $SLURM_ARRAY_TASK_ID; here, the index is in $JOB_COMPLETION_INDEX".to_owned());
    }
    // What follows `-c`, or has spaces, may be a script.
    let plain =
        command.iter().take_while(|word| !is_script_flag(word)).filter(|word| !word.contains(char::is_whitespace));
    for name in EXPANDED
        .iter()
        .chain(&[COMPLETIONS, api::job_memory::VARIABLE])
        .filter(|name| plain.clone().any(|word| uses(word, name)))
    {
        warnings.push(format!("only a shell expands ${name}; as an argument, write '$({name})'"));
    }
    warnings
}

/// `--signal` goes to the first process. A shell dies of it, unless it has a trap or has replaced itself with the program.
pub fn signal_to_shell(template: &TemplateArgs, command: &[String]) -> Option<String> {
    let (signal, _) = template.signal.filter(|_| hides_signals(command))?;
    Some(format!(
        "--signal sends {signal} only to the shell, which does not pass it on and may exit early; \
         put `exec` before the last command, as in sh -c 'SETUP && exec PROGRAM'"
    ))
}

pub fn hides_signals(command: &[String]) -> bool {
    let Some(script) = inline_script(command.iter().map(String::as_str)) else { return false };
    let script = script.replace("&&", ";").replace("||", ";");
    !script.split([';', '\n']).any(|step| {
        let mut words =
            step.split_whitespace().skip_while(|word| word.contains('=') || ["then", "else"].contains(word));
        match (words.next(), words.next()) {
            // `exec 2>&1` only redirects, and each command of a pipeline runs in a subshell.
            (Some("exec"), Some(program)) => !program.contains(['<', '>']) && !step.contains('|'),
            (Some("trap"), _) => words.last() != Some("EXIT"),
            _ => false,
        }
    })
}

/// Docker would create the volume. The user may also have meant a relative path.
pub async fn missing_claims(template: &TemplateArgs, Session { client, namespace }: &Session) -> Vec<String> {
    let mut warnings = Vec::new();
    for name in template.volume.iter().map(|volume| &volume.source).filter(|source| !source.starts_with('/')) {
        if client.get::<PersistentVolumeClaim>(namespace, name).await.is_err_and(|error| error.is_not_found()) {
            let create = Command::new("raftsman volume create").arg(name).words("--size SIZE");
            warnings.push(format!("--volume: create the claim with {create}, or send a local directory with --upload"));
        }
    }
    warnings
}

pub fn missing_host_paths(template: &TemplateArgs) -> Vec<String> {
    let paths = template.volume.iter().map(|volume| &volume.source).filter(|source| source.starts_with('/'));
    let missing = paths.filter(|path| Path::new(path).try_exists().is_ok_and(|exists| !exists));
    let consequence = "if the node lacks it too, the command sees an empty directory";
    missing.map(|path| format!("--volume: {path} does not exist on this machine; {consequence}")).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_variable_that_nothing_expands_is_pointed_out() {
        for (command, count) in [
            ("sim|--seed=$JOB_COMPLETION_INDEX", 1),
            ("./sim.sh|${CRONJOB_SCHEDULED_TIME}", 1),
            ("sh|-c|sim $SLURM_ARRAY_TASK_ID", 1),
            ("sim|$(JOB_COMPLETION_INDEX)", 0),
            ("sh|-ec|./part-$JOB_COMPLETION_INDEX", 0),
        ] {
            let words: Vec<String> = command.split('|').map(str::to_owned).collect();
            assert_eq!(super::in_command(&words).len(), count, "{command}");
        }
    }

    #[test]
    fn a_shell_hides_signals_unless_it_execs_or_traps() {
        for (program, script, expected) in [
            ("sh", "a && b", true),
            ("/bin/bash", "exec 2>&1; a; b", true),
            ("sh", "exec a | tee log", true),
            ("sh", "trap 'rm x' EXIT; a", true),
            ("sh", "a && X=1 exec b 2>&1", false),
            ("sh", "trap 'kill -USR1 $!' USR1; a & wait", false),
            ("python3", "a; b", false),
        ] {
            assert_eq!(super::hides_signals(&[program, "-c", script].map(str::to_owned)), expected, "{script}");
        }
    }
}
