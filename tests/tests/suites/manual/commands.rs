//! Every `raftsman ...` command in a code block or in inline code names subcommands and flags that `--help` lists.

use std::collections::HashMap;
use std::process::Command;

use tests::process::{Ran, binary};

use super::assert_none;
use super::page::{Block, Page};

/// What `--help` of one command lists.
#[derive(Default)]
struct Help {
    subcommands: Vec<String>,
    /// Whether each flag takes a value.
    flags: HashMap<String, bool>,
}

impl Help {
    fn of(command: &[String]) -> Help {
        let text = Ran::run(Command::new(binary("raftsman")).args(command).arg("--help")).ok();
        let mut help = Help::default();
        let mut heading = "";
        for line in text.lines().filter(|line| !line.trim().is_empty()) {
            // An entry is indented by at most six spaces, and two spaces separate it from its description.
            let entry = line.trim_start().split("  ").next().unwrap();
            match line.len() - line.trim_start().len() {
                0 => heading = line,
                2 if heading.to_lowercase().ends_with("commands:") => help.subcommands.push(entry.to_owned()),
                2..=6 if entry.starts_with('-') => {
                    let names = entry.split([' ', ',', '[', '.']).filter(|word| word.starts_with('-'));
                    help.flags.extend(names.map(|name| (name.to_owned(), entry.contains(" <"))));
                }
                _ => {}
            }
        }
        help
    }
}

/// The help of each command, read once.
#[derive(Default)]
struct Cli(HashMap<Vec<String>, Help>);

impl Cli {
    /// The first of these arguments that `raftsman` does not know.
    fn unknown(&mut self, arguments: &[String]) -> Option<String> {
        let mut command = Vec::new();
        let mut words = arguments.iter().map(|word| word.trim_matches(['[', ']'])).take_while(|word| *word != "--");
        while let Some(word) = words.next() {
            let help = self.0.entry(command.clone()).or_insert_with(|| Help::of(&command));
            if word.starts_with('-') && word != "-" {
                let flag = if word.starts_with("--") { word.split('=').next().unwrap() } else { &word[..2] };
                match help.flags.get(flag) {
                    None => return Some(flag.to_owned()),
                    Some(true) if flag == word => _ = words.next(),
                    Some(_) => {}
                }
            } else if !help.subcommands.is_empty() {
                if word == "help" || !word.starts_with(|c: char| c.is_ascii_lowercase()) {
                    // A placeholder, such as COMMAND.
                    return None;
                }
                if !help.subcommands.iter().any(|known| known == word) {
                    return Some(word.to_owned());
                }
                command.push(word.to_owned());
            }
        }
        None
    }

    fn problems(&mut self, page: &Page) -> Vec<String> {
        let blocks = page.blocks.iter().flat_map(|block| shell_lines(block).into_iter().map(|text| (block.line, text)));
        let mut problems = Vec::new();
        for (line, text) in blocks.chain(page.spans.iter().cloned()) {
            let commands = simple_commands(&text);
            let unknown = commands.iter().filter_map(|words| self.unknown(raftsman_arguments(words)?));
            problems.extend(unknown.map(|word| format!("{}:{line}: unknown {word} in `{text}`", page.path)));
        }
        problems
    }
}

pub fn shell_lines(block: &Block) -> Vec<String> {
    let prompt = match block.language.as_str() {
        "console" => "$ ",
        "sh" | "bash" | "" => "",
        _ => return Vec::new(),
    };
    block.text.replace("\\\n", " ").lines().filter_map(|line| line.strip_prefix(prompt)).map(str::to_owned).collect()
}

/// Splits a line of shell at its operators, and each part into words.
pub fn simple_commands(line: &str) -> Vec<Vec<String>> {
    let mut commands = vec![Vec::new()];
    let (mut word, mut quote) = (String::new(), None);
    for c in line.chars().chain([' ']) {
        let is_operator = "|&;()<>".contains(c);
        match quote {
            Some(open) if c == open => quote = None,
            None if c == '\'' || c == '"' => quote = Some(c),
            None if c == '#' && word.is_empty() => break,
            None if c.is_whitespace() || is_operator => {
                commands.last_mut().unwrap().extend((!word.is_empty()).then(|| std::mem::take(&mut word)));
                commands.extend(is_operator.then(Vec::new));
            }
            _ => word.push(c),
        }
    }
    commands
}

/// The arguments, if this command runs `raftsman`.
fn raftsman_arguments(words: &[String]) -> Option<&[String]> {
    match words.first()?.as_str() {
        "raftsman" | "./raftsman" => Some(&words[1..]),
        "ssh" | "-u" => raftsman_arguments(words.get(2..)?),
        "sudo" | "do" | "then" | "if" | "until" | "!" => raftsman_arguments(&words[1..]),
        assignment if assignment.contains('=') => raftsman_arguments(&words[1..]),
        _ => None,
    }
}

#[test]
fn every_command_in_the_manual_exists() {
    let _turn = tests::turn::LIGHT.take();
    let mut cli = Cli::default();
    assert_none(&Page::all().iter().flat_map(|page| cli.problems(page)).collect::<Vec<_>>());
}

#[test]
fn unknown_subcommands_and_flags_are_found() {
    let mut cli = Cli::default();
    let mut problems = |markdown: String| cli.problems(&Page::parse("a.md", &markdown)).concat();
    for good in [
        "raftsman job logs NAME -f --tail=3 | grep --quiet x",
        "raftsman cron pause a --note '--not a flag' # raftsman nothing",
        "raftsman job submit - -- --anything",
        "raftsman COMMAND --help",
        "docker build -t raftsman -f deploy/Dockerfile .",
    ] {
        assert_eq!(problems(format!("```console\n$ {good}\nraftsman prints this\n```")), "");
    }
    for (bad, word) in [
        ("`raftsman job launch`", "launch"),
        ("    raftsman job logs a -Z", "-Z"),
        ("```console\n$ sudo -u raftsman A=b raftsman token create \\\n  --usr a\n```", "--usr"),
        ("```sh\ncat a | raftsman job submit --follow\n```", "--follow"),
    ] {
        let found = problems(bad.to_owned());
        assert!(found.starts_with(&format!("a.md:1: unknown {word} in")), "{bad}: {found}");
    }
}
