//! New IP addresses and host names.

use std::path::Path;
use std::process::Command;

use tests::cluster::{Client, Daemon};
use tests::patience::wait_for_text;
use tests::process::{Ran, binary};
use tests::team::{Setup, Team};

use super::{ANY_PORTS, SIMULATED, assert_has, text};

/// Runs a program in the network namespace of a machine.
fn on(team: &Team, name: &str, program: &Path, args: &[&str]) -> Ran {
    Ran::run(team.network().command(team.place(name), program).args(args).env("XDG_CACHE_HOME", team.folder()))
}

/// Replaces the machine's address, and returns the new one.
fn readdress(team: &Team, name: &str, last_number: u8) -> String {
    let address = format!("{}.{last_number}", team.network().net());
    let script = format!(
        "set -- $(ip -o -4 address show scope global); ip address del $4 dev $2 && ip address add {address}/24 dev $2"
    );
    on(team, name, Path::new("sh"), &["-c", &script]).ok();
    address
}

fn with_data_dir(team: &Team, name: &str, args: &[&str]) -> Ran {
    on(team, name, &binary("raftsman"), &[args, &["--data-dir", text(&team.data_dir(name))]].concat())
}

#[test]
fn the_only_server_follows_an_address_that_it_has_detected() {
    let mut team = Team::start_with(Setup { network: true, machines: 1, ..Setup::default() });
    let serves_at = |team: &Team, address: &str| {
        wait_for_text(&[&format!("ready api=https://{address}:6443")], || team.stdout("a"));
        assert_has(&with_data_dir(team, "a", &["status", "-o", "json"]).ok(), &[&format!("https://{address}:6443")]);
    };
    team.stop("a");
    let second = readdress(&team, "a", 52);
    team.restart("a");
    serves_at(&team, &second);
    assert_has(&team.log("a"), &["address has changed", "--join"]);
    let third = readdress(&team, "a", 53);
    serves_at(&team, &third);

    team.start_as("a", &["server", "--advertise-address", &third]);
    let advice = format!("restart the server with --advertise-address {}", readdress(&team, "a", 54));
    wait_for_text(&[&advice], || team.log("a"));
    assert_has(&with_data_dir(&team, "a", &["status", "-o", "json"]).stdout, &["AddressLost", &advice]);
}

#[test]
fn one_of_several_servers_says_how_to_move() {
    let mut team = Team::start_with(Setup { network: true, machines: 3, ..Setup::default() });
    team.join_server("b", &[]);
    team.join_server("c", &[]);
    let flag = format!("--advertise-address {}", readdress(&team, "c", 53));
    let advice = ["raftsman member remove c", &flag];
    wait_for_text(&advice, || team.log("c"));
    team.kill("c");
    let doctor = with_data_dir(&team, "c", &["doctor", "--role", "server"]).stdout;
    assert_has(&doctor, &["failure  address", advice[0], advice[1]]);
    let logged = team.log("c").len();
    team.relaunch("c");
    wait_for_text(&advice, || team.log("c").split_off(logged));
}

#[test]
fn a_node_keeps_its_name_when_the_host_name_changes() {
    let (mut team, folder) = (Team::start(), tempfile::tempdir().unwrap());
    let data = folder.path().join("data");
    let start = |host: &str, args: &[&str]| {
        let mut command = Command::new("unshare");
        command.args(["--uts", "sh", "-c", r#"hostname "$0" && exec "$@""#, host]).arg(binary("raftsman")).args(args);
        let mut daemon = Daemon::launch(folder.path(), host, command);
        daemon.wait_ready();
        daemon
    };
    let dev = [&["dev", "--data-dir", text(&data)], &ANY_PORTS[..]].concat();
    start("first", &dev).stop();
    start("second", &dev).stop();
    // As release 0.2.0 leaves it.
    std::fs::remove_file(data.join("node-name")).unwrap();
    let mut third = start("third", &dev);
    assert_eq!(Client::at(&data, "default").kubectl(&["get", "nodes", "-o", "name"]).ok(), "node/first\n");
    third.stop();

    team.join_agent("n1", &SIMULATED);
    team.stop("n1");
    let (data, kubeconfig) = (team.data_dir("n1"), team.data_dir("n1").join("node.kubeconfig"));
    let agent = [&["agent", "--data-dir", text(&data)], &SIMULATED[..]].concat();
    start("fourth", &agent).stop();
    start("fifth", &[&agent[..], &["--kubeconfig", text(&kubeconfig)]].concat()).stop();
    assert_eq!(team.admin().kubectl(&["get", "nodes", "-o", "name"]).ok(), "node/n1\n");
}
