//! `-h`: one screen, with the main flags of a command and the beginning of each description.
//!
//! It is derived from the definitions when it is requested, so nothing is hidden from the parser or from the generators.

use clap::{Arg, Command};
use cli::connection::Connection;

use super::{WIDTH, examples, groups};

/// The flags in `-h` of the commands that have too many for one screen. Other commands show all.
pub fn main_flags(path: &str) -> Option<Vec<&'static str>> {
    let names = match path {
        "dev" => "data-dir image-root listen-api listen-ui max-pods pod-network config",
        "server" => {
            "init join token token-file data-dir advertise-address listen-api listen-metrics tls-san \
             snapshot-destination files log-archive config"
        }
        "agent" => {
            "join token token-file data-dir node-name max-pods reserve temporary image-root registry-mirror \
             listen-metrics config"
        }
        "store" => "name data-dir initial-cluster listen-peer listen-client pki-dir insecure config",
        "apiserver" => "store-endpoints pki-dir insecure listen-api listen-metrics files log-archive config",
        "job run" => {
            "image python upload collect env cpu memory gpus array each retries timeout after queue name detach stdin \
             tty dry-run namespace"
        }
        "cron create" => {
            "schedule time-zone concurrency image python upload collect env cpu memory retries timeout after queue \
             replace dry-run namespace"
        }
        "cron import" => "image apply prune dry-run prefix time-zone user env volume namespace",
        "job retry" => "memory cpu image env timeout upload index rerun latest selector all dry-run namespace",
        "job history" => "failed cron selector cause since until limit output all-namespaces namespace",
        "queue create" => "jobs pods cpu memory gpu cohort weight max-length max-run-time dry-run namespace",
        "queue update" => "jobs pods cpu memory gpu unlimited cohort weight max-length max-run-time namespace",
        "snapshot save" => "include data-dir pki-dir store-endpoints output",
        "snapshot restore" => "recovery-key no-pause name data-dir files config s3-endpoint s3-credentials-file",
        "snapshot list" => "data-dir s3-endpoint s3-credentials-file output",
        "snapshot verify" => "s3-endpoint s3-credentials-file output",
        "key publish" => "s3-endpoint s3-credentials-file data-dir",
        _ => return None,
    };
    Some(names.split(' ').collect())
}

/// Where a description may end.
const BREAKS: [&str; 5] = [". ", "; ", ": ", ", such as ", " (repeatable"];

/// The summary of a built command. `path` is its name without `raftsman`.
pub fn render(command: &Command, path: &str) -> String {
    let main = main_flags(path);
    let position = |arg: &Arg| main.as_ref()?.iter().position(|name| arg.get_long() == Some(name));
    let is_shown = |arg: &Arg| is_documented(arg) && (arg.is_positional() || main.is_none() || position(arg).is_some());
    let room = |like: &Arg| {
        let column = command.get_arguments().filter(|arg| is_shown(arg) && arg.is_positional() == like.is_positional());
        let indent = if like.is_positional() { "  " } else { "  -x, " };
        WIDTH.saturating_sub(indent.len() + column.map(|arg| arg.to_string().len()).max().unwrap_or(0) + "  ".len())
    };
    let mut order = Vec::from_iter(command.get_arguments());
    order.sort_by_key(|arg| arg.get_help_heading() == Some(Connection::HEADING));
    let shorten = |arg: Arg| {
        if !is_shown(&arg) {
            return arg.hide(true);
        }
        let position = position(&arg).or_else(|| order.iter().position(|other| other.get_id() == arg.get_id()));
        let line = one_line(&arg, room(&arg));
        let takes_values = arg.get_action().takes_values();
        let arg = arg.help(line).help_heading(None).display_order(position.unwrap_or_default()).visible_alias(None);
        arg.hide_default_value(takes_values).hide_possible_values(takes_values).hide_env(true)
    };
    let end = end(command, path);
    let mut short = command.clone().mut_args(shorten).after_help(end.clone()).override_help(None);
    let text = if path.is_empty() { groups::abridged(short) } else { short.render_help().ansi().to_string() };
    examples::unwrapped(&text, &end)
}

/// What follows the flags: notes and examples, and a line that points to `--help`.
fn end(command: &Command, path: &str) -> String {
    let flags = command.get_arguments().filter(|arg| is_documented(arg) && !arg.is_positional()).count();
    let notes = command.get_after_help().map(ToString::to_string);
    let (notes, pointer) = if main_flags(path).is_some() {
        let first_examples = notes.as_deref().and_then(examples::of).and_then(|all| all.split("\n\n").next());
        (first_examples, format!("Run `raftsman {path} --help` for all {flags} options and the details."))
    } else if path.is_empty() {
        let without_pointer = notes.as_deref().and_then(|notes| notes.rsplit_once("\n\n")).map(|(start, _)| start);
        (
            without_pointer,
            "Run `raftsman --help` for all descriptions, or `raftsman COMMAND -h` for options.".to_owned(),
        )
    } else {
        (notes.as_deref(), format!("Run `raftsman {path} --help` for the full descriptions."))
    };
    notes.map(|notes| format!("{notes}\n\n")).unwrap_or_default() + &pointer
}

fn is_documented(arg: &Arg) -> bool {
    !arg.is_hide_set() && arg.get_id() != "help"
}

/// As much of the description as fits in `room` columns, then the values and the default if they fit too.
fn one_line(arg: &Arg, room: usize) -> String {
    let help = arg.get_help().map(ToString::to_string).unwrap_or_default();
    let help = help.split(" [env: ").next().unwrap_or_default();
    let (description, described_default) = help.split_at(help.find(" [default").unwrap_or(help.len()));
    let mut facts = Vec::new();
    if arg.get_action().takes_values() {
        let values = arg.get_possible_values();
        let values = Vec::from_iter(values.iter().filter(|value| !value.is_hide_set()).map(|value| value.get_name()));
        if !values.is_empty() && !arg.is_hide_possible_values_set() {
            facts.push(format!(" [{}]", values.join(", ")));
        }
        let defaults = Vec::from_iter(arg.get_default_values().iter().map(|value| value.to_string_lossy())).join(",");
        if !defaults.is_empty() && !arg.is_hide_default_value_set() {
            facts.push(format!(" [default: {defaults}]"));
        }
    }
    facts.push(described_default.to_owned());
    let add = |line: String, fact: String| if line.len() + fact.len() <= room { line + &fact } else { line };
    facts.into_iter().fold(beginning(description, room).to_owned(), add)
}

/// The longest beginning of `text` that ends with a clause and fits in `room` columns, or else the first clause.
fn beginning(text: &str, room: usize) -> &str {
    let is_closed = |part: &str| {
        part.matches('(').count() == part.matches(')').count() && part.matches('`').count().is_multiple_of(2)
    };
    let ends = text.char_indices().map(|(at, _)| at).filter(|at| BREAKS.iter().any(|end| text[*at..].starts_with(end)));
    let parts = ends.map(|at| &text[..at]).filter(|part| is_closed(part)).chain([text]);
    parts.reduce(|shorter, longer| if longer.len() <= room { longer } else { shorter }).unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_description_ends_with_a_whole_clause() {
        let text = "Wait (a: b) for `c; d`, such as 5s. Then stop";
        assert_eq!(beginning(text, 100), text);
        assert_eq!(beginning(text, 40), "Wait (a: b) for `c; d`, such as 5s");
        assert_eq!(beginning(text, 30), "Wait (a: b) for `c; d`");
        assert_eq!(beginning(text, 10), "Wait (a: b) for `c; d`");
    }
}
