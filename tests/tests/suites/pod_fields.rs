//! What a container sees of what its Pod asks for. Few Pods, each with many fields.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use serde_json::{Value, json};
use tempfile::TempDir;
use tests::cluster::Cluster;
use tests::image::busybox_root;
use tests::patience::{eventually, seconds};
use tests::peers::python;
use tests::process::Ran;

/// A cluster with an image `app`, which is a folder. `config` says how its containers run.
fn cluster(config: &Value) -> (Cluster, TempDir) {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path().join("app");
    busybox_root(&root);
    fs::write(folder.path().join("app.json"), config.to_string()).unwrap();
    (Cluster::start(&["--image-root", &format!("app={}", root.display())]), folder)
}

/// A Pod with these fields in its spec.
fn pod(name: &str, spec: Value) -> Value {
    let mut pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name},
        "spec": {"restartPolicy": "Never", "terminationGracePeriodSeconds": 20},
    });
    pod["spec"].as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
    pod
}

fn shell(name: &str, image: &str, script: &str) -> Value {
    json!({"name": name, "image": image, "command": ["/bin/sh", "-c", script]})
}

/// Each line of the script prints one of the lines that are expected.
#[test]
fn a_container_finds_what_its_pod_asks_for() {
    let (cluster, _image) = cluster(&json!({"Env": ["OF_IMAGE=image"], "WorkingDir": "/of-image"}));
    let client = cluster.client();
    let profiles = cluster.data().join("agent/seccomp");
    fs::create_dir_all(&profiles).unwrap();
    let filter = json!({
        "defaultAction": "SCMP_ACT_ALLOW",
        "syscalls": [{"names": ["mkdir", "mkdirat"], "action": "SCMP_ACT_ERRNO"}],
    });
    fs::write(profiles.join("no-folders.json"), filter.to_string()).unwrap();
    client.kubectl(&["create", "configmap", "m", "--from-literal=KEY=map"]).ok();
    let access = "/var/run/secrets/kubernetes.io/serviceaccount";
    let script = format!(
        "echo $(id -u) $(id -g) $(id -G); hostname; cat /etc/resolv.conf; grep alias /etc/hosts; pwd
        echo $1 $OF_IMAGE $OF_KEY $OF_FILE; cat /proc/sys/kernel/shm_rmid_forced
        until [ -e /dev/shm/word ]; do sleep 0.1; done; cat /dev/shm/word; ps -o args | grep -c '^sleep 599'
        touch /file 2> /dev/null || echo closed; mkdir /dev/shm/folder 2> /dev/null || echo filtered
        grep -c 'CapBnd:.0*$' /proc/self/status; cat {access}/namespace; echo; echo $(ls {access})
        [ -n \"$KUBERNETES_SERVICE_PORT\" ] && echo $KUBERNETES_SERVICE_HOST; echo bye > /dev/last"
    );
    let mut main = shell("main", "app", &script);
    main["args"] = json!(["sh", "$(OF_KEY)"]);
    main["workingDir"] = json!("/deep/below");
    main["terminationMessagePath"] = json!("/dev/last");
    main["env"] =
        json!([{"name": "OF_FILE", "valueFrom": {"fileKeyRef": {"volumeName": "v", "path": "env", "key": "A"}}}]);
    main["envFrom"] = json!([{"prefix": "OF_", "configMapRef": {"name": "m"}}]);
    main["securityContext"] = json!({
        "readOnlyRootFilesystem": true, "capabilities": {"drop": ["ALL"]},
        "seccompProfile": {"type": "Localhost", "localhostProfile": "no-folders.json"},
    });
    let mut first = shell("first", "app", "echo \"A='file'\" > /v/env");
    first["volumeMounts"] = json!([{"name": "v", "mountPath": "/v"}]);
    let mut beside = shell("beside", "app", "echo shared > /dev/shm/word; sleep 599");
    beside["restartPolicy"] = json!("Always");
    let spec = json!({
        "hostname": "h", "subdomain": "s", "setHostnameAsFQDN": true, "activeDeadlineSeconds": 600,
        "hostAliases": [{"ip": "10.1.2.3", "hostnames": ["alias"]}],
        "dnsPolicy": "None", "dnsConfig": {"nameservers": ["10.9.9.9"], "searches": ["a.example"]},
        "shareProcessNamespace": true, "volumes": [{"name": "v", "emptyDir": {}}],
        "securityContext": {
            "runAsUser": 33, "runAsGroup": 2000, "runAsNonRoot": true, "supplementalGroups": [3000], "fsGroup": 4000,
            "supplementalGroupsPolicy": "Strict",
            "sysctls": [{"name": "kernel.shm_rmid_forced", "value": "1"}],
        },
        "initContainers": [first, beside], "containers": [main],
    });
    client.create(&pod("all", spec));
    let ended = client.wait_for_pod("all", "Succeeded")["status"]["containerStatuses"][0]["state"].clone();
    assert_eq!(ended["terminated"]["message"], "bye\n");
    let expected = "33 2000 2000 3000 4000\nh.s.default.svc.cluster.local\nnameserver 10.9.9.9\nsearch a.example\n\
        10.1.2.3\talias\n/deep/below\nmap image map file\n1\nshared\n1\nclosed\nfiltered\n1\ndefault\n\
        ca.crt namespace token\n127.0.0.1\n";
    assert_eq!(client.logs("all", Some("main")).unwrap(), expected);
    // The process that held them together has gone with them.
    let uid = client.get("pod", "all")["metadata"]["uid"].as_str().unwrap().to_owned();
    eventually(seconds(20), || match processes(&uid) {
        left if left.is_empty() => Ok(()),
        left => Err(format!("{left:?}")),
    });
}

/// The processes of this machine whose command line has this in it.
fn processes(part: &str) -> Vec<PathBuf> {
    let all = fs::read_dir("/proc").unwrap().map(|entry| entry.unwrap().path());
    let has = |path: &PathBuf| {
        let line = fs::read(path.join("cmdline")).unwrap_or_default();
        String::from_utf8_lossy(&line).replace('\0', " ").contains(part)
    };
    all.filter(has).collect()
}

/// A mount of this test's, which others see.
struct Mounted(PathBuf);

impl Mounted {
    fn new(source: &str, folder: PathBuf, options: &[&str]) -> Mounted {
        fs::create_dir_all(&folder).unwrap();
        Ran::run(Command::new("mount").args(options).arg(source).arg(&folder)).ok();
        Mounted(folder)
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        Ran::run(Command::new("umount").args(["--lazy", "--recursive"]).arg(&self.0));
    }
}

/// Lines of a process's `status` that say what it may do.
const RIGHTS: &str = "CapEff|NoNewPrivs|Seccomp:";

#[test]
fn a_pod_may_share_what_is_the_nodes() {
    let client = Cluster::shared("shared-with-node");
    let folder = tempfile::tempdir().unwrap();
    let below = Mounted::new(folder.path().to_str().unwrap(), folder.path().to_owned(), &["--bind"]);
    Ran::run(Command::new("mount").arg("--make-shared").arg(&below.0)).ok();
    let word = tempfile::Builder::new().prefix("raftsman-test-").tempfile_in("/dev/shm").unwrap();
    let left = format!("600.{}", std::process::id());
    // What it leaves behind ends with it.
    let script = format!(
        "[ -e /proc/{} ] && echo processes; [ -e {} ] && echo memory; grep -E '{RIGHTS}' /proc/self/status
        until [ -e /srv/later/file ]; do sleep 0.1; done; echo mounts; (sleep {left} > /dev/null 2>&1 &)",
        std::process::id(),
        word.path().display()
    );
    let mut main = shell("main", "any", &script);
    main["volumeMounts"] = json!([{"name": "v", "mountPath": "/srv", "mountPropagation": "HostToContainer"}]);
    main["securityContext"] = json!({"allowPrivilegeEscalation": true});
    let volume = json!([{"name": "v", "hostPath": {"path": folder.path()}}]);
    client.create(&pod("p", json!({"hostPID": true, "hostIPC": true, "volumes": volume, "containers": [main]})));
    client.wait_for_pod("p", "Running");
    // The right to load its filter of system calls is gone.
    let rights = "CapEff:\t00000000a00405fb\nNoNewPrivs:\t0\nSeccomp:\t2\n";
    assert_eq!(client.kubectl(&["exec", "p", "--", "grep", "-E", RIGHTS, "/proc/self/status"]).ok(), rights);
    let later = Mounted::new("none", folder.path().join("later"), &["-t", "tmpfs"]);
    fs::write(later.0.join("file"), "").unwrap();
    assert_eq!(client.output("p"), format!("processes\nmemory\n{rights}mounts\n"));
    eventually(seconds(20), || match processes(&format!("sleep {left}")) {
        left if left.is_empty() => Ok(()),
        left => Err(format!("{left:?}")),
    });
}

#[test]
fn a_container_is_told_to_end_by_the_signal_of_its_image() {
    let (cluster, _image) = cluster(&json!({"StopSignal": "SIGQUIT"}));
    let client = cluster.client();
    let script = "for signal in QUIT TERM; do trap \"echo $signal; exit 0\" $signal; done
        echo up; while :; do sleep 0.1; done";
    client.create(&pod("p", json!({"containers": [shell("main", "app", script)]})));
    client.wait_for_pod("p", "Running");
    let mut logs = client.kubectl_command(&["logs", "-f", "p"]).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(logs.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert_eq!(lines.next().unwrap(), "up");
    client.delete("pod", "p");
    assert_eq!(lines.collect::<Vec<_>>(), ["QUIT"]);
    assert!(logs.wait().unwrap().success());
}

#[test]
fn a_pod_with_a_gate_is_ready_when_somebody_opens_it() {
    let client = Cluster::shared("gates");
    let gates = json!([{"conditionType": "example.com/warm"}]);
    client.create(&pod("p", json!({"readinessGates": gates, "containers": [shell("main", "any", "sleep 600")]})));
    client.wait_for("pod", "p", seconds(30), |pod| {
        let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
        conditions.any(|condition| condition["type"] == "Ready" && condition["reason"] == "ReadinessGatesNotReady")
    });
    let opened = json!({"status": {"conditions": [{"type": "example.com/warm", "status": "True"}]}}).to_string();
    client.kubectl(&["patch", "pod", "p", "--subresource=status", "-p", &opened]).ok();
    client.wait_for_condition("pod", "p", "Ready", seconds(30));
    client.kubectl(&["delete", "pod", "p", "--now", "--wait=false"]).ok();
}

/// As it is written in every guide: the official client finds the API server by what lies in its container.
#[test]
fn a_client_library_finds_the_api_server_from_inside() {
    let folder = tempfile::tempdir().unwrap();
    // An image with all that this machine has.
    let root = Mounted::new("/", folder.path().join("all"), &["--bind"]);
    let cluster = Cluster::start(&["--image-root", &format!("all={}", root.0.display())]);
    let client = cluster.client();
    // Not CoreV1Api: importing its models takes seconds of CPU time, and all Pods share the CPU weight of one cgroup.
    let ask = "from kubernetes import client, config; config.load_incluster_config()
print(client.AuthenticationV1Api().create_self_subject_review({}).status.user_info.username)
try: client.RbacAuthorizationV1Api().list_namespaced_role('default')
except client.ApiException as error: print(error.status)";
    let main = json!({"name": "main", "image": "all", "command": [python(), "-c", ask]});
    client.kubectl(&["create", "serviceaccount", "robot"]).ok();
    client.create(&pod("p", json!({"serviceAccountName": "robot", "containers": [main]})));
    assert_eq!(client.output("p"), "system:serviceaccount:default:robot\n403\n");
}
