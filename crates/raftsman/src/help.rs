//! What `-h` and `--help` print, beyond the doc comments of the commands and flags.

use std::ffi::OsString;

use clap::Command;
use clap::error::ErrorKind;

pub use groups::{grouped, listed};
pub use sections::arrange;

mod examples;
mod groups;
mod sections;
mod summary;
#[cfg(test)]
#[cfg(feature = "full")]
mod tests;

/// Help is wrapped at this column, or at the edge of a narrower terminal.
pub const WIDTH: usize = 100;

/// Replaces the text of clap's response to `-h`, `--help` or `help`. Other errors pass through.
pub fn respond(error: clap::Error, root: &mut Command, args: &[OsString]) -> clap::Error {
    if error.kind() != ErrorKind::DisplayHelp {
        return error;
    }
    root.build();
    let mut command = &*root;
    let mut path = Vec::new();
    let mut is_full = args.iter().take_while(|word| *word != "--").any(|word| word == "--help");
    for word in args.iter().skip(1) {
        match command.find_subcommand(word) {
            Some(inner) if inner.get_name() == "help" => is_full = true,
            Some(inner) => {
                command = inner;
                path.push(inner.get_name());
            }
            None => break,
        }
    }
    let text = if is_full {
        let source = command.get_after_help().map(ToString::to_string).unwrap_or_default();
        examples::unwrapped(&error.render().ansi().to_string(), &source)
    } else {
        summary::render(command, &path.join(" "))
    };
    // Only a parse makes an error that is printed as help: on stdout, and in color only on a terminal.
    Command::new("raftsman").override_help(text).try_get_matches_from(["raftsman", "--help"]).err().unwrap_or(error)
}
