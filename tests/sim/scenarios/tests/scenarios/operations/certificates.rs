//! Certificates that expire, and CA rotations that wait, while machines are off.

use std::os::unix::fs::PermissionsExt;

use proto::etcdserverpb::MemberAddRequest;
use tests::certificates::{certificate, client_certificate, now, of_kind, wait_listed};
use tests::joining::simulated;
use tests::members::{Members, Program, Setup};
use tests::objects::Selector;
use tests::patience::{seconds, wait_until};
use tests::process::{assert_has, raftsman, text};
use tests::sim::scenario;
use tests::store_client::block_on;
use tests::team::Team;

#[test]
fn a_cluster_that_was_off_past_expiry_recovers_with_one_command() {
    scenario(|| {
        let mut team = Team::start_with(simulated());
        team.join_server("b", &[]);
        let nodes = ["n1", "n2", "deleted"];
        nodes.iter().for_each(|name| team.join_agent(name, &[]));
        let admin = team.admin_at("a");
        let node_expiry =
            |team: &Team, name| client_certificate(&team.data_dir(name).join("node.kubeconfig")).not_after.timestamp();
        let api_expiry =
            |team: &Team, name| certificate(&team.data_dir(name).join("pki/api.crt")).not_after.timestamp();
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

        assert_has(&admin.raftsman(&["certificate", "readmit", "--node", "typo"]).fails(1), &["\"typo\" not found"]);
        admin.raftsman(&["certificate", "readmit"]).ok();
        team.wait_ready("n2");
        wait_listed(&admin, |list| of_kind(list, "Node").iter().filter(|node| node["status"] == "Valid").count() == 2);
        assert_has(&team.wait_exit("deleted").1, &["was deleted"]);
        assert!(node_expiry(&team, "deleted") <= now());
    });
}

#[test]
fn a_rotation_waits_for_a_member_that_has_not_finished_joining() {
    scenario(|| {
        let mut members = Members::start_with(Setup { count: 1, ..Setup::of(Program::Server) });
        let admin = members.admin(0, "default");
        admin.raftsman(&["pki", "adopt", "--store-ca-key", text(&members.pki().join("store-ca.key"))]).ok();
        let late = members.add();
        let learner = MemberAddRequest { peer_urls: vec![members.peer_url(late)], is_learner: true };
        block_on(async { members.store(0).cluster().member_add(learner).await }).unwrap();
        std::fs::set_permissions(admin.kubeconfig(), PermissionsExt::from_mode(0o644)).unwrap();

        admin.raftsman(&["certificate", "rotate-ca", "--timeout", "0"]).fails(1);
        let waiting = serde_json::json!(["offline servers to return or be removed: a member that has not started"]);
        wait_listed(&admin, |list| {
            list["rotation"]["phase"] == "Trusting" && list["rotation"]["waitingFor"] == waiting
        });
        admin.raftsman(&["certificate", "rotate-ca", "--force"]).ok();
        assert_eq!(std::fs::metadata(admin.kubeconfig()).unwrap().permissions().mode() & 0o777, 0o640);
    });
}
