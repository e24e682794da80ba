//! Volumes of real Pods: what containers read, what changes under them, and what is left when they are gone.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};
use tests::dice::rounds;
use tests::patience::{eventually, seconds};
use tests::process::Ran;

/// A Pod that runs a script once. Containers see the node's own root, so mounts go over folders that every Debian has.
fn pod(name: &str, script: &str, volumes: Value, mounts: Value) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"app": "a"}},
        "spec": {
            "restartPolicy": "Never", "terminationGracePeriodSeconds": 1, "volumes": volumes,
            "containers": [{"name": "main", "image": "i", "command": ["/bin/sh", "-c", script], "volumeMounts": mounts}],
        },
    })
}

/// Where the node keeps the volumes of a Pod.
fn folder(client: &Client, pod: &Value) -> PathBuf {
    client.data().join("agent/volumes").join(pod["metadata"]["uid"].as_str().unwrap())
}

#[test]
fn every_kind_of_volume_is_read_by_its_container() {
    let client = Cluster::shared("volumes");
    client.kubectl(&["create", "configmap", "m", "--from-literal=a=1", "--from-literal=b=2"]).ok();
    client.kubectl(&["create", "secret", "generic", "s", "--from-literal=password=hidden"]).ok();
    let projected = json!([
        {"configMap": {"name": "m", "items": [{"key": "b", "path": "conf/b", "mode": 0o400}]}},
        {"secret": {"name": "s"}},
        {"secret": {"name": "none", "optional": true}},
        {"downwardAPI": {"items": [{"path": "labels", "fieldRef": {"fieldPath": "metadata.labels"}}]}},
    ]);
    let volumes = json!([
        {"name": "map", "configMap": {"name": "m"}},
        {"name": "secret", "secret": {"secretName": "s", "defaultMode": 0o400}},
        {"name": "all", "projected": {"sources": projected}},
        {"name": "empty", "emptyDir": {"medium": "Memory", "sizeLimit": "1Mi"}},
    ]);
    let mounts = json!([
        {"name": "map", "mountPath": "/srv"}, {"name": "secret", "mountPath": "/opt"},
        {"name": "all", "mountPath": "/media"}, {"name": "empty", "mountPath": "/mnt", "subPathExpr": "$(POD)/x"},
    ]);
    let script =
        "cat /srv/a; echo; cat /opt/password; echo; cat /media/conf/b /media/password; echo; cat /media/labels; echo
        stat -Lc %a:%g /opt/password /media/conf/b /mnt; echo x > /mnt/y && cat /mnt/y
        touch /srv/c 2> /dev/null || echo closed; head -c 2M /dev/zero > /mnt/large 2> /dev/null || echo full";
    let mut pod = pod("all", script, volumes, mounts);
    pod["spec"]["securityContext"] = json!({"fsGroup": 77});
    pod["spec"]["containers"][0]["env"] =
        json!([{"name": "POD", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}]);
    client.create(&pod);
    let expected = "1\nhidden\n2hidden\napp=\"a\"\n440:77\n440:77\n2777:77\nx\nclosed\nfull\n";
    assert_eq!(client.output("all"), expected);
}

#[test]
fn a_running_pod_sees_a_changed_config_map() {
    let client = Cluster::shared("changes");
    client.kubectl(&["create", "configmap", "m", "--from-literal=a=old"]).ok();
    let script = "cat /srv/a; while grep -q old /srv/a; do sleep 0.2; done; cat /srv/a";
    let volumes = json!([{"name": "v", "configMap": {"name": "m"}}]);
    client.create(&pod("p", script, volumes, json!([{"name": "v", "mountPath": "/srv"}])));
    client.wait_for_pod("p", "Running");
    eventually(seconds(60), || client.logs("p", None).ok().filter(|log| log == "old").ok_or("no output".to_owned()));
    client.patch("configmap", "m", &json!({"data": {"a": "new"}}));
    assert_eq!(client.output("p"), "oldnew");
}

fn waiting(pod: &Value) -> &Value {
    &pod["status"]["containerStatuses"][0]["state"]["waiting"]
}

#[test]
fn a_pod_waits_for_what_its_volumes_are_made_of() {
    let client = Cluster::shared("missing");
    let volumes = json!([{"name": "x", "configMap": {"name": "y"}}]);
    client.create(&pod("p", "cat /srv/a", volumes, json!([{"name": "x", "mountPath": "/srv"}])));
    client.wait_for_event("p", r#"MountVolume.SetUp failed for volume "x" : configmap "y" not found"#);
    client.wait_for("pod", "p", seconds(60), |pod| *waiting(pod) == json!({"reason": "ContainerCreating"}));
    client.kubectl(&["create", "configmap", "y", "--from-literal=a=1"]).ok();
    assert_eq!(client.output("p"), "1");
    let volumes = json!([{"name": "x", "hostPath": {"path": "/etc/passwd", "type": "Directory"}}]);
    client.create(&pod("q", "true", volumes, json!([{"name": "x", "mountPath": "/srv"}])));
    client.wait_for_event("q", "hostPath type check failed: /etc/passwd is not a directory");
}

/// Files of a server that never answers. Needs root.
struct DeadServer {
    folder: PathBuf,
    /// The kernel waits for an answer as long as this is open.
    _device: File,
}

impl DeadServer {
    fn at(folder: PathBuf) -> DeadServer {
        fs::create_dir(&folder).unwrap();
        let device = File::options().read(true).write(true).open("/dev/fuse").unwrap();
        let options = format!("fd={},rootmode=40000,user_id=0,group_id=0", device.as_raw_fd());
        mount(Some("dead"), &folder, Some("fuse"), MsFlags::empty(), Some(options.as_str())).unwrap();
        DeadServer { folder, _device: device }
    }
}

impl Drop for DeadServer {
    fn drop(&mut self) {
        let _ = umount2(&self.folder, MntFlags::MNT_DETACH);
    }
}

#[test]
fn a_server_that_does_not_answer_keeps_a_pod_from_its_start_and_not_from_its_end() {
    let (client, around) = (Cluster::shared("dead"), tempfile::tempdir().unwrap());
    let server = DeadServer::at(around.path().join("server"));
    let volumes = json!([{"name": "x", "hostPath": {"path": server.folder.join("files")}}]);
    client.create(&pod("p", "true", volumes, json!([{"name": "x", "mountPath": "/srv"}])));
    client.wait_for_event("p", "context deadline exceeded: hostPath");
    client.kubectl(&["delete", "pod", "p", "--timeout=30s"]).ok();
}

#[test]
fn no_link_in_a_volume_leads_to_the_node() {
    let client = Cluster::shared("links");
    let volumes = json!([{"name": "v", "emptyDir": {}}]);
    let mut pod = pod("p", "cat /srv/passwd", volumes, json!([{"name": "v", "mountPath": "/srv", "subPath": "out"}]));
    pod["spec"]["initContainers"] = json!([{
        "name": "hostile", "image": "i", "command": ["ln", "-s", "/etc", "/opt/out"],
        "volumeMounts": [{"name": "v", "mountPath": "/opt"}],
    }]);
    client.create(&pod);
    client.wait_for_event("p", "failed to prepare subPath");
    client.wait_for_event("p", "leads through a symlink that is absolute");
    client.wait_for("pod", "p", seconds(60), |pod| waiting(pod)["reason"] == "CreateContainerConfigError");
}

#[test]
fn a_secret_can_be_mounted_inside_a_config_map() {
    let client = Cluster::shared("nested");
    client.create(&json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "m"}, "data": {"a": "1"}}));
    client.create(&json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s"}, "stringData": {"b": "2"}}));
    let volumes = json!([{"name": "m", "configMap": {"name": "m"}}, {"name": "s", "secret": {"secretName": "s"}}]);
    let mounts = json!([{"name": "s", "mountPath": "/srv/tls"}, {"name": "m", "mountPath": "/srv"}]);
    client.create(&pod("p", "cat /srv/a /srv/tls/b", volumes, mounts));
    assert_eq!(client.output("p"), "12");
}

/// A temporary directory stands in for the node's `/dev`.
#[test]
fn a_volume_at_dev_is_live_and_is_not_altered() {
    let (client, dev) = (Cluster::shared("dev-mount"), tempfile::tempdir().unwrap());
    let in_dev = |script: &str| Ran::run(Command::new("sh").args(["-ec", script]).current_dir(dev.path())).ok();
    in_dev("chmod 755 .; mkdir pts shm; echo kept > ptmx");
    let list = || in_dev("find . -mindepth 1 ! -name late -printf '%p %y %m %s %C@\\n' | sort");
    let (before, volumes) = (list(), json!([{"name": "dev", "hostPath": {"path": dev.path()}}]));
    let script =
        "touch /dev/shm/own; timeout 180 sh -c 'until [ -e /dev/late ]; do sleep 0.2; done'; cat /dev/ptmx /dev/late
        echo admin=$(( 0x$(grep CapPrm /proc/$$/status | cut -f2) >> 21 & 1 ))";
    let cases = [
        ("plain", json!({}), 0),
        ("closed", json!({"allowPrivilegeEscalation": false}), 0),
        ("user", json!({"runAsUser": 1000, "allowPrivilegeEscalation": false}), 0),
        ("privileged", json!({"privileged": true}), 1),
    ];
    for (name, context, _) in &cases {
        let mounts = json!([{"name": "dev", "mountPath": "/dev", "readOnly": *name == "closed"}]);
        let mut pod = pod(name, script, volumes.clone(), mounts);
        pod["spec"]["containers"][0]["securityContext"] = context.clone();
        pod["spec"]["containers"][0]["tty"] = (*name == "user").into();
        client.create(&pod);
        client.wait_for_pod(name, "Running");
    }
    assert_eq!(client.kubectl(&["exec", "plain", "--", "cat", "/dev/ptmx"]).ok(), "kept\n");
    in_dev("touch late");
    for (name, _, admin) in cases {
        assert_eq!(client.output(name).replace('\r', ""), format!("kept\nadmin={admin}\n"), "{name}");
    }
    let nested = json!([{"name": "dev", "mountPath": "/dev"}, {"name": "dev", "mountPath": "/dev/new"}]);
    client.create(&pod("nested", "true", volumes.clone(), nested));
    client.wait_for_event("nested", "it has no mount point");
    client.delete("pod", "nested");
    assert!(Path::new("/dev/net/tun").exists(), "this test needs a device in a directory");
    let mut part = pod("part", "cat /dev/net/ptmx", volumes, json!([{"name": "dev", "mountPath": "/dev/net"}]));
    part["spec"]["containers"][0]["securityContext"] = json!({"privileged": true});
    client.create(&part);
    assert_eq!(client.output("part"), "kept\n");
    assert_eq!(list(), before);
}

#[test]
fn a_token_speaks_for_its_pod_about_nothing_but_itself() {
    let client = Cluster::shared("tokens");
    let volumes = json!([{"name": "t", "projected": {"sources": [{"serviceAccountToken": {"path": "token"}}]}}]);
    client.create(&pod("p", "cat /srv/token; echo; sleep 600", volumes, json!([{"name": "t", "mountPath": "/srv"}])));
    client.wait_for_pod("p", "Running");
    let token = eventually(seconds(20), || match client.logs("p", None)? {
        text if text.is_empty() => Err("no token".to_owned()),
        text => Ok(text.trim().to_owned()),
    });
    let who = client.kubectl_as(&token, &["auth", "whoami", "-o", "jsonpath={.status.userInfo.username}"]).ok();
    assert_eq!(who, format!("system:serviceaccount:{}:default", client.namespace));
    let refused = client.kubectl_as(&token, &["get", "pod", "p", "--namespace", &client.namespace]).fails(1);
    assert!(refused.contains("is forbidden"), "{refused}");
    client.delete("pod", "p");
    eventually(seconds(10), || match client.kubectl_as(&token, &["auth", "whoami"]).code {
        Some(1) => Ok(()),
        code => Err(format!("the token is still taken: {code:?}")),
    });
}

#[test]
fn a_pod_that_fills_its_folder_is_evicted() {
    let client = Cluster::shared("eviction");
    let volumes = json!([{"name": "v", "emptyDir": {"sizeLimit": "1Mi"}}]);
    let script = "head -c 3M /dev/zero > /srv/large; sleep 600";
    client.create(&pod("p", script, volumes, json!([{"name": "v", "mountPath": "/srv"}])));
    let status = client.wait_for_pod("p", "Failed")["status"].clone();
    assert_eq!(status["reason"], "Evicted");
    assert_eq!(status["message"], r#"Usage of EmptyDir volume "v" exceeds the limit "1Mi". "#);
    client.wait_for_event("p", "Evicted");
}

/// Everything on this machine that could be of a Pod, which then has the Pod's uid in its name: mounts, control groups, processes and
/// files.
fn belongings(cluster: &Cluster) -> String {
    let find = |folder: &Path| Ran::run(Command::new("find").arg(folder)).stdout;
    let trees = fs::read_dir("/sys/fs/cgroup").unwrap().map(|tree| tree.unwrap().path().join("raftsman"));
    let groups = trees.chain(["/sys/fs/cgroup/raftsman".into()]).map(|tree| find(&tree));
    let processes = Ran::run(Command::new("sh").args(["-c", "cat /proc/[0-9]*/cmdline"])).stdout;
    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap();
    groups.chain([processes, mounts, find(&cluster.data().join("agent"))]).collect()
}

/// One after the other. `RAFTSMAN_PODS=1000` runs a thousand.
#[test]
fn pods_leave_nothing_on_their_node() {
    let cluster = Cluster::start(&[]);
    let (client, count) = (cluster.client(), rounds("RAFTSMAN_PODS", 20));
    client.kubectl(&["create", "secret", "generic", "s", "--from-literal=a=1"]).ok();
    let volumes = json!([
        {"name": "s", "secret": {"secretName": "s"}}, {"name": "m", "emptyDir": {"medium": "Memory"}},
        {"name": "d", "emptyDir": {}},
    ]);
    let mounts = json!([
        {"name": "s", "mountPath": "/srv"}, {"name": "m", "mountPath": "/opt"}, {"name": "d", "mountPath": "/mnt"},
    ]);
    let template = pod("x", "cat /srv/a > /opt/a && cp /opt/a /mnt", volumes, mounts)["spec"].clone();
    let run = |name: &str, completions: usize| {
        let spec = json!({"completions": completions, "parallelism": 1, "template": {"spec": template}});
        client.create(&json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": spec}));
        client.wait_for_job(name, "Complete", seconds(60 + completions as u64));
        let uid = |pod: &Value| pod["metadata"]["uid"].as_str().unwrap().to_owned();
        let uids: Vec<String> = client.list("pods", &format!("job-name={name}")).iter().map(uid).collect();
        let all = belongings(&cluster);
        assert_eq!(uids.iter().filter(|uid| all.contains(*uid)).count(), completions, "their output is there");
        client.delete("job", name);
        eventually(seconds(60), || {
            let all = belongings(&cluster);
            match uids.iter().filter(|uid| all.contains(*uid)).count() {
                0 => Ok(()),
                left => Err(format!("{left} Pods have left something")),
            }
        });
        let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap();
        assert!(!mounts.contains(&cluster.data().display().to_string()), "the memory that Pods share is mounted still");
        fs::read_dir(format!("/proc/{}/fd", cluster.daemon.pid())).unwrap().count()
    };
    let (few, many) = (run("few", 4), run("many", count));
    assert!(many < few + 10, "{few} files were open in the agent after 4 Pods, and {many} after {count}");
}

/// A Secret of a volume or a variable lies in memory only, also when the agent is killed while its Pod runs, and the Pod is gone when it
/// comes back.
#[test]
fn a_secret_is_on_no_disk_and_goes_with_its_pod() {
    let mut cluster = Cluster::start(&[]);
    let client = cluster.client();
    let secret = format!("secret-{}", std::process::id());
    client.kubectl(&["create", "secret", "generic", "s", &format!("--from-literal=a={secret}")]).ok();
    let volumes = json!([{"name": "v", "secret": {"secretName": "s"}}]);
    let mut pod_with_both = pod("p", "sleep 600", volumes.clone(), json!([{"name": "v", "mountPath": "/srv"}]));
    pod_with_both["spec"]["containers"][0]["envFrom"] = json!([{"secretRef": {"name": "s"}}]);
    client.create(&pod_with_both);
    let folder = folder(&client, &client.wait_for_pod("p", "Running"));
    assert_eq!(fs::read_to_string(folder.join("v/a")).unwrap(), secret);
    client.kubectl(&["exec", "p", "--", "sh", "-c", &format!("[ $a = {secret} ]")]).ok();
    let agent = folder.parent().unwrap().parent().unwrap();
    let having_it = |more: &[&str]| {
        let find = Command::new("find")
            .arg(agent)
            .args(more)
            .args(["-type", "f", "-exec", "grep", "-lF", &secret, "{}", "+"])
            .output();
        String::from_utf8(find.unwrap().stdout).unwrap().lines().count()
    };
    assert_eq!((having_it(&["-xdev"]), having_it(&[])), (0, 2), "both lie in memory, which is mounted there");
    cluster.kill_and_restart(&[]);
    client.kubectl(&["delete", "pod", "p", "--timeout=60s"]).ok();
    eventually(seconds(20), || if folder.exists() { Err(format!("{} is left", folder.display())) } else { Ok(()) });
    // A cluster that ends with its Pods leaves nothing in memory either.
    client.create(&pod("q", "sleep 600", volumes, json!([{"name": "v", "mountPath": "/srv"}])));
    client.wait_for_pod("q", "Running");
    let data = cluster.data().display().to_string();
    let is_mounted = || fs::read_to_string("/proc/self/mountinfo").unwrap().contains(&data);
    assert!(is_mounted());
    cluster.daemon.stop();
    assert!(!is_mounted());
}
