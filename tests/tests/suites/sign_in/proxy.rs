//! The loopback proxy of `raftsman ui` and `raftsman dev`.

use std::net::TcpListener;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::process::Command;

use serde_json::json;
use tests::cluster::{Cluster, Daemon};
use tests::process::{Ran, binary};

use super::{CODE, NAMESPACES, SESSION, Site, first_line, split_link, ui};

#[test]
fn the_proxy_lends_no_credential_and_rejects_rebinding() {
    let client = Cluster::shared("proxy");
    let directory = tempfile::tempdir().unwrap();
    let browser = directory.path().join("browser");
    std::fs::write(&browser, "echo \"$1\" > \"$0.stdout\"\n").unwrap();
    let mut command = ui(&client, &["--listen", "127.0.0.1:0", "-n", "team", "job/report"]);
    command.env("BROWSER", format!("missing-browser:sh {}", browser.display()));
    let mut proxy = Daemon::launch(directory.path(), "ui", command);
    let (origin, path, code) = split_link(&first_line(directory.path(), "ui"));
    assert!(origin.starts_with("http://127.0.0.1:") && path == "/ui/jobs/team/report", "{origin}{path}");
    let site = Site::api(&client).at(&origin);

    assert!(site.get(NAMESPACES).json(403)["message"].as_str().unwrap().contains("system:anonymous"));
    assert_eq!([CODE, SESSION].map(|path| site.post(path, &json!({})).status), [401, 401]);
    assert!(site.request(&path, &["--compressed"]).body.contains("<html"));
    let signed_in = site.with(&format!("Origin: {origin}")).redeem(&code);
    assert!(signed_in.header("set-cookie").ends_with("HttpOnly; SameSite=Strict"), "{signed_in:?}");
    let page = site.in_session(&signed_in.session());
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "through-the-proxy"}});
    page.post(&format!("{NAMESPACES}/{}/configmaps", client.namespace), &map).json(201);
    client.get("configmap", "through-the-proxy");

    let rebound =
        page.with("Host: evil.example").with("Origin: http://evil.example").with("Sec-Fetch-Site: same-origin");
    for path in [NAMESPACES, "/ui/", "/version"] {
        assert!(rebound.get(path).json(403)["message"].as_str().unwrap().contains("Host"), "{path}");
    }
    for foreign in ["Origin: http://127.0.0.1:1", "Sec-Fetch-Site: same-site"] {
        assert_eq!(page.with(foreign).get(NAMESPACES).status, 403, "{foreign}");
    }

    // Other users can read the browser's command line, so it must be of no use to them.
    let opened = first_line(directory.path(), "browser");
    let ticket = opened.strip_prefix(&origin).unwrap();
    assert!(!opened.contains("code") && site.redeem(ticket.rsplit('/').next().unwrap()).status == 401, "{opened}");
    let mut other_user = Site { ca: "/dev/null".into(), ..site.clone() }.curl(ticket);
    other_user.args(["--write-out", "%{redirect_url}"]).uid(65534).gid(65534).current_dir("/");
    assert_eq!(Ran::run(&mut other_user).ok(), format!("{origin}{path}"));
    let (_, target, code) = split_link(site.get(ticket).header("location"));
    assert_eq!((&target, site.redeem(&code).status), (&path, 201));
    assert_eq!(site.get(ticket).header("location"), path);

    let stream = page.watch(&client.namespace);
    page.request(SESSION, &["--request", "DELETE"]).json(200);
    stream.wait_until_cut();

    let taken = origin.trim_start_matches("http://");
    assert!(Ran::run(&mut ui(&client, &["--listen", taken])).fails(1).contains("--listen"));
    assert!(Ran::run(&mut ui(&client, &["--listen", "0.0.0.0:0"])).fails(2).contains("loopback"));
    assert!(Ran::run(&mut ui(&client, &["--url", "http://example.com"])).fails(2).contains("https://"));
    assert!(Ran::run(&mut ui(&client, &["Not_a_Job"])).fails(2).contains("invalid Job"));
    assert_eq!(proxy.stop(), Some(0));
}

/// As on macOS.
#[test]
fn without_proc_the_ticket_is_in_a_private_file() {
    let (client, directory) = (Cluster::shared("proxy-file"), tempfile::tempdir().unwrap());
    let browser = directory.path().join("browser");
    std::fs::write(&browser, "echo \"$1\" > \"$0.stdout\"\n").unwrap();
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-c", r#"mount -t tmpfs none /proc && exec "$0" ui --listen 127.0.0.1:0"#]);
    command.arg(binary("raftsman")).env("RAFTSMAN_KUBECONFIG", client.kubeconfig());
    command.env("XDG_CACHE_HOME", directory.path()).env("BROWSER", format!("sh {}", browser.display()));
    let mut proxy = Daemon::launch(directory.path(), "ui", command);
    let (origin, path, _) = split_link(&first_line(directory.path(), "ui"));
    let file = first_line(directory.path(), "browser");
    assert_eq!(std::fs::metadata(&file).unwrap().mode() & 0o777, 0o600);

    let page = std::fs::read_to_string(&file).unwrap();
    let ticket = page.split_once(&origin).unwrap().1.split('"').next().unwrap();
    let site = Site::api(&client).at(&origin);
    let from_file = site.with("Sec-Fetch-Site: cross-site");
    assert_eq!(from_file.get("/open/0").status, 403);
    let (_, _, code) = split_link(from_file.get(ticket).header("location"));
    assert_eq!((from_file.request(&path, &["--compressed"]).status, site.redeem(&code).status), (200, 201));
    assert_eq!(from_file.get(ticket).header("location"), path);
    assert_eq!(proxy.stop(), Some(0));
    assert!(std::fs::metadata(&file).is_err());
}

#[test]
fn dev_prints_a_link_even_if_its_port_is_taken_and_the_session_survives_a_restart() {
    // If this fails, another test's cluster has the port.
    let _taken = TcpListener::bind("127.0.0.1:6480");
    let flags = ["--runtime", "simulated"];
    let mut cluster = Cluster::start(&flags);
    let link = |cluster: &Cluster| {
        split_link(cluster.daemon.log().lines().rev().find_map(|line| line.strip_prefix("Console: ")).unwrap())
    };
    let (origin, _, code) = link(&cluster);
    let site = Site::api(&cluster.client());
    assert_eq!(site.at(&origin).get(NAMESPACES).status, 403);
    let session = site.at(&origin).redeem(&code).session();
    assert!(cluster.daemon.log().contains("raftsman ui --kubeconfig"));

    cluster.kill_and_restart(&flags);
    let site = site.at(&link(&cluster).0);
    assert_eq!(site.in_session(&session).get(SESSION).json(200)["user"], "admin");
    assert_eq!(site.redeem(&code).status, 401);
}
