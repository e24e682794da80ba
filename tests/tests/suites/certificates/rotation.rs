//! What a CA rotation means for Pods, users, join tokens, and machines that are offline.

use std::process::Command;

use tests::peers::peer;
use tests::process::Ran;
use tests::team::Team;

use super::{OldPod, assert_contains, copy_of, of_kind, text, wait_listed, wait_until};

#[test]
fn a_rotation_keeps_old_clients_and_retires_old_certificates() {
    let mut team = Team::start();
    team.join_agent("n1", &[]);
    let admin = team.admin();
    let old_pod = OldPod::start(&admin, "old", team.folder());
    team.join_agent("offline", &["--runtime", "simulated"]);
    wait_listed(&admin, |list| of_kind(list, "Node").len() == 2);
    team.kill("offline");
    admin.kubectl(&["cordon", "offline"]).ok();
    let (operator, forgotten) =
        (copy_of(&admin, &team.folder().join("one")), copy_of(&admin, &team.folder().join("two")));
    let (join_token, user_token) = (team.token(&[]), admin.kubectl(&["create", "token", "default"]).ok());
    let old_ca = team.folder().join("old-ca.crt");
    std::fs::copy(team.data_dir("a").join("pki/ca.crt"), &old_ca).unwrap();
    let published = || admin.get("configmap", "kube-root-ca.crt")["data"]["ca.crt"].as_str().unwrap().to_owned();

    assert_contains(&operator.raftsman(&["certificate", "rotate-ca"]).ok(), "The old CAs retire after");
    wait_until("both CAs are published", || pki::Info::all_from_pem(&published()).len() == 2);
    wait_listed(&admin, |list| {
        list["pendingNodes"] == serde_json::json!(["offline"]) && of_kind(list, "CA").len() == 4
    });
    forgotten.kubectl(&["get", "nodes"]).ok();
    let blocked = operator.raftsman(&["certificate", "rotate-ca", "--retire-old", "--timeout", "1s"]).fails(1);
    assert_contains(&blocked, ": offline");

    // Saves the wait until the node counts as not Ready.
    admin
        .kubectl(&[
            "patch",
            "node",
            "offline",
            "--subresource=status",
            "--type=merge",
            "-p",
            r#"{"status":{"conditions":[]}}"#,
        ])
        .ok();
    let forced = operator.raftsman(&["certificate", "rotate-ca", "--retire-old", "--force"]);
    assert_contains(&forced.stderr, "1 node(s) did not renew");
    assert_contains(&forced.stderr, "remain valid; run this command again");
    assert_contains(&forced.stdout, "Take a snapshot now");
    assert_contains(&forced.ok(), "no longer trusted");
    operator.kubectl(&["get", "nodes"]).ok();
    forgotten.kubectl(&["get", "nodes"]).fails(1);
    // Until the listener has reloaded its CAs, the response is 401. Whether an alert is lost depends on timing.
    let denied = || forgotten.raftsman(&["job", "list"]).fails(4);
    wait_until("the handshake fails", || denied().contains("no longer trusted"));
    (0..10).for_each(|_| assert_contains(&denied(), "copy admin.kubeconfig"));
    let current = std::fs::read_to_string(team.data_dir("a").join("pki/ca.crt")).unwrap();
    assert!(!current.contains(&std::fs::read_to_string(&old_ca).unwrap()));
    wait_until("only the new CA is published", || published() == current);

    // Go's TLS, with the old CA alone.
    let mut kubectl = Command::new(peer("kubectl"));
    kubectl.args(["--server", &team.url(), "--token", user_token.trim(), "--certificate-authority", text(&old_ca)]);
    Ran::run(kubectl.args(["get", "--raw", "/apis"]).env("KUBECONFIG", "/dev/null").env("HOME", team.folder())).ok();
    assert_contains(
        &operator.raftsman(&["certificate", "rotate-ca"]).fails(1),
        "Pods from before the last CA rotation",
    );
    old_pod.finish(&admin);
    // A new Pod gets the new CA from an agent that was never restarted.
    OldPod::start(&admin, "new", team.folder()).finish(&admin);
    assert_eq!(std::fs::read_to_string(team.folder().join("new.ca.crt")).unwrap(), current);

    let url = team.url();
    team.start_as("late", &["agent", "--runtime", "simulated", "--join", &url, "--token", &join_token]);
    team.launch("offline", &["agent", "--runtime", "simulated"], &[]);
    wait_until("the node is refused", || team.log("offline").contains("readmission is not allowed now"));
    operator.raftsman(&["certificate", "readmit"]).ok();
    wait_listed(&admin, |list| list["pendingNodes"] == serde_json::json!([]));
}
