//! `raftsman node reset-network`: removes the Pod network from this machine.

use exit_code::Failure;

pub const HELP: &str = "\
Run it as root on the node, while its agent is stopped. It removes the Pod network's links, routes, addresses, network namespaces \
and nftables table, and needs no cluster. Without --restore-sysctls, it leaves net.ipv4.ip_forward on.

Example:
  raftsman node reset-network --restore-sysctls";

#[derive(Debug, clap::Args)]
pub struct ResetNetworkArgs {
    /// Also disconnect Pods that still use the network
    #[arg(long)]
    force: bool,
    /// Also restore the sysctls that the agent has changed since the last boot. Forwarding stays on if a bridge was added since,
    /// as by Docker or libvirt
    #[arg(long)]
    restore_sysctls: bool,
}

pub fn run(args: &ResetNetworkArgs) -> Result<(), Failure> {
    if !nix::unistd::geteuid().is_root() {
        return Err(Failure::Failed("removing the Pod network needs root".to_owned()));
    }
    agent::network::reset(args.force).map_err(Failure::failed)?;
    if let Some(forwarding) = agent::firewall::reset(args.restore_sysctls).map_err(Failure::failed)? {
        eprintln!("warning: {forwarding}");
    }
    println!("removed the Pod network from this machine");
    Ok(())
}
