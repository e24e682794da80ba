//! Accepts kubectl's flags before the verb, by moving them behind it before clap parses the command line.
//!
//! clap's own global arguments would also reach the daemons, whose `--kubeconfig` means something else.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;

use clap::Command;
use cli::connection::Connection;

struct Flag {
    long: &'static str,
    short: Option<&'static str>,
    takes_value: bool,
    /// It is one of the flags of [`Connection`].
    is_connection: bool,
}

static FLAGS: [Flag; 6] = [
    Flag { long: "--kubeconfig", short: None, takes_value: true, is_connection: true },
    Flag { long: "--context", short: None, takes_value: true, is_connection: true },
    Flag { long: "--namespace", short: Some("-n"), takes_value: true, is_connection: true },
    Flag { long: "--output", short: Some("-o"), takes_value: true, is_connection: false },
    Flag { long: "--selector", short: Some("-l"), takes_value: true, is_connection: false },
    Flag { long: "--all-namespaces", short: Some("-A"), takes_value: false, is_connection: false },
];

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{flag} does not apply to `raftsman {command}`; see `raftsman {command} --help`")]
    NotApplicable { flag: &'static str, command: String },
    #[error("`raftsman {command}` has its own {flag}, which is not the global option; put it after `{command}`")]
    OwnFlag { flag: &'static str, command: String },
    #[error("unknown command {verb:?}; the kind of object comes first: {commands}")]
    VerbFirst { verb: String, commands: String },
}

/// `raftsman -n a job --context b list` becomes `raftsman job list -n a --context b`.
pub fn move_behind_verb(root: &Command, args: &[OsString]) -> Result<Vec<OsString>, Error> {
    let (program, mut rest) = args.split_at(args.len().min(1));
    let (mut command, mut words, mut moved, mut flags) = (root, Vec::new(), Vec::new(), Vec::new());
    while command.has_subcommands()
        && let Some(next) = rest.first()
    {
        let length = if let Some(subcommand) = command.find_subcommand(next) {
            command = subcommand;
            words.push(command.get_name());
            1
        } else if let Some((flag, length)) = recognize(next.as_bytes()).filter(|(_, length)| *length <= rest.len()) {
            flags.push(flag);
            moved.extend_from_slice(&rest[..length]);
            length
        } else {
            break;
        };
        rest = &rest[length..];
    }
    if let Some(word) = rest.first().filter(|_| words.is_empty()) {
        reject_verb(root, word)?;
    }
    if command.has_subcommands() {
        // There is no verb, so clap prints help or an error.
        moved.clear();
    } else if !admin::linux_package::is_needed_by(command) {
        flags.into_iter().try_for_each(|flag| check(flag, command, words.join(" ")))?;
    }
    let words = words.into_iter().map(OsString::from);
    Ok(program.iter().cloned().chain(words).chain(moved).chain(rest.iter().cloned()).collect())
}

/// The flag that starts with this argument, and how many arguments it spans.
fn recognize(arg: &[u8]) -> Option<(&'static Flag, usize)> {
    FLAGS.iter().find_map(|flag| {
        let long = arg.strip_prefix(flag.long.as_bytes()).filter(|rest| rest.is_empty() || rest.starts_with(b"="));
        let value = long.or_else(|| arg.strip_prefix(flag.short?.as_bytes()))?;
        Some((flag, if value.is_empty() && flag.takes_value { 2 } else { 1 }))
    })
}

/// Explains `raftsman get jobs`, which has kubectl's word order.
fn reject_verb(root: &Command, word: &OsStr) -> Result<(), Error> {
    let verb = word.display().to_string();
    let nouns = root.get_subcommands().filter(|noun| !noun.is_hide_set() && noun.find_subcommand(word).is_some());
    let commands: Vec<String> = nouns.map(|noun| format!("`raftsman {} {verb}`", noun.get_name())).collect();
    let tip = crate::hints::for_command(&verb).map(|tip| format!("; for a Job, {tip}")).unwrap_or_default();
    if commands.is_empty() { Ok(()) } else { Err(Error::VerbFirst { verb, commands: commands.join(", ") + &tip }) }
}

fn check(flag: &Flag, verb: &Command, command: String) -> Result<(), Error> {
    if !verb.get_arguments().any(|arg| arg.get_long() == flag.long.strip_prefix("--")) {
        Err(Error::NotApplicable { flag: flag.long, command })
    } else if flag.is_connection && !Connection::is_used_by(verb) {
        Err(Error::OwnFlag { flag: flag.long, command })
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn moved(line: &str) -> String {
        let args: Vec<OsString> = line.split(' ').map(OsString::from).collect();
        let moved = move_behind_verb(&crate::commands::command(), &args);
        moved.map_or_else(|error| error.to_string(), |args| args.join(" ".as_ref()).display().to_string())
    }

    #[test]
    fn flags_keep_their_order_and_values_are_not_commands() {
        for (line, expected) in [
            ("r -n job jobs --context=list ls -n b", "r job list -n job --context=list -n b"),
            ("r -na -A -ojson job list", "r job list -na -A -ojson"),
            ("r -n a job run -- ls -n b", "r job run -n a -- ls -n b"),
            ("r -n a job --help", "r job --help"),
            ("r job -n", "r job -n"),
            ("r --contexts a job list", "r --contexts a job list"),
            ("r agent --kubeconfig k", "r agent --kubeconfig k"),
        ] {
            assert_eq!(moved(line), expected);
        }
    }
}
