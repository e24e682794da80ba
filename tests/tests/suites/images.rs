//! Images: from real registries and archives into a node's store, and refused where they are broken or hostile.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::fs;
use std::io::Write;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use serde_json::{Value, json};
use tempfile::TempDir;
use tests::cluster::{Client, Cluster};
use tests::image::{self, Layer};
use tests::objects::Selector;
use tests::patience::{eventually, seconds};
use tests::process::{Ran, binary, write_program};
use tests::registry::{PASSWORD, Registry, USER, Wire, docker_config, written};
use tests::tokens::{Tokens, certificate};
use tests::turn::{LIGHT, Turn};

/// A node's data directory, without an agent.
pub struct Node(pub TempDir, #[expect(dead_code, reason = "only held")] Arc<Turn>);

impl Node {
    pub(crate) fn new() -> Node {
        Node(tempfile::tempdir().unwrap(), LIGHT.take())
    }

    pub fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(binary("raftsman"));
        command.arg("image").args(args).arg("--data-dir").arg(self.0.path()).env("HOME", "/nonexistent");
        command.env_remove("DOCKER_CONFIG");
        command
    }

    pub fn image(&self, args: &[&str]) -> Ran {
        Ran::run(&mut self.command(args))
    }

    fn list(&self) -> Vec<Value> {
        let listed: Value = serde_json::from_str(&self.image(&["list", "-o", "json"]).ok()).unwrap();
        listed["images"].as_array().unwrap().clone()
    }

    pub fn entries(&self, folder: &str) -> Vec<PathBuf> {
        let folder = self.0.path().join("agent/images").join(folder);
        fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect()
    }

    /// The content of a file in any layer.
    pub fn read(&self, path: &str) -> Option<String> {
        self.entries("layers").iter().find_map(|layer| fs::read_to_string(layer.join(path)).ok())
    }

    #[track_caller]
    fn is_empty(&self) {
        assert_eq!((self.entries("layers"), self.entries("new"), self.list()), (vec![], vec![], vec![]));
    }
}

/// Bytes that nothing compresses.
fn noise(count: usize) -> Vec<u8> {
    let mut state = 0x2545_f491_4f6c_dd1d_u64;
    let next = move || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state.to_le_bytes()
    };
    std::iter::repeat_with(next).flatten().take(count).collect()
}

#[test]
fn an_image_is_pulled_once_listed_and_removed() {
    let (registry, node) = (Registry::start(), Node::new());
    let base = Layer::busybox().tar();
    let number = |number: u8| Layer::default().file("number", 0o644, &[number]).tar();
    let layers = std::iter::once(base.clone()).chain((0..59).map(number));
    let deep = registry.push("deep:1", &layers.collect::<Vec<_>>(), &json!({"Cmd": ["sh"]}));
    let small = registry.push("a/small", &[base], &json!({}));
    assert_eq!(node.image(&["pull", &deep]).ok(), format!("{deep}\n"));
    assert_eq!(node.entries("layers").len(), 60);
    let before = registry.asked("/blobs/");
    node.image(&["pull", &small]).ok();
    assert_eq!(registry.asked("/blobs/") - before, 1, "its layer was there; only the configuration comes");
    node.image(&["pull", &small]).ok();
    assert_eq!(registry.asked("/blobs/") - before, 1, "it is all there");
    assert_eq!(registry.asked("small/manifests/"), 1, "some registries count how often a manifest is read");
    assert_eq!(node.image(&["list", "-o", "name"]).ok().lines().filter(|name| !name.contains('@')).count(), 2);
    assert!(node.image(&["remove", &deep, "missing"]).fails(1).contains("nothing was removed"));
    node.image(&["remove", &deep]).ok();
    assert_eq!(node.entries("layers").len(), 1, "the layer that the other image has stays");
    node.image(&["remove", &small]).ok();
    node.is_empty();
    assert!(node.image(&["remove", &small]).fails(1).contains("not found"));
}

#[test]
fn a_private_image_needs_the_right_password() {
    let (registry, node) = (Registry::with_password(), Node::new());
    let name = registry.push("private", &[Layer::busybox().tar()], &json!({}));
    let stranger = node.image(&["pull", &name]).fails(1);
    assert!(stranger.contains("requires credentials"), "{stranger}");
    let config = |password| written(node.0.path(), "config.json", &docker_config(&registry.address, USER, password));
    let wrong = node.image(&["pull", &name, "--registry-config", &config("wrong")]).fails(1);
    assert!(wrong.contains("rejected the credentials of user \"ann\""), "{wrong}");
    node.is_empty();
    node.image(&["pull", &name, "--registry-config", &config(PASSWORD)]).ok();
    let missing = node.image(&["pull", &format!("{name}:2"), "--registry-config", &config(PASSWORD)]).fails(1);
    assert!(missing.contains("not found (manifest_unknown"), "{missing}");
    assert_eq!(node.list().len(), 1);
}

/// Docker's configuration can name a program that keeps the passwords.
#[test]
fn a_program_may_keep_the_password() {
    let (registry, node) = (Registry::with_password(), Node::new());
    let name = registry.push("private", &[Layer::busybox().tar()], &json!({}));
    let folder = node.0.path();
    let answer = json!({"ServerURL": registry.address, "Username": USER, "Secret": PASSWORD});
    let script = format!(
        "#!/bin/sh\n[ \"$1 $(cat)\" = 'get {}' ] && echo '{answer}' && exit\necho credentials not found in native keychain; exit 1\n",
        registry.address
    );
    write_program(folder.join("docker-credential-safe"), script);
    let path = format!("{}:{}", folder.display(), std::env::var("PATH").unwrap());
    for (config, is_known) in [
        (json!({"credsStore": "safe"}), true),
        (json!({"credHelpers": {&registry.address: "safe"}}), true),
        (json!({"credHelpers": {"elsewhere.example": "safe"}}), false),
    ] {
        let config = written(folder, "config.json", &config.to_string());
        let pulled = Ran::run(node.command(&["pull", &name, "--registry-config", &config]).env("PATH", &path));
        assert_eq!(pulled.code == Some(0), is_known, "{pulled}");
    }
}

/// As with Docker Hub: the password goes to another service, which gives a token for one repository.
#[test]
fn a_registry_that_wants_tokens_gets_them() {
    let tokens = Tokens::start();
    let (registry, node) = (Registry::with_tokens(&tokens), Node::new());
    let private = registry.push("private", &[Layer::busybox().tar()], &json!({}));
    let public = registry.push("public", &[Layer::busybox().tar()], &json!({}));
    node.image(&["pull", &public]).ok();
    let stranger = node.image(&["pull", &private]).fails(1);
    assert!(stranger.contains("repository does not exist or may require authorization"), "{stranger}");
    let config = |password| written(node.0.path(), "config.json", &docker_config(&registry.address, USER, password));
    let wrong = node.image(&["pull", &private, "--registry-config", &config("wrong")]).fails(1);
    assert!(wrong.contains("rejected the credentials of user \"ann\""), "{wrong}");
    node.image(&["pull", &private, "--registry-config", &config(PASSWORD)]).ok();
}

#[test]
fn a_mirror_with_an_authority_of_its_own_stands_for_docker_hub() {
    let (folder, node) = (tempfile::tempdir().unwrap(), Node::new());
    let (certificate, key) = certificate(folder.path());
    let registry = Registry::with_tls(&certificate, &key);
    registry.push("hub/library/busybox", &[Layer::busybox().tar()], &json!({}));
    let mirror = format!("docker.io=https://{}/hub", registry.address);
    // Nothing else is reached from here, and nothing may be.
    let pull = ["pull", "busybox", "--registry-mirror", &mirror];
    let run = |more: &[&str]| {
        let mut command = node.command(&[&pull[..], more].concat());
        Ran::run(command.env("HTTPS_PROXY", "http://127.0.0.1:1").env("SSL_CERT_FILE", "/dev/null"))
    };
    let unknown = run(&[]).fails(1);
    assert!(unknown.contains("--registry-ca") && unknown.contains("registry-1.docker.io"), "{unknown}");
    assert_eq!(run(&["--registry-ca", &certificate]).ok(), "docker.io/library/busybox:latest\n");
}

#[test]
fn what_is_not_what_its_digest_says_is_not_kept() {
    let (registry, node) = (Registry::start(), Node::new());
    let tar = Layer::default().file("file", 0o644, b"good").tar();
    let name = registry.push("damaged", &[tar], &json!({}));
    // The time in gzip's head, which no program looks at, and a letter of the configuration.
    let (layer, configuration) = (registry.blob(&[0x1f, 0x8b, 8]), registry.blob(b"diff_ids"));
    for (blob, at, problem) in
        [(layer, 5, "the data from the registry has digest"), (configuration, 10, "the configuration has digest")]
    {
        let good = fs::read(&blob).unwrap();
        let mut bad = good.clone();
        bad[at] ^= 1;
        fs::write(&blob, bad).unwrap();
        let said = node.image(&["pull", &name]).fails(1);
        assert!(said.contains(problem), "{said}");
        node.is_empty();
        fs::write(&blob, good).unwrap();
    }
    node.image(&["pull", &name]).ok();
}

#[test]
fn a_connection_that_breaks_is_taken_up_where_it_broke() {
    let (mut registry, node) = (Registry::start(), Node::new());
    let tar = Layer::default().file("noise", 0o644, &noise(3 << 20)).tar();
    registry.push("large", &[tar], &json!({}));
    let wire = Wire::to(&registry.address, 1 << 20, 2);
    node.image(&["pull", &format!("{}/large", wire.address)]).ok();
    assert_eq!(wire.cuts.load(Ordering::SeqCst), 2);
    // The third part came from the third megabyte on.
    assert!(node.list()[0]["bytes"].as_u64().unwrap() > 3 << 20);
    registry.stop();
    let away = node.image(&["pull", &format!("{}/large", registry.address)]).fails(1);
    assert!(away.contains(&registry.address) && away.contains("refused"), "{away}");
}

#[test]
fn a_pull_that_is_killed_leaves_nothing_and_can_be_done_again() {
    let (registry, node) = (Registry::start(), Node::new());
    let tar = |number: u8| Layer::default().file(&format!("noise{number}"), 0o644, &noise(4 << 20)).tar();
    let name = registry.push("large", &[tar(1), tar(2)], &json!({}));
    for _ in 0..5 {
        let mut pull = node.command(&["pull", &name]).spawn().unwrap();
        let folder = node.0.path().join("agent/images/new");
        let has_begun = || fs::read_dir(&folder).is_ok_and(|mut entries| entries.next().is_some());
        while !has_begun() && pull.try_wait().unwrap().is_none() {
            std::thread::yield_now();
        }
        pull.kill().unwrap();
        pull.wait().unwrap();
    }
    node.image(&["pull", &name]).ok();
    assert_eq!((node.entries("layers").len(), node.entries("new").len()), (2, 0));
}

#[test]
fn hostile_layers_are_refused_and_leave_nothing() {
    let (registry, node) = (Registry::start(), Node::new());
    let outside = node.0.path().join("evil");
    let up = Layer::default().file("../../../../evil", 0o644, b"evil").tar();
    let cut = Layer::busybox().tar();
    for (name, tar, problem) in
        [("up", up, "points outside the layer"), ("cut", cut[..100_000].to_vec(), "cannot read the layer")]
    {
        let name = registry.push(name, &[tar], &json!({}));
        let said = node.image(&["pull", &name]).fails(1);
        assert!(said.contains(problem), "{said}");
        node.is_empty();
    }
    assert!(!outside.exists());
}

/// A disk in memory, for a test that fills it. Needs root.
struct SmallDisk(PathBuf);

impl SmallDisk {
    fn at(folder: PathBuf) -> SmallDisk {
        fs::create_dir_all(&folder).unwrap();
        Ran::run(Command::new("mount").args(["-t", "tmpfs", "-o", "size=16m,nr_inodes=1000", "none"]).arg(&folder))
            .ok();
        SmallDisk(folder)
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        Ran::run(Command::new("umount").arg("--lazy").arg(&self.0));
    }
}

/// A thousand times as large as what was sent.
#[test]
fn a_bomb_ends_before_the_disk_is_full() {
    let (registry, node) = (Registry::start(), Node::new());
    let _disk = SmallDisk::at(node.0.path().join("agent"));
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(&Layer::default().file("zeros", 0o644, &vec![0; 32 << 20]).tar()).unwrap();
    let name = registry.push("bomb", &[gzip.finish().unwrap()], &json!({}));
    let said = node.image(&["pull", &name]).fails(1);
    assert!(said.contains("the disk is nearly full"), "{said}");
    node.is_empty();
}

/// Pulls two images that do not both stay, and looks which one does.
fn makes_room(old: Vec<u8>, new: Vec<u8>) {
    let (registry, mut cluster) = (Registry::start(), cluster());
    let _disk = SmallDisk::at(cluster.data().join("agent/images"));
    let data = cluster.data().display().to_string();
    let image = |args: &[&str]| {
        let mut command = Command::new(binary("raftsman"));
        Ran::run(command.arg("image").args(args).args(["--data-dir", &data]).env("HOME", "/nonexistent")).ok()
    };
    let (old, new) = (registry.push("old", &[old], &json!({})), registry.push("new", &[new], &json!({})));
    image(&["pull", &old]);
    image(&["pull", &new]);
    // The agent looks at the disk when it starts, and now and then.
    cluster.kill_and_restart(&[]);
    eventually(seconds(30), || {
        let left = image(&["list", "-o", "name"]);
        if left.contains(&new) && !left.contains(&old) { Ok(()) } else { Err(left) }
    });
}

#[test]
fn the_image_that_was_not_used_for_the_longest_makes_room() {
    let of = |size| Layer::default().file("noise", 0o644, &noise(size)).tar();
    makes_room(of(8 << 20), of(6 << 20));
}

#[test]
fn an_image_of_many_empty_files_makes_room_too() {
    let of = |count| (0..count).fold(Layer::default(), |layer, name| layer.file(&name.to_string(), 0o644, b"")).tar();
    makes_room(of(500), of(400));
}

#[test]
fn imported_images_outlast_a_full_disk_until_they_are_removed() {
    let registry = Registry::start();
    let mut cluster = cluster();
    let store = cluster.data().join("agent/images");
    let disk = tests::small_disk::SmallDisk::mount(&store, "size=16m");
    let data = cluster.data().display().to_string();
    let run = |args: &[&str]| {
        let mut command = Command::new(binary("raftsman"));
        Ran::run(command.arg("image").args(args).args(["--data-dir", &data]).env("HOME", "/nonexistent")).ok()
    };
    let folder = tempfile::tempdir().unwrap();
    let layer = |text: &str| Layer::default().file("version", 0o644, text.as_bytes()).tar();
    for version in ["old", "new"] {
        let layout = folder.path().join(version);
        let archive = format!("{}.tar", layout.display());
        image::write(&layout, &[layer(version)], &json!({}));
        image::copy(&format!("oci:{}:latest", layout.display()), &format!("docker-archive:{archive}:report:1"), &[]);
        run(&["import", &archive]);
    }
    let pulled = registry.push("pulled", &[layer("old"), layer("pulled")], &json!({}));
    run(&["pull", &pulled]);
    assert_eq!(run(&["list"]).matches("imported").count(), 2);

    disk.fill(8);
    cluster.kill_and_restart(&["--image-root", "unused=/", "--eviction-hard", "imagefs.available<15%"]);
    let client = cluster.client();
    eventually(seconds(60), || {
        let nodes = json!(client.list("nodes", "")).to_string();
        if nodes.contains("until `raftsman image remove`") { Ok(()) } else { Err(nodes) }
    });
    let layers = || fs::read_dir(store.join("layers")).unwrap().count();
    let left = run(&["list", "-o", "name"]);
    let [tag, replaced] = left.lines().collect::<Vec<_>>()[..] else { panic!("{left}") };
    assert!(tag.ends_with("/report:1") && replaced.contains("/report@sha256:"), "{left}");
    eventually(seconds(30), || if layers() == 2 { Ok(()) } else { Err(format!("{} layers", layers())) });
    run(&["remove", tag, &replaced.rsplit(':').next().unwrap()[..12]]);
    assert_eq!(layers(), 0);
}

#[test]
fn archives_of_both_kinds_are_taken_in() {
    let node = Node::new();
    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| folder.path().join(name).display().to_string();
    let tars = [Layer::busybox().tar(), Layer::default().file("greeting", 0o644, b"hello").tar()];
    image::write(&folder.path().join("layout"), &tars, &json!({"Cmd": ["cat", "/greeting"]}));
    let layout = format!("oci:{}:latest", at("layout"));
    image::copy(&layout, &format!("docker-archive:{}:greeter:1", at("docker.tar")), &[]);
    image::copy(&layout, &format!("oci-archive:{}", at("oci.tar")), &[]);
    Ran::run(Command::new("gzip").args(["--keep", &at("docker.tar")])).ok();

    assert_eq!(node.image(&["import", &at("docker.tar.gz")]).ok(), "docker.io/library/greeter:1\n");
    assert_eq!(node.read("greeting").as_deref(), Some("hello"));
    let nameless = node.image(&["import", &at("oci.tar")]).fails(1);
    assert!(nameless.contains("--name"), "{nameless}");
    assert_eq!(node.image(&["import", &at("oci.tar"), "--name", "a.de/b"]).ok(), "a.de/b:latest\n");
    assert_eq!((node.entries("layers").len(), node.entries("new").len()), (2, 0));
    let table = node.image(&["list"]).ok();
    assert!(table.contains("docker.io/library/greeter:1") && table.contains("a.de/b:latest"), "{table}");

    fs::write(at("cut.tar"), &fs::read(at("docker.tar")).unwrap()[..50_000]).unwrap();
    node.image(&["import", &at("cut.tar")]).fails(1);
    // A stranger's archive that names a file of the host as a layer.
    let evil = Layer::default()
        .symlink("layer.tar", "/etc/passwd")
        .file(
            "config.json",
            0o644,
            br#"{"rootfs": {"diff_ids": ["sha256:0000000000000000000000000000000000000000000000000000000000000000"]}}"#,
        )
        .file("manifest.json", 0o644, br#"[{"Config": "config.json", "RepoTags": ["x"], "Layers": ["layer.tar"]}]"#);
    fs::write(at("evil.tar"), evil.tar()).unwrap();
    let said = node.image(&["import", &at("evil.tar")]).fails(1);
    assert!(said.contains("layer.tar: ENOENT"), "{said}");
    assert_eq!(node.entries("new").len(), 0);
}

/// A cluster whose Pods run in images, and not on this machine's own root as in the other suites.
pub fn cluster() -> Cluster {
    Cluster::start(&["--image-root", "unused=/"])
}

/// The template of a Pod with one container; `more` goes into its spec.
pub fn template(image: &str, script: &str, more: Value) -> Value {
    let container = json!({"name": "main", "image": image, "command": ["/bin/sh", "-c", script]});
    let mut spec = json!({"restartPolicy": "Never", "terminationGracePeriodSeconds": 1, "containers": [container]});
    spec.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    json!({"spec": spec})
}

pub fn create_pod(client: &Client, name: &str, mut template: Value) {
    template["apiVersion"] = json!("v1");
    template["kind"] = json!("Pod");
    template["metadata"] = json!({"name": name});
    client.create(&template);
}

/// Why the Pod's container waits.
pub fn wait_for_reason(client: &Client, pod: &str, reasons: &[&str]) -> String {
    let waiting = |pod: &Value| pod["status"]["containerStatuses"][0]["state"]["waiting"].clone();
    let pod =
        client.wait_for("pod", pod, seconds(30), |pod| reasons.iter().any(|reason| waiting(pod)["reason"] == *reason));
    waiting(&pod)["message"].as_str().unwrap_or_default().to_owned()
}

/// The messages of a Pod's events that have this reason.
fn events(client: &Client, pod: &str, reason: &str) -> Vec<String> {
    let select = format!("involvedObject.name={pod},reason={reason}");
    let events = client.list("events", Selector::Fields(&select));
    events.iter().map(|event| event["message"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn a_pod_sees_the_files_of_its_image() {
    let (registry, cluster) = (Registry::start(), cluster());
    let client = cluster.client();
    // Sixty layers, some of them twice.
    let digit = |number: u8| Layer::default().file("digit", 0o644, &[b'0' + number % 10]).tar();
    let below = Layer::default().file("data/old", 0o644, b"").file("data/kept", 0o644, b"").file("srv/old", 0o644, b"");
    let above = Layer::default()
        .file("data/.wh.old", 0o644, b"")
        .file("srv/.wh..wh..opq", 0o644, b"")
        .file("srv/new", 0o644, b"");
    let image = registry.push(
        "app:1",
        &[vec![Layer::busybox().tar(), below.tar(), above.tar()], (0..57).map(digit).collect()].concat(),
        &json!({"Env": ["GREETING=hello"]}),
    );
    create_pod(
        &client,
        "one",
        template(&image, "ls /data /srv; cat /digit; echo $GREETING; stat -c %h /bin/sh", json!({})),
    );
    let pod = client.wait_for_pod("one", "Succeeded");
    assert_eq!(client.logs("one", None).unwrap(), "/data:\nkept\n\n/srv:\nnew\n6hello\n10\n");
    let id = pod["status"]["containerStatuses"][0]["imageID"].as_str().unwrap();
    assert!(id.starts_with(&format!("{}/app@sha256:", registry.address)), "{id}");
    client.wait_for_event("one", " Pulled Pod/one ");
    let pulled = events(&client, "one", "Pulled").pop().unwrap();
    assert!(pulled.starts_with(&format!("Successfully pulled image \"{image}\" in ")), "{pulled}");
    assert!(pulled.contains(" including waiting). Image size: ") && pulled.ends_with(" bytes."), "{pulled}");
    assert_eq!(events(&client, "one", "Pulling"), [format!("Pulling image \"{image}\"")]);
}

#[test]
fn many_pods_share_one_pull_and_strangers_are_kept_out() {
    let (registry, cluster) = (Registry::with_password(), cluster());
    let client = cluster.client();
    let image = registry.push("private:1", &[Layer::busybox().tar()], &json!({}));
    let server = format!("--docker-server={}", registry.address);
    let (user, password) = (format!("--docker-username={USER}"), format!("--docker-password={PASSWORD}"));
    client.kubectl(&["create", "secret", "docker-registry", "key", &server, &user, &password]).ok();
    let pod = template(&image, "true", json!({"imagePullSecrets": [{"name": "key"}]}));
    let spec = json!({"completions": 20, "parallelism": 20, "template": pod});
    let job = json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "many"}, "spec": spec});
    client.create(&job);
    client.wait_for_job("many", "Complete", seconds(90));
    assert_eq!(registry.asked("/blobs/"), 2, "one layer and one configuration");
    create_pod(&client, "stranger", template(&image, "true", json!({})));
    let message = wait_for_reason(&client, "stranger", &["ErrImagePull", "ImagePullBackOff"]);
    assert!(message.contains("requires credentials"), "{message}");
}

#[test]
fn what_cannot_be_pulled_is_told_and_tried_again() {
    let (registry, cluster) = (Registry::start(), cluster());
    let client = cluster.client();
    let image = format!("{}/late:1", registry.address);
    create_pod(&client, "late", template(&image, "true", json!({})));
    let message = wait_for_reason(&client, "late", &["ImagePullBackOff"]);
    assert!(message.starts_with(&format!("Back-off pulling image \"{image}\": ErrImagePull: ")), "{message}");
    let never = json!([{"name": "main", "image": image, "imagePullPolicy": "Never"}]);
    create_pod(&client, "never", template(&image, "", json!({"containers": never})));
    let message = wait_for_reason(&client, "never", &["ErrImageNeverPull"]);
    assert_eq!(message, format!("Container image \"{image}\" is not present with pull policy of Never"));
    create_pod(&client, "wrong", template("Wrong", "true", json!({})));
    let message = wait_for_reason(&client, "wrong", &["InvalidImageName"]);
    assert!(message.starts_with("Failed to apply default image tag \"Wrong\": couldn't parse image name"), "{message}");
    let cut = registry.push("cut", &[Layer::busybox().tar()[..100_000].to_vec()], &json!({}));
    create_pod(&client, "cut", template(&cut, "true", json!({})));
    let message = wait_for_reason(&client, "cut", &["ErrImagePull", "ImagePullBackOff"]);
    assert!(message.contains("cannot read the layer"), "{message}");
    registry.push("late:1", &[Layer::busybox().tar()], &json!({}));
    client.wait_for_pod("late", "Succeeded");
    let failed = events(&client, "late", "Failed");
    assert!(
        failed.iter().any(|message| message.starts_with(&format!("Failed to pull image \"{image}\": "))),
        "{failed:?}"
    );
    assert!(failed.contains(&"Error: ErrImagePull".to_owned()), "{failed:?}");
}

#[test]
fn a_pod_can_be_deleted_while_its_image_is_pulled() {
    let (registry, cluster) = (Registry::start(), cluster());
    let client = cluster.client();
    let image = registry.push("slow", &[Layer::busybox().tar()], &json!({}));
    registry.freeze();
    create_pod(&client, "one", template(&image, "true", json!({})));
    wait_for_reason(&client, "one", &["ContainerCreating"]);
    client.wait_for_event("one", "Pulling image");
    let begun = Instant::now();
    client.delete("pod", "one");
    assert!(begun.elapsed() < seconds(20), "the registry was waited for");
    registry.go_on();
    create_pod(&client, "two", template(&image, "true", json!({})));
    client.wait_for_pod("two", "Succeeded");
}

#[test]
fn an_image_stays_as_long_as_a_container_uses_it() {
    let (registry, mut cluster) = (Registry::start(), cluster());
    let client = cluster.client();
    let image = registry.push("used", &[Layer::busybox().tar()], &json!({}));
    create_pod(&client, "user", template(&image, "sleep 3600", json!({"terminationGracePeriodSeconds": 1})));
    client.wait_for_pod("user", "Running");
    let data = cluster.data().display().to_string();
    let remove = || {
        let args = ["image", "remove", &image, "--data-dir", &data];
        Ran::run(Command::new(binary("raftsman")).args(args).env("HOME", "/nonexistent"))
    };
    assert!(remove().fails(1).contains("is in use by a container"), "it runs");
    client.delete("pod", "user");
    eventually(seconds(30), || {
        let removed = remove();
        if removed.code == Some(0) { Ok(()) } else { Err(removed.to_string()) }
    });
    assert_eq!(cluster.daemon.stop(), Some(0));
}
