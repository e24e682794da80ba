//! Streams need their permission for as long as they are open.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use serde_json::json;
use tests::cluster::{Client, Cluster};
use tests::patience::{eventually, seconds};

use super::{User, assert_has, refused, sh};
use crate::grpcurl::grpcurl;

/// A client that keeps a stream open, and the file that has its output.
struct Open(Child, PathBuf);

impl Open {
    /// Returns once the client has printed `sign`.
    fn start(user: &Client, name: &str, mut command: Command, sign: &str) -> Open {
        let path = user.data().join(name);
        let file = File::create(&path).unwrap();
        let child = command.stdin(Stdio::piped()).stdout(file.try_clone().unwrap()).stderr(file).spawn().unwrap();
        let open = Open(child, path);
        eventually(seconds(60), || Some(open.output()).filter(|said| !said.contains(sign)).map_or(Ok(()), Err));
        open
    }

    fn output(&self) -> String {
        fs::read_to_string(&self.1).unwrap()
    }

    fn has_ended(&mut self) -> bool {
        self.0.try_wait().unwrap().is_some()
    }

    /// Waits for the end; returns whether it was a success, and the output.
    fn end(&mut self) -> (bool, String) {
        let status = eventually(seconds(60), || self.0.try_wait().unwrap().ok_or_else(|| self.output()));
        (status.success(), self.output())
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        self.0.kill().and_then(|()| self.0.wait()).ok();
    }
}

fn run_pod(admin: &Client) {
    let run = "k run p --image any --restart Never --command -- sh -c 'while :; do echo tick; sleep 0.5; done'";
    sh(admin, run).ok();
    admin.wait_for_condition("pod", "p", "Ready", seconds(60));
}

fn kubectl(client: &Client, line: &str) -> Command {
    client.kubectl_command(&[&["-n", &client.namespace], &line.split(' ').collect::<Vec<_>>()[..]].concat())
}

#[test]
fn a_role_that_only_reads_opens_no_session() {
    let admin = Cluster::shared("rbac-sessions");
    let rules = json!([{"apiGroups": ["*"], "resources": ["*"], "verbs": ["get", "list", "watch"]}]);
    let reader = User::with_rules(&admin, "reader", &rules);
    run_pod(&admin);
    for (command, subresource) in
        [("exec p -- true", "exec"), ("attach p", "attach"), ("port-forward p :80", "portforward")]
    {
        let denial = format!(r#"cannot create resource "pods/{subresource}""#);
        refused(&reader, &format!("k {command}"), &denial);
        refused(&reader, &format!("k get --raw /api/v1/namespaces/$NS/pods/p/{subresource}"), &denial);
    }
    sh(&admin, "k delete pod p --now --wait=false").ok();
}

#[test]
fn open_streams_end_when_their_permission_is_removed() {
    let admin = Cluster::shared("rbac-streams");
    let (user, ns) = (User::bound_to(&admin, "user", "edit"), &admin.namespace);
    sh(&admin, "k create role jobs --verb watch --resource jobs; k create rolebinding jobs --role jobs --serviceaccount $NS:user").ok();
    sh(&admin, "r job run --image any --name j --after never --detach -- true").ok();
    run_pod(&admin);
    let rpc = |method: &str, request: serde_json::Value| {
        grpcurl(&user, &["-d", &request.to_string()], &[&format!("raftsman.v1.{method}")])
    };
    let open = |name, command, sign| Open::start(&user, name, command, sign);
    let mut spdy = kubectl(&user, "exec p -- tail -n+1 -f /etc/passwd");
    spdy.env("KUBECTL_REMOTE_COMMAND_WEBSOCKETS", "false");
    let mut explained = [
        open("exec", kubectl(&user, "exec -i p -- cat /etc/passwd -"), "root"),
        open("spdy", spdy, "root"),
        open("attach", kubectl(&user, "attach p"), "tick"),
        open("watch", kubectl(&user, "get configmaps --watch"), "kube-root-ca.crt"),
        open("rpc", rpc("ConfigMapService/Watch", json!({"namespace": ns})), "kube-root-ca.crt"),
        open("output", rpc("OutputService/Read", json!({"namespace": ns, "pod": "p", "follow": true})), "data"),
    ];
    let mut cut_off = [
        open("logs", kubectl(&user, "logs -f p"), "tick"),
        open("forward", kubectl(&user, "port-forward p :80"), "Forwarding"),
    ];
    let mut impersonated =
        open("as", kubectl(&user, &format!("get jobs -w --as system:serviceaccount:{ns}:user")), "NAME");
    let mut follow = open("follow", rpc("JobService/Follow", json!({"namespace": ns, "name": "j"})), "Waiting");

    sh(&admin, "k delete rolebinding user; k create configmap afterwards").ok();
    for stream in &mut explained {
        let (_, output) = stream.end();
        assert!(output.contains("is forbidden: User") && !output.contains("afterwards"), "{output}");
    }
    for stream in explained[..3].iter_mut().chain(&mut cut_off) {
        let (is_success, output) = stream.end();
        assert!(!is_success, "{output}");
    }
    assert_has(&impersonated.end().1, "cannot impersonate");
    assert!(!follow.has_ended(), "another binding still allows it: {}", follow.output());
    sh(&admin, r#"k patch role jobs -p '{"rules": null}'; k delete pod p --now --wait=false"#).ok();
    assert_has(&follow.end().1, "PermissionDenied");
}
