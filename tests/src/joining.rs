//! Observes a cluster that grows with `--init` and `--join`.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use serde_json::Value;

use crate::patience::{eventually, seconds};
use crate::team::{Setup, Team};

/// For tests in which no container runs.
pub fn simulated() -> Setup {
    Setup { agent_flags: vec!["--runtime".into(), "simulated".into()], ..Setup::default() }
}

/// The arguments of the `raftsman DAEMON --join` command that `--init` has printed.
#[track_caller]
pub fn printed<'a>(stdout: &'a str, daemon: &str) -> Vec<&'a str> {
    let line = stdout.lines().find(|line| line.trim().starts_with(&format!("raftsman {daemon} --join ")));
    line.unwrap_or_else(|| panic!("no {daemon} command in:\n{stdout}")).split_whitespace().skip(1).collect()
}

/// The token's entry in `join-token list`, or null.
#[track_caller]
pub fn listed(team: &Team, token: &str) -> Value {
    let list: Value = serde_json::from_str(&team.raftsman(&["join-token", "list", "-o", "json"]).ok()).unwrap();
    let is_it = |entry: &&Value| token.starts_with(&format!("rm-{}.", entry["id"].as_str().unwrap()));
    list["tokens"].as_array().unwrap().iter().find(is_it).cloned().unwrap_or_default()
}

/// Waits until the members are exactly these, and all are healthy voters.
#[track_caller]
pub fn wait_for_members(team: &Team, names: &[&str]) {
    eventually(seconds(60), || {
        let ran = team.raftsman(&["member", "list", "--check", "-o", "json"]);
        let list: Value = serde_json::from_str(&ran.stdout).map_err(|_| ran.to_string())?;
        let members = list["members"].as_array().unwrap();
        let votes = |member: &Value| member["part"] == "leader" || member["part"] == "follower";
        let found: Vec<&str> = members.iter().filter_map(|member| member["name"].as_str()).collect();
        if ran.code == Some(0) && found == names && members.iter().all(votes) { Ok(()) } else { Err(ran.to_string()) }
    });
}

/// Waits until the Node is Ready, and returns it.
#[track_caller]
pub fn wait_for_node(team: &Team, name: &str) -> Value {
    team.admin().wait_for_condition("node", name, "Ready", seconds(60))
}
