//! Rules for the help of every command.

use clap::{Arg, FromArgMatches};

use super::*;
use crate::commands::{self, Cli};

const SCREEN_LINES: usize = 45;
const SECTION_FLAGS_MAX: usize = 20;
const DAEMONS: [&str; 7] = ["dev", "server", "agent", "store", "apiserver", "controllers", "scheduler"];

/// The command line in a terminal of this width.
fn root(columns: usize) -> Command {
    let mut root = commands::command().term_width(columns);
    root.build();
    root
}

/// `command` and every visible command below it, each with its words after `raftsman`.
fn tree<'a>(command: &'a Command, path: &str) -> Vec<(String, &'a Command)> {
    let below = command.get_subcommands().filter(|inner| !inner.is_hide_set() && inner.get_name() != "help");
    let below = below.flat_map(|inner| tree(inner, format!("{path} {}", inner.get_name()).trim_start()));
    std::iter::once((path.to_owned(), command)).chain(below).collect()
}

fn arguments(line: &str) -> Vec<OsString> {
    format!("raftsman {line}").split_whitespace().map(OsString::from).collect()
}

fn printed(root: &mut Command, line: &str) -> String {
    let args = arguments(line);
    let error = root.try_get_matches_from_mut(&args).unwrap_err();
    respond(error, root, &args).to_string()
}

fn flags(command: &Command) -> impl Iterator<Item = &Arg> {
    command.get_arguments().filter(|arg| !arg.is_hide_set() && !arg.is_positional() && arg.get_id() != "help")
}

/// The long names of the flags that a help text lists.
fn listed_flags(help: &str) -> Vec<&str> {
    let entries = help.lines().filter(|line| line.starts_with("      --") || line.get(4..8) == Some(", --"));
    entries.filter_map(|line| line[8..].split([' ', '[']).next()).collect()
}

#[test]
fn every_summary_fits_one_screen_and_points_to_the_full_help() {
    let mut parser = root(WIDTH);
    let mut problems = Vec::new();
    for (path, command) in tree(&root(WIDTH), "") {
        let help = printed(&mut parser, &format!("{path} -h"));
        let lines = Vec::from_iter(help.lines());
        if lines.len() > SCREEN_LINES {
            problems.push(format!("{path}: {} lines; list its main flags in help/summary.rs", lines.len()));
        }
        let pointer = format!("Run `{} --help` for ", format!("raftsman {path}").trim_end());
        assert!(lines.last().unwrap().starts_with(&pointer), "{help}");
        let mut shown = listed_flags(&help);
        let all = || flags(command).filter_map(Arg::get_long).collect();
        let mut expected = summary::main_flags(&path).unwrap_or_else(all);
        shown.sort_unstable();
        expected.sort_unstable();
        assert_eq!(shown, expected, "{path}");
        if summary::main_flags(&path).is_some() {
            let options = lines.iter().skip_while(|line| **line != "Options:").take_while(|line| !line.is_empty());
            let wrapped = options.filter(|line| line.starts_with("       "));
            problems.extend(wrapped.map(|line| format!("{path}: shorten the first clause that has {:?}", line.trim())));
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

#[test]
fn the_full_help_has_every_flag_and_its_examples_unwrapped() {
    let mut narrow = root(60);
    for (path, command) in tree(&root(WIDTH), "") {
        let help = printed(&mut narrow, &format!("{path} --help"));
        let listed = listed_flags(&help);
        for flag in flags(command).filter_map(Arg::get_long) {
            assert!(listed.contains(&flag), "{path} --help lacks --{flag}");
        }
        let notes = command.get_after_help().map(ToString::to_string).unwrap_or_default();
        assert!(help.trim_end().ends_with(examples::of(&notes).unwrap_or_default().trim_end()), "{help}");
    }
}

#[test]
fn the_flags_of_daemons_and_long_commands_have_headings() {
    for (path, command) in tree(&root(WIDTH), "") {
        let under = |heading| Vec::from_iter(flags(command).filter(|arg| arg.get_help_heading() == heading));
        for heading in flags(command).map(Arg::get_help_heading) {
            assert!(under(heading).len() <= SECTION_FLAGS_MAX, "{path}: divide {heading:?} in help/sections.rs");
        }
        if DAEMONS.contains(&path.as_str()) {
            for flag in under(None).into_iter().filter_map(Arg::get_long) {
                let is_general = ["config", "log-format", "data-dir"].contains(&flag);
                assert!(is_general, "{path} --{flag} needs a heading in help/sections.rs");
            }
        }
    }
}

#[test]
fn only_the_short_flag_prints_the_summary() {
    for (line, is_summary) in [
        ("job run -h", true),
        ("-n a jobs run -dh -- ls --help", true),
        ("job run --name help -h", true),
        ("job run --help", false),
        ("job help run", false),
        ("help job run", false),
    ] {
        let help = crate::settings::parse(arguments(line)).unwrap_err().to_string();
        assert_eq!(listed_flags(&help).contains(&"tolerate"), !is_summary, "{line}: {help}");
        assert!(help.contains("raftsman job run --name stamp"), "{line}: {help}");
    }
}

#[test]
fn the_summary_of_the_root_names_every_command() {
    let mut root = root(WIDTH);
    let help = printed(&mut root, "-h");
    let (_, list) = help.split_once("\nCommands:\n For Job authors:\n").unwrap();
    let words = Vec::from_iter(list.split("\n\n").next().unwrap().split_whitespace());
    for command in listed(&root) {
        assert!(words.contains(&command.get_name()), "{}: {help}", command.get_name());
    }
}

/// The arguments of each `raftsman` in a line of shell, whose only quotes are single ones.
fn invocations(line: &str) -> Vec<Vec<String>> {
    let mut commands = vec![Vec::new()];
    let mut word = String::new();
    let mut is_quoted = false;
    for character in line.chars().chain([' ']) {
        match character {
            '\'' => is_quoted = !is_quoted,
            _ if is_quoted => word.push(character),
            '#' => break,
            ' ' | '|' | ';' | '<' | '>' | '(' | ')' => {
                commands.last_mut().unwrap().extend((!word.is_empty()).then(|| std::mem::take(&mut word)));
                commands.extend((character != ' ').then(Vec::new));
            }
            _ => word.push(character),
        }
    }
    let from_program = |words: Vec<String>| words.into_iter().skip_while(|word| word != "raftsman").collect();
    commands.into_iter().map(from_program).filter(|words: &Vec<String>| words.len() > 1).collect()
}

#[test]
fn every_example_parses() {
    let mut parser = root(WIDTH);
    let mut problems = Vec::new();
    for (path, command) in tree(&root(WIDTH), "") {
        let notes = command.get_after_help().map(ToString::to_string).unwrap_or_default();
        let Some(examples) = examples::of(&notes) else { continue };
        let examples = examples.replace("\\\n", "").replace("$USER", "root").replace("$HOME", "/root");
        let all = Vec::from_iter(examples.lines().filter(|line| line.starts_with("  ")).flat_map(invocations));
        assert!(!all.is_empty(), "{path}: {examples}");
        for words in all {
            let parsed = parser.try_get_matches_from_mut(&words).and_then(|matches| Cli::from_arg_matches(&matches));
            problems.extend(parsed.err().map(|error| format!("{}: {error}", words.join(" "))));
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}
