//! `raftsman completion`

use std::io::Write;

use clap::{Args, Command};
use clap_complete::Shell;
use exit_code::Failure;

pub const HELP: &str = "\
Load the script in your shell's startup file, or save it where your shell looks for completions. The .deb package \
installs the scripts for you.

Examples:
  # bash: add this line to ~/.bashrc
  source <(raftsman completion bash)

  # zsh: add this line to ~/.zshrc, after compinit
  source <(raftsman completion zsh)

  # fish: run this once
  raftsman completion fish > ~/.config/fish/completions/raftsman.fish

  # PowerShell: add this line to $PROFILE
  raftsman completion powershell | Out-String | Invoke-Expression";

#[derive(Debug, Args)]
pub struct CompletionArgs {
    /// Shell to print the script for
    #[arg(value_enum)]
    shell: Shell,
}

pub fn run(args: &CompletionArgs, mut root: Command) -> Result<(), Failure> {
    // clap_complete panics if a write fails.
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut root, "raftsman", &mut script);
    std::io::stdout().write_all(&script).map_err(Failure::stdout)
}
