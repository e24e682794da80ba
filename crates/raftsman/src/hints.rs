//! Adds the right form to a usage error that comes from the habits of Slurm, Docker or cron.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, ArgMatches, Command};
use exit_code::Failure;

/// Words separated by spaces, and the tip for each of them.
type Tips = &'static [(&'static str, &'static str)];

/// After `raftsman` or `raftsman job`.
const COMMANDS: Tips = &[
    ("sbatch qsub", "use `raftsman job run --detach --upload . --image IMAGE -- ./SCRIPT`"),
    ("srun start create", "use `raftsman job run --image IMAGE -- COMMAND`"),
    ("salloc shell", "use `raftsman job run -it --image IMAGE -- sh`"),
    ("apply", "use `raftsman job submit FILE` to create objects, or `kubectl apply` to update them"),
    ("squeue qstat ps queue container", "use `raftsman job list`"),
    (
        "status info show describe inspect scontrol sstat seff stats top",
        "use `raftsman job get NAME` for the state, or `raftsman job why NAME` for the details",
    ),
    ("scancel qdel kill stop rm remove", "use `raftsman job cancel NAME`"),
    ("sacct", "use `raftsman job history`"),
    ("sreport", "use `raftsman usage`"),
    ("sinfo", "use `raftsman node list` or `raftsman queue list`"),
    ("hold", "use `raftsman job suspend NAME`"),
    ("release unpause", "use `raftsman job resume NAME`"),
    ("requeue restart rerun", "use `raftsman job retry NAME`, with --rerun if it has succeeded"),
    ("tail", "use `raftsman job logs --follow NAME`"),
    ("attach sattach", "use `raftsman job attach NAME` for a shell, or `raftsman job logs --follow NAME`"),
    ("exec ssh", "use `raftsman job exec NAME -it -- COMMAND`"),
    ("forward port-forward port tunnel", "use `raftsman job forward NAME PORT`"),
    ("cp results", "use `raftsman job download NAME` for the files that --collect has stored"),
    ("build push", "Raftsman builds no images; `raftsman job run --upload .` runs your code in an existing one"),
    ("rmi", "use `raftsman image remove NAME`"),
    ("crontab scrontab", "use `raftsman cron import FILE --image IMAGE`, or `raftsman cron list`"),
];

/// After `raftsman cron`.
const CRON_COMMANDS: Tips = &[
    ("-l ps status show describe why", "use `raftsman cron list`, or `raftsman cron history NAME` for the runs"),
    (
        "-e edit update",
        "use `raftsman cron create NAME --replace ...`, `kubectl edit cronjob NAME`, or `raftsman cron import FILE --image IMAGE --apply --prune`",
    ),
    ("-r rm remove cancel", "use `raftsman cron delete NAME`"),
    ("add new", "use `raftsman cron create NAME --schedule '0 2 * * *' --image IMAGE -- COMMAND`"),
    ("disable stop", "use `raftsman cron pause NAME`"),
    ("enable unpause", "use `raftsman cron resume NAME`"),
    ("trigger start", "use `raftsman cron run NAME`"),
];

/// In the commands that build a Job from flags.
const WORKLOAD_FLAGS: Tips = &[
    ("--time -t", "use `--task-timeout 10m` to limit each task, or `--timeout 10m` for the whole Job"),
    ("--mem --mem-per-cpu --mem-per-gpu -m", "use `--memory 4Gi`, which applies to each task"),
    ("--cpus-per-task -c", "use `--cpu N`"),
    ("--gres --gpus-per-task --gpus-per-node -G", "use `--gpus N`"),
    ("--job-name -J", "use `--name NAME`"),
    ("--partition", "use `--queue NAME` for a quota, or `--node-selector KEY=VALUE` for a set of nodes"),
    ("-p", "for a partition, use `--queue NAME`; for a port, use `--forward PORT` of `raftsman job run`"),
    (
        "--publish -P --expose",
        "use `--forward PORT` of `raftsman job run`, `raftsman job forward NAME PORT`, or a Service",
    ),
    ("--qos --nice --priority", "use `--priority-class NAME`"),
    ("--account -A", "use `--namespace NAME`"),
    ("--dependency", "use `--after NAME` for afterok, NAME=Failed for afternotok, or NAME=Finished for afterany"),
    ("-a", "use `--array N`"),
    ("--nodes -N --ntasks --ntasks-per-node", "use `--array N --gang` for N tasks that start together"),
    ("--nodelist --node", "use `--node-selector kubernetes.io/hostname=NODE`"),
    ("--constraint -C --platform", "use `--node-selector KEY=VALUE`"),
    ("--chdir -D", "use `--workdir DIR`"),
    ("--export", "use `--env NAME=VALUE` or `--env-file FILE`"),
    ("--requeue --restart", "use `--retries N`"),
    ("--wrap --command --cmd", "put the command last: `-- sh -c 'COMMAND'`"),
    ("--entrypoint", "the command after `--` replaces the entrypoint, unless you pass --keep-entrypoint"),
    ("--container --container-image", "use `--image IMAGE`"),
    ("--mount --bind", "use `--volume NODE_PATH:PATH` for a directory of the node, or `--upload DIR` for a local one"),
    ("--pty", "use `raftsman job run -it`"),
    ("--wait -W --follow", "`raftsman job run` waits and prints the logs unless you pass --detach"),
    ("--error", "stdout and stderr are kept; read them with `raftsman job logs NAME`"),
    ("--mail-user --mail-type --mailto", "no mail is sent; for alerts, see `raftsman webhook`"),
    ("--schedule --begin --cron", "use `raftsman cron create NAME --schedule '0 2 * * *'`"),
    (
        "--network --net --privileged --cap-add --device --shm-size --pull --hostname",
        "this needs a manifest: print one with --dry-run, edit it, and pass it to `raftsman job submit`",
    ),
];

/// In `job list` and the other verbs that select Jobs.
const SELECTION_FLAGS: Tips = &[
    ("-u --user --me", "Jobs are selected by `--namespace NAME` or by label, not by user"),
    ("-j --job --jobs --name", "pass the names of the Jobs without a flag"),
    ("-a --state --states", "`raftsman job list` includes finished Jobs, and `raftsman job history` deleted ones"),
];

const OUTPUT: &str = "--output selects a format; to keep result files, use `--collect";

/// The innermost command that `args` name, the names that lead to it, and the remaining words.
fn locate<'a>(root: &'a Command, args: &[OsString]) -> (&'a Command, String, Vec<String>) {
    let mut words = args.iter().skip(1).map(|word| word.display().to_string()).peekable();
    let (mut command, mut path) = (root, Vec::new());
    while let Some(subcommand) = words.peek().and_then(|word| command.find_subcommand(word)) {
        command = subcommand;
        path.push(command.get_name());
        words.next();
    }
    (command, path.join(" "), words.collect())
}

fn takes_command(verb: &Command) -> bool {
    verb.get_arguments().any(Arg::is_last_set)
}

/// Replaces clap's suggestions, which go by spelling alone, if there is a better one.
pub fn add(mut error: clap::Error, root: &Command, args: &[OsString]) -> clap::Error {
    let (command, path, words) = locate(root, args);
    // clap suggests passing an unknown flag after `--`, where it would be taken for a name.
    if error.kind() == ErrorKind::UnknownArgument && !takes_command(command) && !command.has_subcommands() {
        error.remove(ContextKind::Suggested);
    }
    if let Some(tip) = tip(&error, &path, &words) {
        for kind in [ContextKind::SuggestedArg, ContextKind::SuggestedSubcommand, ContextKind::SuggestedValue] {
            error.remove(kind);
        }
        let tip = tip.replace(char::is_control, " ");
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    error
}

/// The counterpart of a command of Slurm or Docker.
pub fn for_command(word: &str) -> Option<String> {
    find(COMMANDS, word)
}

fn find(tips: Tips, word: &str) -> Option<String> {
    tips.iter().find(|(words, _)| words.split(' ').any(|known| known == word)).map(|(_, tip)| (*tip).to_owned())
}

fn tip(error: &clap::Error, path: &str, words: &[String]) -> Option<String> {
    let context = |kind| error.get(kind).map(ToString::to_string);
    let word = context(ContextKind::InvalidArg).or_else(|| context(ContextKind::InvalidSubcommand))?;
    match (error.kind(), path) {
        (ErrorKind::InvalidSubcommand, "" | "job") => find(COMMANDS, &word),
        (ErrorKind::InvalidSubcommand | ErrorKind::UnknownArgument, "cron") => find(CRON_COMMANDS, &word),
        (ErrorKind::InvalidValue, "job run" | "cron create") if word.starts_with("--output") => {
            let value = context(ContextKind::InvalidValue).filter(|value| !value.is_empty())?;
            if context(ContextKind::SuggestedValue).is_some() && !value.contains(['/', '.']) {
                return None;
            }
            let is_log = value.contains('%') || value.ends_with(".out") || value.ends_with(".log");
            if is_log { find(WORKLOAD_FLAGS, "--error") } else { Some(format!("{OUTPUT} {value}`")) }
        }
        (ErrorKind::UnknownArgument, _) if word.starts_with('-') => match path {
            "job run" | "cron create" | "cron import" => find(WORKLOAD_FLAGS, &word),
            "job submit" => find(COMMANDS, "sbatch")
                .map(|tip| format!("this command takes manifests; for a script, {tip}"))
                .filter(|_| ["--image", "--array"].contains(&word.as_str()) || find(WORKLOAD_FLAGS, &word).is_some()),
            "job retry" if word == "--requeue" => {
                Some("a retry keeps the Job's setting; pass --requeue to `job run` or `cron create`".to_owned())
            }
            "job list" | "job get" | "job cancel" | "job history" => find(SELECTION_FLAGS, &word),
            _ => None,
        },
        (ErrorKind::UnknownArgument, "job run" | "cron create") => stray_word(&word, path, words),
        (ErrorKind::UnknownArgument, "status") => find(COMMANDS, "status"),
        _ => None,
    }
}

/// Explains a word before `--` that belongs to no flag.
fn stray_word(word: &str, path: &str, words: &[String]) -> Option<String> {
    let flags: Vec<&str> = words.iter().take_while(|word| *word != "--").flat_map(|word| word.splitn(2, '=')).collect();
    let value = |flag: &str| flags.windows(2).find(|pair| pair[0] == flag).map(|pair| pair[1]);
    let is_script = word.starts_with("./") || [".sh", ".py", ".sbatch", ".slurm"].iter().any(|end| word.ends_with(end));
    Some(if path == "cron create" && value("--schedule").is_none_or(|text| !text.contains([' ', '@'])) {
        "pass the schedule as one quoted value: `--schedule '0 2 * * *'`".to_owned()
    } else if value("-t") == Some(word) && word.starts_with(|c: char| c.is_ascii_digit()) {
        find(WORKLOAD_FLAGS, "-t")?
    } else if value("-d") == Some(word) && word.starts_with("after") {
        find(WORKLOAD_FLAGS, "--dependency")?
    } else if [".yaml", ".yml", ".json"].iter().any(|end| word.ends_with(end)) && value("--image").is_none() {
        format!("for a manifest, use `raftsman job submit {word}`")
    } else if is_script && value("--image").is_none() {
        format!(
            "upload the script and put it after `--`: `--upload . --image IMAGE -- ./{}`",
            word.trim_start_matches("./")
        )
    } else if value("--image").is_none() {
        let image = if word.contains(':') { word } else { "IMAGE" };
        format!("the image is a flag, and the command follows `--`: `--image {image} -- COMMAND`")
    } else if words.iter().any(|word| word == "--") {
        "a flag takes one value; repeat the flag, or quote a value that has spaces".to_owned()
    } else {
        format!("put `--` before the command: `raftsman {path} [OPTIONS] -- {word} ...`")
    })
}

/// In `job retry train -- python train.py`, clap reads the command as two more names.
pub fn reject_trailing_words(root: &Command, args: &[OsString], mut matches: &ArgMatches) -> Result<(), Failure> {
    let (verb, path, words) = locate(root, args);
    while let Some((_, inner)) = matches.subcommand() {
        matches = inner;
    }
    let trailing = words.iter().skip_while(|word| *word != "--").skip(1).count();
    let names = matches.try_get_raw("names").ok().flatten().map_or(0, |names| names.len());
    if (1..names).contains(&trailing) && !takes_command(verb) {
        return Err(Failure::Usage(format!(
            "`raftsman {path}` takes no command or arguments after `--`, so nothing was done; remove `--` if they are names or flags"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::command;

    fn error(root: &mut Command, line: &str) -> String {
        let args: Vec<OsString> = format!("raftsman {line}").split(' ').map(OsString::from).collect();
        match root.try_get_matches_from_mut(&args) {
            Ok(matches) => {
                reject_trailing_words(root, &args, &matches).err().map(|it| it.to_string()).unwrap_or_default()
            }
            Err(error) => add(error, root, &args).to_string(),
        }
    }

    #[test]
    fn a_mistake_gets_the_right_form_instead_of_a_similar_word() {
        let mut root = command();
        for (line, tip) in [
            ("job status a", "`raftsman job get NAME`"),
            ("status a", "`raftsman job why NAME`"),
            ("squeue", "`raftsman job list`"),
            ("cron -l", "`raftsman cron list`"),
            ("job list -u me", "not by user"),
            ("job submit --time 5 a.sh", "for a script"),
            ("job run --image x echo hi", "-- echo ..."),
            ("job run --rm python:3 python", "`--image python:3 -- COMMAND`"),
            ("job run sim.sh", "-- ./sim.sh"),
            ("job run pi.yaml", "job submit pi.yaml"),
            ("job run --image x -e A=1 B=2 -- env", "repeat the flag"),
            ("job run --image x --time=10", "--task-timeout"),
            ("job run --image x -t 10", "--task-timeout"),
            ("job run --image x -d afterok:7", "--after"),
            ("job run --image x -c4", "--cpu N"),
            ("job run --image x --output results/", "`--collect results/`"),
            ("job run --image x -o slurm-%j.out", "job logs"),
            ("cron create a --image x --schedule 0 2 * * *", "one quoted value"),
            ("cron create a --image=x --schedule=@daily date", "-- date ..."),
        ] {
            let error = error(&mut root, line);
            assert!(error.contains(tip) && error.matches("tip:").count() == 1, "{line}: {error}");
        }
        assert!(!error(&mut root, "job cancel a --force").contains("-- --force"));
    }

    #[test]
    fn words_after_the_names_and_two_dashes_are_not_names() {
        let mut root = command();
        for line in ["job retry a -- python", "cron delete a -- --dry-run", "image remove a -- b"] {
            assert!(error(&mut root, line).contains("nothing was done"), "{line}");
        }
        for line in ["job cancel -- a b", "job cancel a --", "cron run a b -- c", "job submit a -- -b"] {
            assert_eq!(error(&mut root, line), "", "{line}");
        }
    }

    #[test]
    fn tips_name_only_commands_and_flags_that_exist() {
        let root = command();
        let tips = [COMMANDS, CRON_COMMANDS, WORKLOAD_FLAGS, SELECTION_FLAGS].concat();
        let quoted = tips.iter().map(|(_, tip)| *tip).chain([OUTPUT]).flat_map(|tip| tip.split('`').skip(1).step_by(2));
        for code in quoted.filter(|code| !code.starts_with("kubectl")) {
            let line = if code.starts_with('-') { format!("raftsman job run {code}") } else { code.to_owned() };
            let (verb, _, words) = locate(&root, &line.split(' ').map(OsString::from).collect::<Vec<_>>());
            assert!(!verb.has_subcommands() || words.is_empty(), "{code}");
            for flag in words.iter().filter_map(|word| word.strip_prefix("--")).filter(|flag| !flag.is_empty()) {
                assert!(verb.get_arguments().any(|arg| arg.get_long() == Some(flag)), "{code}");
            }
        }
    }
}
