//! `job forward` and `job run --forward`, on one server.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::json;
use tests::cluster::Cluster;
use tests::patience::{seconds, wait_until};
use tests::process::{assert_has, free_port};

use super::{Tenant, assert_reset, begin, get, http_server, request, server_name};

#[test]
fn a_busy_local_port_is_reported_before_a_job_is_created() {
    let admin = Cluster::shared("forward-busy");
    let tenant = Tenant::add(&admin);
    let busy = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = busy.local_addr().unwrap().port();
    for line in [format!("run --forward {port}:80 --image busybox -- true"), format!("forward any {port}:80")] {
        let error = tenant.run(&format!("raftsman job {line}")).fails(1);
        assert_has(&error, &[&format!("127.0.0.1:{port}: the port is in use"), "0:80"]);
    }
    for flags in ["-d", "--array 2"] {
        tenant.run(&format!("raftsman job run --forward 0:80 {flags} --image busybox -- true")).fails(2);
    }
    assert_has(&tenant.run("raftsman job forward any 1:80 --stdio").fails(2), &["exactly one PORT"]);
    assert_eq!(admin.list("jobs", "").len(), 0);
}

#[test]
fn a_reset_or_a_refusal_affects_only_its_connection() {
    let admin = Cluster::shared("forward-reset");
    let tenant = Tenant::add(&admin);
    let port = free_port();
    let mut run = tenant.start(&format!("job run --name web --forward 0:{port} --forward 0:1 {}", http_server(port)));
    let local = run.local_port();
    let refused = run.local_port();
    let name = server_name(local);
    assert!(TcpStream::connect(("127.0.0.2", local)).is_err(), "it listens on other addresses");

    let mut open = begin(local, "/echo");
    assert_reset(request(refused, "/").unwrap());
    run.expect("a connection was reset: error forwarding port 1 ");
    assert_reset(request(local, "/reset").unwrap());
    assert_eq!(get(local, "/").unwrap(), name);
    let sent: Vec<u8> = (0..=255).cycle().take(1 << 20).collect();
    open.write_all(&sent).unwrap();
    open.shutdown(Shutdown::Write).unwrap();
    let mut echoed = Vec::new();
    open.read_to_end(&mut echoed).unwrap();
    assert!(echoed == sent, "{} bytes", echoed.len());

    let stdio = format!("printf 'GET /echo HTTP/1.0\\r\\n\\r\\nbody' | raftsman job forward web {port} --stdio");
    assert_eq!(tenant.run(&stdio).ok(), "HTTP/1.0 200 OK\r\n\r\nbody");
    assert_has(&tenant.run("raftsman job forward web 1 --stdio").fails(1), &["connection refused"]);

    // The Pod must not take the input of a killed client for complete.
    let mut killed = tenant.start(&format!("job forward web {port} --stdio"));
    killed.press("GET /echo HTTP/1.0\r\n\r\npart");
    killed.expect("200 OK");
    killed.kill();
    run.expect("aborted: [Errno 104]");

    let mut cut_off = request(local, "/half").unwrap();
    let written = (0..200).try_for_each(|_| cut_off.write_all(&sent));
    assert!(written.is_err(), "200 MiB that the task did not get were accepted");
    run.expect("a connection was reset: the task closed the connection before all input was sent");

    let upload = format!("(printf 'GET /half HTTP/1.0\\r\\n\\r\\n'; yes) | raftsman job forward web {port} --stdio");
    assert_ne!(tenant.run(&upload).code, Some(0), "the input was cut off");

    let mut forward = tenant.start(&format!("job forward web 0:{port}"));
    get(forward.local_port(), "/exit").ok();
    forward.assert_exit(0, "Job web has succeeded");
    run.assert_exit(0, "");
}

#[test]
fn stalled_and_aborted_downloads_block_nothing_and_further_connections_wait() {
    let admin = Cluster::shared("forward-abort");
    let tenant = Tenant::add(&admin);
    let port = free_port();
    tenant.run(&format!("raftsman job run -d --name web {}", http_server(port))).ok();
    let mut forward = tenant.start(&format!("job forward web 0:{port}"));
    let local = forward.local_port();
    let name = server_name(local);
    let stalled = begin(local, "/endless");
    for _ in 0..300 {
        drop(begin(local, "/endless"));
    }
    assert_eq!(get(local, "/").unwrap(), name);
    drop(stalled);

    // All 250 sessions of the caller are free again.
    let held: Vec<TcpStream> = (0..250).map(|_| begin(local, "/echo")).collect();
    let mut waiting = request(local, "/").unwrap();
    let mut command = tenant.start("job exec web -- echo ran");
    command.expect("waiting for a free session");
    drop(held);
    command.assert_exit(0, "ran");
    let mut response = String::new();
    waiting.read_to_string(&mut response).unwrap();
    assert!(response.ends_with(&name), "{response}");
    tenant.run("raftsman job cancel web").ok();
}

#[test]
fn another_job_of_the_same_name_is_not_followed() {
    let admin = Cluster::shared("forward-name");
    let tenant = Tenant::add(&admin);
    let port = free_port();
    let create = format!("raftsman job run -d --name web {}", http_server(port));
    tenant.run(&create).ok();
    let mut forward = tenant.start(&format!("job forward web 0:{port}"));
    server_name(forward.local_port());
    // It must not see the time without a Job.
    tenant.run(&format!("kill -STOP {}", forward.child.id())).ok();
    tenant.run("raftsman job cancel web").ok();
    admin.wait_until_gone("job", "web", seconds(60));
    // The Pod outlives its Job, and has the port.
    admin.wait_for_pods("web", seconds(60), <[_]>::is_empty);
    tenant.run(&format!("{create} && raftsman job exec web -- true && kill -CONT {}", forward.child.id())).ok();
    forward.assert_exit(122, "Job web was deleted");
    tenant.run("raftsman job cancel web").ok();
}

#[test]
fn new_connections_refresh_a_token_and_without_one_the_commands_exit_with_4() {
    let admin = Cluster::shared("forward-token");
    let tenant = Tenant::add(&admin);
    let issue = |account: &str| {
        admin.kubectl(&["create", "serviceaccount", account]).ok();
        let subject = format!("--serviceaccount={}:{account}", admin.namespace);
        admin.kubectl(&["create", "rolebinding", account, "--clusterrole=edit", &subject]).ok();
        let token = admin.kubectl(&["create", "token", account]).ok().trim().to_owned();
        let version = "client.authentication.k8s.io/v1";
        let credential = json!({"apiVersion": version, "kind": "ExecCredential", "status": {"token": token}});
        std::fs::write(tenant.path("credential"), credential.to_string()).unwrap();
        token
    };
    let revoke = |account: &str, token: &str| {
        admin.kubectl(&["delete", "serviceaccount", account]).ok();
        wait_until("the token is rejected", || admin.kubectl_as(token, &["auth", "whoami"]).code != Some(0));
    };
    let first = issue("first");
    let plugin = json!({
        "apiVersion": "client.authentication.k8s.io/v1",
        "command": "/bin/cat",
        "args": [tenant.path("credential")],
        "interactiveMode": "Never",
    });
    let ca = BASE64_STANDARD.encode(std::fs::read(admin.data().join("pki/ca.crt")).unwrap());
    let kubeconfig = json!({
        "current-context": "test",
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": tenant.namespace}}],
        "clusters": [{"name": "test", "cluster": {"server": admin.api(), "certificate-authority-data": ca}}],
        "users": [{"name": "test", "user": {"exec": plugin}}],
    });
    std::fs::write(tenant.kubeconfig(), kubeconfig.to_string()).unwrap();

    let port = free_port();
    tenant.run(&format!("raftsman job run -dit --name web {}", http_server(port))).ok();
    let mut forward = tenant.start(&format!("job forward web 0:{port}"));
    let local = forward.local_port();
    let name = server_name(local);
    let second = issue("second");
    revoke("first", &first);
    assert_eq!(get(local, "/").unwrap(), name);

    let mut shell = tenant.start_on_terminal("job attach web");
    shell.expect("attached to");
    revoke("second", &second);
    forward.assert_exit(4, "");
    shell.assert_exit(4, "");
    admin.raftsman(&["job", "cancel", "web"]).ok();
}
