//! The flags of a node's cluster DNS.

use std::path::PathBuf;

use clap::{ArgAction, Args};
use exit_code::Failure;

#[derive(Clone, Debug, Args)]
pub struct DnsArgs {
    /// File with the resolvers and search domains for names outside the cluster [default: /etc/resolv.conf]
    #[arg(long, value_name = "FILE", env = "RAFTSMAN_RESOLV_CONF")]
    resolv_conf: Option<PathBuf>,
    /// Without the Pod network, serve cluster DNS on ports 53 and 443 of a loopback address; with false, Pods get Service names
    /// through /etc/hosts
    #[arg(
        long,
        value_name = "BOOL",
        env = "RAFTSMAN_LOOPBACK_DNS",
        action = ArgAction::Set,
        default_value_t = true,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true"
    )]
    loopback_dns: bool,
}

impl DnsArgs {
    pub fn settings(&self) -> Result<agent::dns::Settings, Failure> {
        let resolv_conf = match &self.resolv_conf {
            // The DNS process has another working directory.
            Some(path) => agent::dns::check_resolv_conf(path)
                .and_then(|()| std::path::absolute(path))
                .map_err(|error| Failure::Usage(format!("invalid --resolv-conf {}: {error}", path.display())))?,
            None => "/etc/resolv.conf".into(),
        };
        // This stays the agent's own build when the file is replaced by an upgrade.
        Ok(agent::dns::Settings { program: "/proc/self/exe".into(), resolv_conf, loopback: self.loopback_dns })
    }
}
