//! `raftsman node`: the client verbs, and the one that needs the agent's code.

mod reset_network;

use exit_code::Failure;

#[derive(Debug, clap::Subcommand)]
pub enum NodeCommand {
    #[command(flatten)]
    Client(Box<cli::NodeCommand>),
    /// Remove the Pod network from this machine
    #[command(after_help = reset_network::HELP)]
    ResetNetwork(reset_network::ResetNetworkArgs),
}

impl NodeCommand {
    /// Runs the command to its end.
    pub fn run(self) -> Result<(), Failure> {
        match self {
            NodeCommand::Client(command) => command.run(),
            NodeCommand::ResetNetwork(args) => reset_network::run(&args),
        }
    }
}
