//! `dev`, which renews from its own key files, and `pki create` credentials, which can only warn.

use std::path::Path;
use std::time::{Duration, SystemTime};

use pki::{Authority, Identity, Subject, Usage};
use tests::cluster::{Cluster, job};
use tests::members::{Members, Program, Setup};
use tests::objects::Selector;
use tests::patience::seconds;

use super::{assert_contains, certificate, client_certificate, now, raftsman, set_identity, text, wait_until};

const DAY: Duration = Duration::from_secs(86_400);

/// A 365-day certificate of the API CA in `directory`, issued `days` ago.
fn issue(directory: &Path, subject: &Subject<'_>, days: u32) -> Identity {
    let read = |name: &str| std::fs::read_to_string(directory.join(name)).unwrap();
    let authority = Authority::open(&read("ca.crt"), &read("ca.key")).unwrap();
    authority.issue(subject, DAY * 365, (SystemTime::now() - DAY * days).into()).unwrap()
}

fn age_api_certificate(directory: &Path, days: u32) {
    let old = certificate(&directory.join("api.crt"));
    let subject = Subject {
        common_name: &old.common_name,
        renews: None,
        group: None,
        uid: None,
        hosts: &old.names,
        usage: Usage::Server,
    };
    let aged = issue(directory, &subject, days);
    std::fs::write(directory.join("api.crt"), aged.certificate).unwrap();
    std::fs::write(directory.join("api.key"), aged.key).unwrap();
}

#[test]
fn dev_renews_while_it_runs_and_after_it_was_off() {
    let flags = ["--node-name", "laptop"];
    let mut dev = Cluster::start(&flags);
    let (pki, admin) = (dev.data().join("pki"), dev.client());
    let kubeconfigs = [
        (dev.data().join("admin.kubeconfig"), Subject::client("admin", "system:masters")),
        (pki.join("node-laptop.kubeconfig"), Subject::client("system:node:laptop", "system:nodes")),
    ];
    let age = |days| {
        age_api_certificate(&pki, days);
        kubeconfigs.iter().for_each(|(path, subject)| set_identity(path, &issue(&pki, subject, days)));
    };
    let is_fresh = || {
        let all =
            kubeconfigs.iter().map(|(path, _)| client_certificate(path)).chain([certificate(&pki.join("api.crt"))]);
        all.map(|info| info.not_after.timestamp()).all(|expiry| expiry > now() + 364 * 86_400)
    };
    age(270);
    wait_until("dev has renewed", is_fresh);

    // As an earlier release left it, more than a year ago.
    dev.daemon.kill();
    age(400);
    std::fs::remove_file(pki.join("store-ca.key")).unwrap();
    dev.kill_and_restart(&flags);
    assert!(is_fresh());
    admin.create_from(&job("after", "true", ""));
    admin.wait_for_job("after", "Complete", seconds(90));
}

#[test]
fn pki_create_credentials_warn_and_are_renewed_offline() {
    let mut members = Members::prepare(Setup { count: 1, nodes: vec!["n1".to_owned()], ..Setup::of(Program::Server) });
    let (pki, directory) = (members.pki(), members.pki().join("a"));
    age_api_certificate(&directory, 300);
    let node = issue(&directory, &Subject::client("system:node:n1", "system:nodes"), 300);
    set_identity(&pki.join("node-n1.kubeconfig"), &node);
    members.launch(0);
    members.wait_ready(0);
    let (admin, agent) = (members.admin(0, "default"), members.agent("n1"));
    wait_until("both have warned", || {
        members.log(0).contains("the api certificate expires at") && agent.log().contains("run `raftsman pki adopt`")
    });
    admin.wait_for_all("events", Selector::Fields("reason=CertificateExpiring"), seconds(90), |events| {
        let of_n1 = events
            .iter()
            .any(|event| event["involvedObject"]["kind"] == "Node" && event["involvedObject"]["name"] == "n1");
        let of_a = events.iter().any(|event| event["message"].to_string().contains("The api certificate of a"));
        if of_n1 && of_a { Ok(()) } else { Err(format!("{events:?}")) }
    });
    let expiry = certificate(&directory.join("api.crt")).not_after.timestamp();
    let series = format!("raftsman_certificate_expiration_timestamp_seconds{{certificate=\"api\"}} {expiry}");
    assert_contains(&admin.get_raw("/metrics").unwrap(), &series);

    members.kill(0);
    age_api_certificate(&directory, 400);
    let renew = |more: &[&str]| raftsman(&[&["certificate", "renew", "--pki-dir", text(&directory)], more].concat());
    assert_contains(&renew(&[]).fails(2), "--store-ca-key");
    assert_contains(&renew(&["--store-ca-key", text(&directory.join("api.key"))]).fails(1), "does not belong");
    renew(&["--store-ca-key", text(&pki.join("store-ca.key"))]).ok();
    members.restart(0);
    admin.kubectl(&["get", "nodes"]).ok();
    assert!(!directory.join("store-ca.key").exists());
}
