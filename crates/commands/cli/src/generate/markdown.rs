//! docs/reference/cli.md

use clap::{Arg, ArgAction, Command};

use super::text::{self, Block, sentence};
use super::{EXIT_CODES, EXIT_CODES_NOTE, full_name, tree, usage, visible_subcommands};
use crate::connection::Connection;

pub fn page(root: &Command) -> String {
    let mut parts = vec![include_str!("conventions.md").trim_end().to_owned()];
    parts.extend(["## Commands".to_owned(), subcommands(root)]);
    let mut global = Command::new("global").args(Connection::flags());
    global.build();
    parts.extend([
        "## Global options".to_owned(),
        "Commands that use the API server accept these options anywhere on the command line: before the command, \
         before the verb or after it. If an option is repeated, the last one wins. A daemon's `--kubeconfig` is a \
         separate option and must follow the daemon's name."
            .to_owned(),
        arguments(global.get_arguments()),
        "On every command, `-h` prints a summary that fits one screen, and `--help` prints all options. \
         `raftsman --version` (`-V`) prints the version."
            .to_owned(),
    ]);
    let codes: String = EXIT_CODES.iter().map(|(code, meaning)| format!("\n| {code} | {meaning} |")).collect();
    parts.extend(["## Exit codes".to_owned(), format!("| Code | Meaning |\n|---|---|{codes}")]);
    parts.push(EXIT_CODES_NOTE.to_owned());
    parts.extend(visible_subcommands(root).flat_map(tree).flat_map(section));
    parts.join("\n\n") + "\n"
}

fn section(command: &Command) -> Vec<String> {
    let name = full_name(command);
    let mut parts = vec![format!("{} {name}", "#".repeat(name.split(' ').count()))];
    let blocks = text::description(command);
    let (summary, details) = blocks.split_at(blocks.len().min(1));
    parts.extend(summary.iter().map(block));
    parts.push(format!("```text\n{}\n```", usage(command).join("\n")));
    let examples_at = details.iter().position(|block| *block == Block::ExamplesHeading).unwrap_or(details.len());
    parts.extend(details[..examples_at].iter().map(block));
    if command.has_subcommands() {
        parts.push(subcommands(command));
    }
    let has_globals = Connection::is_used_by(command);
    let globals = Connection::flags();
    let is_global = |arg: &Arg| has_globals && globals.iter().any(|global| global.get_id() == arg.get_id());
    let own = || command.get_arguments().filter(|arg| !is_global(arg));
    let mut headings = vec!["Arguments", "Options"];
    for heading in own().map(heading_of) {
        if !headings.contains(&heading) {
            headings.push(heading);
        }
    }
    for heading in headings {
        let list = arguments(own().filter(|arg| heading_of(arg) == heading));
        if !list.is_empty() {
            parts.extend([format!("**{heading}**"), list]);
        }
    }
    if has_globals {
        parts.push("[Global options](#global-options): `--kubeconfig`, `--context`, `-n`, `--namespace`.".to_owned());
    }
    parts.extend(details[examples_at..].iter().map(block));
    parts
}

/// The heading under which `--help` lists `arg`.
fn heading_of(arg: &Arg) -> &str {
    arg.get_help_heading().unwrap_or(if arg.is_positional() { "Arguments" } else { "Options" })
}

fn block(block: &Block) -> String {
    match block {
        Block::ExamplesHeading => "**Examples**".to_owned(),
        Block::Paragraph(paragraph) => escape(paragraph),
        Block::Code(lines) => format!("```shell\n{}\n```", lines.join("\n")),
    }
}

fn subcommands(command: &Command) -> String {
    let row = |sub: &Command| {
        let (name, about) = (full_name(sub), sub.get_about().map(ToString::to_string).unwrap_or_default());
        format!("\n| [`{name}`](#{}) | {} |", name.replace(' ', "-"), escape(&about).replace('|', "\\|"))
    };
    format!("| Command | Description |\n|---|---|{}", visible_subcommands(command).map(row).collect::<String>())
}

fn arguments<'a>(args: impl Iterator<Item = &'a Arg>) -> String {
    let shown = args.filter(|arg| !arg.is_hide_set() && arg.get_id() != "help");
    shown.map(argument).collect::<Vec<_>>().join("\n")
}

fn argument(arg: &Arg) -> String {
    let short = arg.get_short().map(|short| format!("`-{short}`, ")).unwrap_or_default();
    let help = arg.get_long_help().or(arg.get_help()).map(ToString::to_string).unwrap_or_default();
    let help = help.split_whitespace().collect::<Vec<_>>().join(" ");
    // A default that is computed at run time is described at the end of the help.
    let described = help.strip_suffix(']').and_then(|help| help.rsplit_once(" [default: "));
    let mut facts = vec![sentence(&escape(described.map_or(help.as_str(), |(help, _)| help)))];
    facts.extend(described.map(|(_, default)| format!("Default: {}.", escape(default))));
    let takes_values = arg.get_action().takes_values();
    let defaults: Vec<_> = arg.get_default_values().iter().map(|value| value.to_string_lossy()).collect();
    if takes_values && !arg.is_hide_default_value_set() && !defaults.concat().is_empty() {
        facts.push(format!("Default: `{}`.", defaults.join(",")));
    }
    facts.extend(arg.is_required_set().then(|| "Required.".to_owned()));
    let is_repeatable = !arg.is_positional() && matches!(arg.get_action(), ArgAction::Append);
    facts.extend((is_repeatable && !help.contains("epeatable")).then(|| "Repeatable.".to_owned()));
    facts.extend(arg.get_visible_aliases().into_iter().flatten().map(|alias| format!("Alias: `--{alias}`.")));
    facts.extend(arg.get_env().map(|name| format!("Environment variable: `{}`.", name.display())));
    let mut item = format!("- {short}`{arg}`: {}", facts.join(" "));
    let mut values = arg.get_possible_values();
    values.retain(|value| takes_values && !arg.is_hide_possible_values_set() && !value.is_hide_set());
    if values.iter().any(|value| value.get_help().is_some()) {
        for value in &values {
            let help = value.get_help().map(|help| format!(": {}", escape(&help.to_string()))).unwrap_or_default();
            item += &format!("\n  - `{}`{help}", value.get_name());
        }
    } else if !values.is_empty() {
        let names: Vec<String> = values.iter().map(|value| format!("`{}`", value.get_name())).collect();
        item += &format!(" Values: {}.", names.join(", "));
    }
    item
}

/// Escapes what Markdown would interpret outside code spans.
fn escape(text: &str) -> String {
    let (mut escaped, mut in_code) = (String::new(), false);
    for character in text.chars() {
        in_code ^= character == '`';
        if !in_code && "\\*<~$".contains(character) {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markup_is_escaped_only_outside_code() {
        assert_eq!(escape("`*=/` or a<b, ~/*"), r"`*=/` or a\<b, \~/\*");
    }
}
