//! `raftsman node`: the client verbs, and the one that needs the agent's code.

#[cfg(feature = "full")]
mod reset_network;

use exit_code::Failure;

#[derive(Debug, clap::Subcommand)]
pub enum NodeCommand {
    #[command(flatten)]
    Client(Box<cli::NodeCommand>),
    /// Remove the Pod network from this machine
    #[cfg(feature = "full")]
    #[command(after_help = reset_network::HELP)]
    ResetNetwork(reset_network::ResetNetworkArgs),
    /// Remove the Pod network from this machine (Linux package)
    #[cfg(not(feature = "full"))]
    ResetNetwork(crate::linux_package::Forwarded),
}

impl NodeCommand {
    /// Runs the command to its end.
    pub fn run(self) -> Result<(), Failure> {
        match self {
            NodeCommand::Client(command) => command.run(),
            #[cfg(not(feature = "full"))]
            NodeCommand::ResetNetwork(_) => Err(crate::linux_package::forward("this command")),
            #[cfg(feature = "full")]
            NodeCommand::ResetNetwork(args) => reset_network::run(&args),
        }
    }
}
