//! Images that tests make themselves, file by file, as an OCI layout that every tool reads.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tar::{Builder, EntryType, Header};

use crate::process::{Ran, copy_program};

/// The tar of one layer.
pub struct Layer(Builder<Vec<u8>>);

impl Default for Layer {
    fn default() -> Layer {
        Layer(Builder::new(Vec::new()))
    }
}

impl Layer {
    /// Debian's busybox, which needs nothing else, under the names of some of its programs.
    pub fn busybox() -> Layer {
        let program = fs::read(static_busybox()).expect("busybox is readable");
        let mut layer = Layer::default().folder("bin", 0o755).file("bin/busybox", 0o755, &program);
        for name in ["sh", "cat", "ls", "true", "sleep", "stat", "readlink", "echo", "id"] {
            layer = layer.hard_link(&format!("bin/{name}"), "bin/busybox");
        }
        layer
    }

    pub fn file(self, path: &str, mode: u32, content: &[u8]) -> Layer {
        self.entry(path, EntryType::Regular, mode, "", content)
    }

    pub fn folder(self, path: &str, mode: u32) -> Layer {
        self.entry(&format!("{path}/"), EntryType::Directory, mode, "", b"")
    }

    pub fn hard_link(self, path: &str, target: &str) -> Layer {
        self.entry(path, EntryType::Link, 0o755, target, b"")
    }

    pub fn symlink(self, path: &str, target: &str) -> Layer {
        self.entry(path, EntryType::Symlink, 0o777, target, b"")
    }

    /// PAX records for the next entry.
    pub fn pax(mut self, records: &[(&str, &[u8])]) -> Layer {
        self.0.append_pax_extensions(records.iter().copied()).expect("memory can be written");
        self
    }

    /// Writes the names as they are, also those that no tool would write.
    pub fn entry(mut self, path: &str, kind: EntryType, mode: u32, link: &str, content: &[u8]) -> Layer {
        let mut header = Header::new_gnu();
        header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
        header.as_old_mut().linkname[..link.len()].copy_from_slice(link.as_bytes());
        header.set_entry_type(kind);
        header.set_mode(mode);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(1_600_000_000);
        header.set_size(content.len() as u64);
        header.set_cksum();
        self.0.append(&header, content).expect("memory can be written");
        self
    }

    pub fn tar(self) -> Vec<u8> {
        self.0.into_inner().expect("memory can be written")
    }
}

/// Debian installs a dynamically linked one by default, which does not run in an image.
fn static_busybox() -> &'static str {
    let program = "/bin/busybox";
    if !Path::new(program).is_file() || Ran::run(std::process::Command::new("ldd").arg(program)).code == Some(0) {
        crate::prerequisites::missing("busybox", "busybox-static is missing; run scripts/needs.sh test");
    }
    program
}

/// A folder that stands for an image (`--image-root`): busybox under all its names, with the users `root` and `web`, who is also in a group of its own.
pub fn busybox_root(folder: &Path) {
    for name in ["bin", "etc", "tmp"] {
        fs::create_dir_all(folder.join(name)).expect("a test's folder can be written");
    }
    let program = static_busybox();
    copy_program(program, folder.join("bin/busybox"));
    let names = Ran::run(std::process::Command::new(program).arg("--list")).ok();
    for name in names.lines().filter(|name| *name != "busybox") {
        std::os::unix::fs::symlink("busybox", folder.join("bin").join(name)).expect("it is a new folder");
    }
    fs::write(folder.join("etc/passwd"), "root:x:0:0::/root:/bin/sh\nweb:x:33:33::/srv:/bin/sh\n").expect("as above");
    fs::write(folder.join("etc/group"), "root:x:0:\nmore:x:50:web\n").expect("as above");
}

/// Writes an image of these tars, the lowest first, into a folder. `config` says how it runs.
pub fn write(folder: &Path, tars: &[Vec<u8>], config: &Value) {
    let blobs = folder.join("blobs/sha256");
    fs::create_dir_all(&blobs).expect("a test's folder can be written");
    let blob = |bytes: &[u8], kind: &str| {
        let digits = format!("{:x}", Sha256::digest(bytes));
        fs::write(blobs.join(&digits), bytes).expect("a test's folder can be written");
        json!({"mediaType": format!("application/vnd.oci.image.{kind}"), "digest": format!("sha256:{digits}"), "size": bytes.len()})
    };
    let layers: Vec<Value> = tars.iter().map(|tar| blob(tar, "layer.v1.tar")).collect();
    let ids: Vec<&Value> = layers.iter().map(|layer| &layer["digest"]).collect();
    let architecture = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
    let configuration = json!({
        "os": "linux", "architecture": architecture, "config": config, "rootfs": {"type": "layers", "diff_ids": ids},
    });
    let configuration = blob(configuration.to_string().as_bytes(), "config.v1+json");
    let kind = "application/vnd.oci.image.manifest.v1+json";
    let manifest = json!({"schemaVersion": 2, "mediaType": kind, "config": configuration, "layers": layers});
    let mut manifest = blob(manifest.to_string().as_bytes(), "manifest.v1+json");
    manifest["annotations"] = json!({"org.opencontainers.image.ref.name": "latest"});
    let index = json!({"schemaVersion": 2, "manifests": [manifest]}).to_string();
    fs::write(folder.join("index.json"), index).expect("a test's folder can be written");
    fs::write(folder.join("oci-layout"), r#"{"imageLayoutVersion": "1.0.0"}"#).expect("a test's folder can be written");
}

/// Copies an image between places that skopeo knows: `oci:FOLDER:latest`, `docker://HOST/NAME`, `docker-archive:FILE:NAME`.
pub fn copy(from: &str, to: &str, more: &[&str]) {
    let mut command = std::process::Command::new("skopeo");
    // A policy of the machine's own is none of our business.
    command.args(["--insecure-policy", "copy", "--quiet", "--src-tls-verify=false", "--dest-tls-verify=false"]);
    Ran::run(command.args(more).args([from, to])).ok();
}
