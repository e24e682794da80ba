//! Machines and kubeconfigs that were out of reach for longer than their certificates last.

use std::path::Path;
use std::time::{Duration, SystemTime};

use pki::seal::ClusterKey;
use pki::{Keyring, Subject};
use tests::objects::Selector;
use tests::patience::seconds;
use tests::team::{Setup, Team};

use super::{
    assert_contains, certificate, client_certificate, copy_of, now, of_kind, raftsman, set_identity, text, wait_listed,
    wait_until,
};

const DAY: Duration = Duration::from_secs(86_400);

#[test]
fn a_cluster_that_was_off_past_expiry_recovers_with_one_command() {
    let agent_flags = vec!["--runtime".to_owned(), "simulated".to_owned()];
    let mut team = Team::start_with(Setup { agent_flags, ..Setup::default() });
    team.join_server("b", &[]);
    let nodes = ["n1", "n2", "deleted"];
    nodes.iter().for_each(|name| team.join_agent(name, &[]));
    let admin = team.admin_at("a");
    let node_expiry =
        |team: &Team, name| client_certificate(&team.data_dir(name).join("node.kubeconfig")).not_after.timestamp();
    let api_expiry = |team: &Team, name| certificate(&team.data_dir(name).join("pki/api.crt")).not_after.timestamp();
    admin.raftsman(&["certificate", "configure", "--lifetime", "20s"]).ok();
    wait_listed(&admin, |list| {
        let is_short = |node: &&&serde_json::Value| {
            let expiry = node["notAfter"].as_str().unwrap();
            let held = client_certificate(&team.data_dir(node["owner"].as_str().unwrap()).join("node.kubeconfig"));
            held.validity().lifetime() == 20 && expiry == held.not_after.format("%FT%TZ").to_string()
        };
        of_kind(list, "Node").iter().filter(is_short).count() == nodes.len()
    });
    nodes.iter().for_each(|name| team.kill(name));
    admin.delete("node", "deleted");
    for name in ["a", "b"] {
        wait_until("the server has a short certificate", || api_expiry(&team, name) < now() + 30);
    }
    ["a", "b"].iter().for_each(|name| team.kill(name));
    std::thread::sleep(seconds(21));
    assert!(api_expiry(&team, "a") <= now() && node_expiry(&team, "n1") <= now());
    let listed = raftsman(&["certificate", "list", "--pki-dir", text(&team.data_dir("a").join("pki"))]).ok();
    assert_eq!(listed.matches("Expired").count(), 5, "{listed}");

    // Nothing runs, so there is no quorum.
    raftsman(&["certificate", "readmit", "--data-dir", text(&team.data_dir("a")), "--node", "n1"]).ok();
    team.launch("a", &["server", "--certificate-lifetime", "1h"], &[]);
    wait_until("a has renewed on its own", || api_expiry(&team, "a") > now());
    team.start_as("b", &["server"]);
    team.wait_ready("a");
    // Without their join tokens.
    nodes.iter().for_each(|name| team.launch(name, &["agent"], &[]));
    team.wait_ready("n1");
    wait_until("n2 is refused", || team.log("n2").contains("readmission is not allowed now"));
    assert!(node_expiry(&team, "n2") <= now());
    admin.wait_for_all("events", Selector::Fields("reason=CertificateExpired"), seconds(90), |events| {
        let of_n2 = events
            .iter()
            .filter(|event| event["involvedObject"]["kind"] == "Node" && event["involvedObject"]["name"] == "n2");
        let mut messages = of_n2.map(|event| event["message"].to_string());
        messages.find(|message| message.contains("certificate readmit")).ok_or("no advice for n2".to_owned())
    });

    assert_contains(&admin.raftsman(&["certificate", "readmit", "--node", "typo"]).fails(1), "\"typo\" not found");
    admin.raftsman(&["certificate", "readmit"]).ok();
    team.wait_ready("n2");
    wait_listed(&admin, |list| of_kind(list, "Node").iter().filter(|node| node["status"] == "Valid").count() == 2);
    assert_contains(&team.wait_exit("deleted").1, "was deleted");
    assert!(node_expiry(&team, "deleted") <= now());
}

/// Gives a kubeconfig a 90-day certificate that was issued `days` ago.
fn age(kubeconfig: &str, data_dir: &Path, subject: &Subject<'_>, days: u32) {
    let key = ClusterKey::read(&data_dir.join("pki/cluster.key")).unwrap();
    let keyring = Keyring::open(&std::fs::read(data_dir.join("pki/keyring.json")).unwrap(), &key).unwrap();
    let issued = keyring.api.signer().issue(subject, DAY * 90, (SystemTime::now() - DAY * days).into());
    set_identity(Path::new(kubeconfig), &issued.unwrap());
}

#[test]
fn an_admins_copy_warns_early_and_one_command_replaces_it() {
    let team = Team::start();
    let (data_dir, admin) = (team.data_dir("a"), Subject::client("admin", "system:masters"));
    let copy = copy_of(&team.admin(), &team.folder().join("laptop"));
    let path = copy.kubeconfig();
    age(&path, &data_dir, &admin, 60);
    assert!(!copy.raftsman(&["job", "list"]).stderr.contains("Warning"));

    age(&path, &data_dir, &admin, 70);
    std::fs::write(&path, format!("# my notes\n{}", std::fs::read_to_string(&path).unwrap())).unwrap();
    assert_contains(&copy.raftsman(&["job", "list"]).stderr, "renew it with `raftsman certificate renew`");
    copy.raftsman(&["certificate", "renew"]).ok();
    assert!(client_certificate(Path::new(&path)).not_after.timestamp() > now() + 89 * 86_400);
    assert!(std::fs::read_to_string(&path).unwrap().starts_with("# my notes\n"));
    assert!(!copy.raftsman(&["job", "list"]).stderr.contains("Warning"));
    copy.kubectl(&["get", "nodes"]).ok();

    age(&path, &data_dir, &admin, 91);
    assert_contains(&copy.raftsman(&["certificate", "renew"]).fails(4), "admin.kubeconfig from a server");
    raftsman(&["certificate", "renew", "--data-dir", text(&data_dir), "--admin-kubeconfig", &path]).ok();
    copy.kubectl(&["get", "nodes"]).ok();

    // Another user's certificate neither extends itself nor is overwritten with the admin's.
    age(&path, &data_dir, &Subject::client("bob", "developers"), 1);
    assert_contains(&copy.raftsman(&["certificate", "renew"]).fails(4), "raftsman user add");
    assert_contains(&copy.raftsman(&["certificate", "rotate-ca"]).fails(4), "forbidden");
    let refused = raftsman(&["certificate", "renew", "--data-dir", text(&data_dir), "--admin-kubeconfig", &path]);
    assert_contains(&refused.fails(1), "is not an admin kubeconfig of this cluster");

    let configure = |args: &[&str]| team.raftsman(&[&["certificate", "configure"], args].concat());
    assert_contains(&configure(&["--lifetime", "5s"]).fails(2), "between 20s and 1825d");
    assert_contains(&configure(&["--add-san", "lb:6443"]).fails(2), "without a scheme or port");
    configure(&["--add-san", "LB.example.com"]).ok();
    let by_name = || team.admin().kubectl(&["get", "nodes", "--tls-server-name", "lb.example.com"]).code == Some(0);
    wait_until("the new name verifies", by_name);
    configure(&["--remove-san", "lb.example.com"]).ok();
    wait_until("the name is gone", || !by_name());
}
