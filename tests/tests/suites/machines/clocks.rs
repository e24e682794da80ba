//! A clock that is days off, and its correction.

use tests::cluster::job;
use tests::patience::seconds;
use tests::team::{Setup, Team};

use super::{clock_shift, text};

#[test]
fn a_cluster_that_was_created_with_a_clock_ahead_works_after_the_correction() {
    let mut team = Team::prepare(Setup::default());
    let (library, shift) = (clock_shift(team.folder()), (3 * 86_400).to_string());
    let ahead = [("LD_PRELOAD", text(&library)), ("CLOCK_SHIFT", &shift)];
    team.launch("a", &["server", "--init"], &ahead);
    team.wait_ready("a");
    let (url, token) = (team.url(), team.data_dir("a").join("agent.token"));
    team.launch("n1", &["agent", "--runtime", "simulated", "--join", &url, "--token-file", text(&token)], &ahead);
    team.wait_ready("n1");
    team.kill("n1");
    team.restart("a");
    // Unlike our own client, kubectl checks the dates of the CA.
    team.admin().kubectl(&["get", "nodes"]).ok();
    team.start_as("n1", &["agent", "--runtime", "simulated"]);
    team.admin().create_from(&job("after", "true", ""));
    team.admin().wait_for_job("after", "Complete", seconds(90));
}
