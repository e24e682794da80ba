//! Layers as other tools than Docker write them.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::PathBuf;
use std::process::Command;

use serde_json::json;
use tar::EntryType;
use tests::image::Layer;
use tests::process::Ran;

use super::server::{Reply, Server};
use crate::images::{Node, cluster, create_pod, template};

/// Pulls an image of one layer, and returns the layer's directory.
#[track_caller]
fn pulled(tar: Vec<u8>) -> (Node, PathBuf) {
    let (server, node) = (Server::start(|_| Reply::Serve), Node::new());
    node.image(&["pull", &server.push("1", &[tar])]).ok();
    let layer = node.entries("layers").remove(0);
    (node, layer)
}

#[test]
fn a_directory_that_a_layer_does_not_list_keeps_its_owner_and_mode() {
    let (server, cluster) = (Server::start(|_| Reply::Serve), cluster());
    let client = cluster.client();
    let base = |owner: &[u8]| {
        let layer = Layer::busybox().folder("tmp", 0o1777).folder("reset", 0o700).folder("home", 0o711);
        layer.pax(&[("uid", owner)]).folder("home/kim", 0o750).tar()
    };
    let files = Layer::default().file("tmp/x", 0o644, b"").file("home/kim/x", 0o644, b"").folder("reset", 0o755).tar();
    // The two images share their upper layer.
    for owner in ["1000", "2000"] {
        let image = server.push(owner, &[base(owner.as_bytes()), files.clone()]);
        let script = "echo > /tmp/a && echo > /home/kim/a && stat -c '%a %u' /tmp /reset /home /home/kim && ls /tmp";
        let user = json!({"securityContext": {"runAsUser": owner.parse::<u32>().unwrap()}});
        create_pod(&client, owner, template(&image, script, user));
        assert_eq!(client.output(owner), format!("1777 0\n755 0\n711 0\n750 {owner}\na\nx\n"));
    }
}

#[test]
fn pax_values_may_hold_newlines() {
    // CAP_DAC_OVERRIDE and CAP_FOWNER make the byte 0x0a.
    let capabilities = [0x0200_0001_u32, 0x0a, 0, 0, 0].map(u32::to_le_bytes).concat();
    let records: [(&str, &[u8]); 4] = [
        ("SCHILY.xattr.security.capability", &capabilities),
        ("SCHILY.xattr.user.note", b"\n14 path=wrong\n"),
        ("path", b"two\nlines"),
        ("uid", b"3000000"),
    ];
    let (_node, layer) = pulled(Layer::default().pax(&records).file("short", 0o755, b"x").tar());
    let file = layer.join("two\nlines");
    assert_eq!(fs::metadata(&file).unwrap().uid(), 3_000_000);
    let mut archive = Command::new("tar");
    let listed = Ran::run(archive.args(["--xattrs", "--xattrs-include=*", "-cC"]).arg(&layer).arg(".")).ok();
    assert!(listed.contains(&format!("security.capability={}", String::from_utf8(capabilities).unwrap())));
}

#[test]
fn untidy_archives_are_accepted() {
    let layer = Layer::default()
        .pax(&[("SCHILY.xattr.user.note", b"1")])
        .symlink("link", "f")
        .entry("dev/a", EntryType::Char, 0o666, "", b"")
        .hard_link("dev/b", "dev/a")
        .hard_link("dev/c", "dev/b")
        .entry("old/", EntryType::Regular, 0o700, "", b"")
        .file("app/../f", 0o644, b"content");
    let mut tar = layer.tar();
    // The last entry loses its padding and the archive its end; uid, gid and time become blank.
    let header = tar.len() - 4 * 512;
    tar.truncate(header + 512 + "content".len());
    tar[header + 108..header + 124].fill(0);
    tar[header + 136..header + 156].fill(b' ');
    let sum: u32 = tar[header..header + 512].iter().map(|byte| u32::from(*byte)).sum();
    tar[header + 148..header + 155].copy_from_slice(format!("{sum:06o}\0").as_bytes());
    let (_node, layer) = pulled(tar.clone());
    assert_eq!(fs::read_to_string(layer.join("link")).unwrap(), "content");
    assert!(layer.join("old").is_dir() && !layer.join("app").exists());
    assert_eq!(fs::read_dir(layer.join("dev")).unwrap().count(), 0);

    let server = Server::start(|_| Reply::Serve);
    let malformed = Layer::default().entry("x", EntryType::XHeader, 0, "", b"99 path=a\n").file("f", 0, b"").tar();
    for (tar, problem) in [
        (&tar[..tar.len() - 1], "ends in the middle of an entry"),
        (&tar[..header + 100], "ends in the middle of an entry"),
        (&malformed[..], "a PAX record is malformed"),
    ] {
        let said = Node::new().image(&["pull", &server.push("1", &[tar.to_vec()])]).fails(1);
        assert!(said.contains(problem), "{said}");
    }
}

#[test]
fn sparse_files_and_long_names_of_gnu_tar_are_read() {
    let scene = tempfile::tempdir().unwrap();
    let (source, archive, name) = (scene.path().join("source"), scene.path().join("tar"), "long".repeat(40));
    fs::create_dir(&source).unwrap();
    let file = File::create(source.join(&name)).unwrap();
    file.set_len(4 << 20).unwrap();
    (1..60).for_each(|part| file.write_all_at(format!("part {part}").as_bytes(), part << 16).unwrap());
    std::os::unix::fs::symlink(&name, source.join("link")).unwrap();
    for format in ["--format=gnu", "--sparse-version=0.0", "--sparse-version=0.1", "--sparse-version=1.0"] {
        let mut tar = Command::new("tar");
        tar.args(["--sparse", "--hole-detection=raw", "--format=posix", format, "-cf"]).arg(&archive);
        Ran::run(tar.arg("-C").arg(&source).args([name.as_str(), "link"])).ok();
        let tar = fs::read(&archive).unwrap();
        assert!(tar.len() < 1 << 20, "{format} is not sparse");
        let (_node, layer) = pulled(tar);
        assert!(fs::read(layer.join("link")).unwrap() == fs::read(source.join(&name)).unwrap(), "{format}");
    }
}
