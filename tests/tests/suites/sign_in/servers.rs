//! Signing in to a cluster of several servers.

use std::path::Path;
use std::process::Command;

use tests::cluster::Daemon;
use tests::patience::seconds;
use tests::process::Ran;
use tests::team::{Setup, Team};

use super::{NAMESPACES, SESSION, Site, first_line, new_code, split_link, ui};

const PUBLIC_NAME: &str = "console.example.test";

/// Writes a self-signed certificate for [`PUBLIC_NAME`] and `localhost`, and returns the value of `--tls-sni-cert-key`.
fn public_certificate(directory: &Path) -> String {
    let (certificate, key) = (directory.join("public.crt"), directory.join("public.key"));
    let mut command = Command::new("openssl");
    command.args([
        "req",
        "-x509",
        "-newkey",
        "ec",
        "-pkeyopt",
        "ec_paramgen_curve:P-256",
        "-nodes",
        "-subj",
        "/CN=public",
    ]);
    command.args(["-addext", "subjectAltName=DNS:*.example.test,DNS:localhost"]);
    Ran::run(command.arg("-out").arg(&certificate).arg("-keyout").arg(&key)).ok();
    format!("{},{}", certificate.display(), key.display())
}

#[test]
fn any_server_takes_a_code_once_and_the_session_until_its_ca_is_retired() {
    let mut team = Team::prepare(Setup::default());
    let sni = public_certificate(team.folder());
    let said = team.fails("x", &["server", "--init", "--tls-sni-cert-key", &sni.replace(".key", ".missing")], 1);
    assert!(said.contains("public.missing") && said.contains("--tls-sni-cert-key"), "{said}");
    team.init("a", &["--tls-sni-cert-key", &sni]);
    team.join_server("b", &[]);
    team.join_server("c", &[]);
    let admin = team.admin_at("a");
    let sites = ["a", "b", "c"].map(|name| Site::api(&admin).at(&team.api_url(name)));

    let code = new_code(&admin);
    let replies = std::thread::scope(|scope| {
        let racing: Vec<_> = sites.iter().chain(&sites).map(|site| scope.spawn(|| site.redeem(&code))).collect();
        racing.into_iter().map(|thread| thread.join().unwrap()).collect::<Vec<_>>()
    });
    let (won, lost): (Vec<_>, Vec<_>) = replies.iter().partition(|reply| reply.status == 201);
    assert!(won.len() == 1 && lost.iter().all(|reply| reply.status == 401), "{replies:?}");
    let session = won[0].session();
    assert_eq!(sites.each_ref().map(|site| site.in_session(&session).get(NAMESPACES).status), [200; 3]);

    // The additional certificate serves the public name, and leaves the cluster's own names alone.
    let public = Site { ca: team.folder().join("public.crt"), ..sites[0].at(&format!("https://{PUBLIC_NAME}:6443")) };
    let to_a = ["--connect-to", &format!("::{}:", team.host("a"))];
    assert_eq!(public.in_session(&session).request(NAMESPACES, &to_a).status, 200);
    assert_eq!(sites[0].at("https://localhost:6443").request("/ui/", &to_a).status, 200);

    // The proxy can fail over only to servers that it has heard of.
    admin.wait_for("endpoints", "kubernetes", seconds(90), |listed| {
        ["b", "c"].iter().all(|name| listed.to_string().contains(&team.host(name)))
    });
    let _proxy = Daemon::launch(team.folder(), "ui", ui(&admin, &["--listen", "127.0.0.1:0"]));
    let (origin, _, code) = split_link(&first_line(team.folder(), "ui"));
    let proxy = sites[0].at(&origin);
    let page = proxy.in_session(&proxy.redeem(&code).session());
    page.wait_for(NAMESPACES, 200);
    team.kill("a");
    page.wait_for(NAMESPACES, 200);
    team.restart("a");

    let stream = page.watch("default");
    team.admin_at("b").raftsman(&["certificate", "rotate-ca", "--retire-old"]).ok();
    page.wait_for(SESSION, 401);
    stream.wait_until_cut();
    // The proxy follows the new CA, and a second rotation does not revive the session.
    team.admin_at("b").raftsman(&["certificate", "rotate-ca"]).ok();
    page.wait_for(SESSION, 401);
    let renewed = proxy.in_session(&proxy.redeem(&new_code(&team.admin_at("b"))).session());
    renewed.wait_for(NAMESPACES, 200);

    for name in ["a", "b", "c"] {
        team.kill(name);
    }
    assert!(renewed.get(SESSION).json(502)["message"].as_str().unwrap().starts_with("cannot reach https://"));
}
