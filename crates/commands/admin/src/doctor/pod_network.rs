//! Whether this machine can run the Pod network.

use std::path::Path;

use api::network::Settings;

use super::report::{Check, split_fix};

const NAME: &str = "pod-network";

/// The first problem that would stop an agent, or else its warnings.
pub fn gather(data_dir: &Path, settings: &Settings, resolv_conf: &Path) -> Result<Vec<String>, String> {
    let data_dir = data_dir.join("agent");
    agent::firewall::check()?;
    agent::network::check_kernel().map_err(|error| error.to_string())?;
    let conflicts = agent::network::check_host(&data_dir, settings, resolv_conf).map_err(|error| error.to_string())?;
    let firewalls = agent::firewall::check_host(&agent::network::settings_in_place(&data_dir).unwrap_or(*settings));
    Ok(conflicts.iter().map(ToString::to_string).chain(firewalls).collect())
}

/// Without `is_required`, the agent follows a cluster whose default and ranges are not known here.
pub fn judge(found: Result<Vec<String>, String>, is_required: bool) -> Vec<Check> {
    let check = |problem: &str, is_fatal: bool| {
        let (message, fix) = split_fix(problem, "start the agent with --pod-network=false");
        match (is_required, is_fatal) {
            (true, true) => Check::failure(NAME, message, fix),
            (true, false) => Check::warning(NAME, message, fix),
            (false, _) => Check::warning(NAME, format!("if the cluster uses the Pod network: {message}"), fix),
        }
    };
    match found {
        Ok(warnings) if warnings.is_empty() => {
            vec![Check::ok(NAME, "nftables, veth and VXLAN work, and no address range overlaps")]
        }
        Ok(warnings) => warnings.iter().map(|warning| check(warning, false)).collect(),
        Err(problem) => vec![check(&problem, true)],
    }
}

#[cfg(test)]
mod tests {
    use super::super::report::Status;
    use super::*;

    #[test]
    fn a_problem_is_a_failure_only_if_the_pod_network_is_certain_to_be_on() {
        let problem = || Err("no nft; install it".to_owned());
        assert_eq!(judge(problem(), true), [Check::failure(NAME, "no nft", "install it")]);
        judge(problem(), false)[0].assert(Status::Warning, &["if the cluster uses", "install it"]);
    }
}
