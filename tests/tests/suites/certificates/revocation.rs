//! A lost kubeconfig, and a lost node.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use tests::cluster::Client;
use tests::patience::{until_ok, wait_for_text};
use tests::team::Team;

use super::{assert_contains, client_certificate, copy_of, is_admin, raftsman, run, text, wait_until};

fn id(kubeconfig: impl AsRef<Path>) -> String {
    format!("X509SHA256={}", client_certificate(kubeconfig.as_ref()).fingerprint())
}

#[track_caller]
fn wait_until_revoked(client: &Client) {
    wait_for_text(&["was revoked"], || run(client, "job list").stderr);
}

#[test]
fn a_revocation_ends_every_copy_and_renewal_on_every_server() {
    let mut team = Team::start();
    team.join_server("b", &[]);
    let (a, b) = (team.admin_at("a"), team.admin_at("b"));
    let [old, renewed] = ["old", "renewed"].map(|name| copy_of(&a, &team.folder().join(name)));
    run(&renewed, "certificate renew").ok();
    let middle = id(renewed.kubeconfig());
    run(&renewed, "certificate renew").ok();
    let listed = || run(&a, "credential list --user admin -o name").stdout;
    wait_for_text(&[&id(old.kubeconfig())], listed);
    assert!(!listed().contains(&middle));

    assert_contains(&until_ok(|| run(&b, &format!("credential revoke {middle}"))), &id(old.kubeconfig()));
    for lost in [&old, &renewed] {
        wait_until_revoked(lost);
        assert_contains(&lost.kubectl(&["get", "namespaces", "--server", &b.api()]).fails(1), "must be logged in");
        run(lost, "certificate renew").fails(4);
    }
    wait_until("the server has replaced its own copy", || is_admin(&a));

    // The store knows nothing of a certificate that was never used.
    let [by_hash, by_user] = ["one", "two"].map(|name| {
        let client = copy_of(&a, &team.folder().join(name));
        until_ok(|| {
            raftsman(&[
                "certificate",
                "renew",
                "--data-dir",
                text(a.data()),
                "--admin-kubeconfig",
                &client.kubeconfig(),
            ])
        });
        client
    });
    let revoke = format!("credential revoke {}", id(by_hash.kubeconfig()));
    assert_contains(&run(&b, &revoke).fails(1), "--unlisted");
    run(&b, &format!("{revoke} --unlisted")).ok();
    wait_until_revoked(&by_hash);
    run(&b, "credential revoke --user admin").ok();
    wait_until_revoked(&by_user);
    wait_until("the servers have new kubeconfigs", || is_admin(&a) && is_admin(&b));

    until_ok(|| run(&a, "certificate readmit"));
    team.join_agent("n1", &["--runtime", "simulated"]);
    let node = id(team.data_dir("n1").join("node.kubeconfig"));
    until_ok(|| run(&a, &format!("credential revoke {node}")));
    wait_for_text(&["the certificate was revoked"], || team.log("n1"));
    let kubeconfig = team.data_dir("n1").join("node.kubeconfig");
    wait_for_text(&["was revoked"], || raftsman(&["job", "list", "--kubeconfig", text(&kubeconfig)]).stderr);
}

#[test]
fn a_copy_that_keeps_renewing_does_not_outlive_its_ca() {
    let team = Team::start();
    let [mine, lost] = ["mine", "lost"].map(|name| copy_of(&team.admin(), &team.folder().join(name)));
    let is_done = AtomicBool::new(false);
    let rotated = std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                run(&lost, "certificate renew");
                std::thread::sleep(std::time::Duration::from_millis(300));
            }
        });
        let rotated = run(&mine, "certificate rotate-ca --retire-old");
        is_done.store(true, Ordering::Relaxed);
        rotated
    });
    assert_contains(&rotated.ok(), "no longer trusted");
    assert!(is_admin(&mine) && !is_admin(&lost));
}
