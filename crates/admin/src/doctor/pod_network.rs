//! Whether this machine can run the Pod network.

use std::path::Path;

use api::network::Settings;

use super::report::Check;

const NAME: &str = "pod-network";

/// The first problem that an agent would report.
pub fn gather(data_dir: &Path, settings: &Settings) -> Result<(), String> {
    agent::firewall::check()?;
    agent::network::check_kernel().map_err(|error| error.to_string())?;
    agent::network::check_host(&data_dir.join("agent"), settings).map_err(|error| error.to_string())
}

/// Without `is_required`, the agent follows a cluster whose default and ranges are not known here.
pub fn judge(found: Result<(), String>, is_required: bool) -> Check {
    let Err(problem) = found else {
        return Check::ok(NAME, "nftables, veth and VXLAN work, and no address range overlaps");
    };
    let (message, fix) = problem.split_once("; ").unwrap_or((&problem, "start the agent with --pod-network=false"));
    if is_required {
        return Check::failure(NAME, message, fix);
    }
    Check::warning(NAME, format!("if the cluster uses the Pod network: {message}"), fix)
}

#[cfg(test)]
mod tests {
    use super::super::report::Status;
    use super::*;

    #[test]
    fn a_problem_is_a_failure_only_if_the_pod_network_is_certain_to_be_on() {
        let problem = || Err("no nft; install it".to_owned());
        assert_eq!(judge(problem(), true), Check::failure(NAME, "no nft", "install it"));
        judge(problem(), false).assert(Status::Warning, &["if the cluster uses", "install it"]);
    }
}
