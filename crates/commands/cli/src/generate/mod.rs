//! `raftsman generate`: the man pages and the CLI reference, from the same definitions as `--help`.

use std::path::PathBuf;

use clap::{Command, Subcommand};
use exit_code::Failure;

mod man;
mod markdown;
mod text;

const EXIT_CODES: [(&str, &str); 6] = [
    ("0", "Success."),
    ("1", "The operation failed for at least one object, a named object does not exist, or a watched Job failed."),
    ("2", "Invalid usage, such as an unknown flag or an empty name."),
    ("3", "No cluster is configured, or the server is unreachable."),
    ("4", "Authentication or authorization failed."),
    ("124", "`job watch --timeout` expired. The Jobs keep running."),
];
const EXIT_CODES_NOTE: &str = "`raftsman job run` also passes on the exit code of the command that it runs.";

#[derive(Debug, Subcommand)]
pub enum GenerateCommand {
    /// Write one man page for each command
    #[command(after_help = "Example:\n  raftsman generate man target/man")]
    Man {
        /// Output directory; it is created if necessary
        #[arg(value_name = "DIR")]
        directory: PathBuf,
    },
    /// Print the CLI reference as Markdown
    #[command(after_help = "Example:\n  raftsman generate markdown > docs/reference/cli.md")]
    Markdown,
}

pub fn run(command: GenerateCommand, root: Command) -> Result<(), Failure> {
    let mut root = root.disable_help_subcommand(true);
    root.build();
    match command {
        GenerateCommand::Man { directory } => man::write_all(&root, &directory)
            .map_err(|error| Failure::Failed(format!("cannot write man pages to {}: {error}", directory.display()))),
        GenerateCommand::Markdown => {
            print!("{}", markdown::page(&root));
            Ok(())
        }
    }
}

/// `command` and all commands below it, in the order of `--help`.
fn tree(command: &Command) -> Vec<&Command> {
    std::iter::once(command).chain(visible_subcommands(command).flat_map(tree)).collect()
}

fn visible_subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set())
}

/// Such as `raftsman job run`.
fn full_name(command: &Command) -> &str {
    command.get_bin_name().unwrap_or(command.get_name())
}

fn usage(command: &Command) -> Vec<String> {
    let usage = command.clone().render_usage().to_string();
    usage.trim_start_matches("Usage:").lines().map(|line| line.trim().to_owned()).collect()
}
