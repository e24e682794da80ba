//! A process dies at each step of `--init` and `--join`, and the same command then completes it.

use tests::joining::{listed, printed, simulated, wait_for_members, wait_for_node};
use tests::process::assert_has;
use tests::sim::scenario;
use tests::team::Team;

/// Runs the command until it aborts at the failpoint.
#[track_caller]
fn die_at(team: &mut Team, name: &str, args: &[&str], point: &str) {
    team.launch(name, args, &[("FAILPOINTS", &format!("{point}=return"))]);
    assert_has(&team.wait_exit(name).1, &[&format!("failpoint {point}")]);
}

/// Lets server `a` abort at the failpoint while `name` joins, and starts it again. The joiner then repeats its request.
#[track_caller]
fn server_dies_at(team: &mut Team, name: &str, args: &[&str], point: &str) {
    team.launch("a", &["server"], &[("FAILPOINTS", &format!("{point}=return"))]);
    team.wait_ready("a");
    team.launch(name, args, &[]);
    assert_eq!(team.wait_exit("a").0, None, "{point} aborts the server");
}

#[test]
fn init() {
    scenario(|| {
        let mut team = Team::prepare(simulated());
        for point in ["init-recorded", "init-written", "server-started", "init-token-written"] {
            die_at(&mut team, "a", &["server", "--init"], point);
        }
        team.init("a", &[]);
        assert_eq!(team.raftsman(&["join-token", "list", "-o", "name"]).ok().lines().count(), 2);
        let read = |file: &str| std::fs::read_to_string(team.data_dir("a").join(file)).unwrap();
        assert_eq!(read("recovery.key"), read("pki/cluster.key"));
        let stdout = team.stdout("a");
        team.start_as("n1", &printed(&stdout, "agent"));
        team.start_as("b", &printed(&stdout, "server"));
        wait_for_members(&team, &["a", "b"]);
    });
}

#[test]
fn an_agent_with_a_single_use_token() {
    scenario(|| {
        let mut team = Team::start_with(simulated());
        let (url, token) = (team.url(), team.token(&["--uses", "1", "--label", "pool=a"]));
        let args = ["agent", "--join", &url, "--token", &token];
        die_at(&mut team, "n1", &args, "join-key-saved");
        for point in ["join-node-reserved", "join-node-registered", "join-node-settled"] {
            server_dies_at(&mut team, "n1", &args, point);
            team.kill("n1");
        }
        team.start_as("a", &["server"]);
        die_at(&mut team, "n1", &args, "join-answered");
        die_at(&mut team, "n1", &args, "join-written");
        team.start_as("n1", &args);
        assert_eq!(wait_for_node(&team, "n1")["metadata"]["labels"]["pool"], "a");
        assert_eq!(listed(&team, &token)["uses"], 1);
    });
}

#[test]
fn a_server_with_a_single_use_token() {
    scenario(|| {
        let mut team = Team::start();
        let (url, token) = (team.url(), team.token(&["--type", "server"]));
        let args = ["server", "--join", &url, "--token", &token];
        die_at(&mut team, "b", &args, "join-recorded");
        for point in ["join-server-reserved", "join-server-added"] {
            server_dies_at(&mut team, "b", &args, point);
            team.kill("b");
        }
        // The added member has no vote, or this server would have no quorum alone.
        team.start_as("a", &["server"]);
        die_at(&mut team, "b", &args, "join-answered");
        die_at(&mut team, "b", &args, "join-written");
        let wrong_address = team.host("elsewhere");
        die_at(&mut team, "b", &[&args[..], &["--advertise-address", &wrong_address]].concat(), "join-admitted");

        let second = team.token(&["--type", "server"]);
        let blocked = team.fails("c", &["server", "--join", &url, "--token", &second, "--join-timeout", "0"], 3);
        assert_has(
            &blocked,
            &[&format!("https://{wrong_address}:2380 has not finished joining"), "raftsman member remove"],
        );
        assert_eq!(listed(&team, &second)["uses"], 0);

        // By now it votes, so the cluster cannot answer until it is back.
        die_at(&mut team, "b", &args, "server-started");
        team.start_as("b", &args);
        wait_for_members(&team, &["a", "b"]);
        assert_eq!(listed(&team, &token)["uses"], 1);
    });
}
