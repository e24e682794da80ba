//! `raftsman-runtime unpack` with good layers and hostile ones. Only root may write devices and owners.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::fs;
use std::io::Write;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt, chown, symlink};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use sha2::{Digest, Sha256};
use tar::{Builder, EntryType, Header};

/// Path, kind, mode and link or content.
type File<'a> = (&'a str, EntryType, u32, &'a str);

const FILE: EntryType = EntryType::Regular;
const FOLDER: EntryType = EntryType::Directory;

/// The names are written as they are, also those that no tool would write.
fn tar(files: &[File]) -> Vec<u8> {
    let mut tar = Builder::new(Vec::new());
    for (path, kind, mode, text) in files {
        let mut header = Header::new_gnu();
        header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
        let is_link = matches!(kind, EntryType::Link | EntryType::Symlink);
        if is_link {
            header.as_old_mut().linkname[..text.len()].copy_from_slice(text.as_bytes());
        }
        let content = if is_link { "" } else { text };
        header.set_entry_type(*kind);
        header.set_mode(*mode);
        header.set_uid(7);
        header.set_gid(8);
        header.set_mtime(1_600_000_000);
        header.set_size(content.len() as u64);
        header.set_device_major(0).unwrap();
        header.set_device_minor(0).unwrap();
        header.set_cksum();
        tar.append(&header, content.as_bytes()).unwrap();
    }
    tar.into_inner().unwrap()
}

const PROGRAM: &str = env!("CARGO_BIN_EXE_raftsman-runtime");

fn unpack(folder: &Path, layer: &[u8]) -> Output {
    run(&mut Command::new(PROGRAM), folder, layer)
}

fn run(command: &mut Command, folder: &Path, layer: &[u8]) -> Output {
    command.arg("unpack").arg(folder).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    // It may end before it has read everything.
    let _ended_early = child.stdin.take().unwrap().write_all(layer);
    child.wait_with_output().unwrap()
}

#[track_caller]
fn unpacked(layer: &[u8]) -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    let output = unpack(folder.path(), layer);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    folder
}

#[track_caller]
fn refused(layer: &[u8]) -> String {
    let folder = tempfile::tempdir().unwrap();
    let output = unpack(folder.path(), layer);
    assert!(!output.status.success());
    String::from_utf8(output.stderr).unwrap()
}

fn is_opaque(folder: &Path) -> bool {
    xattr::get(folder, "trusted.overlay.opaque").unwrap() == Some(b"y".to_vec())
}

fn is_hidden(path: &Path) -> bool {
    let file = fs::symlink_metadata(path).unwrap();
    file.file_type().is_char_device() && file.rdev() == 0
}

#[test]
fn files_keep_what_they_are() {
    let layer = tar(&[
        ("./", FOLDER, 0o755, ""),
        ("tmp/", FOLDER, 0o1777, ""),
        ("bin/su", FILE, 0o4755, "x"),
        ("bin/other", EntryType::Link, 0o644, "./bin/su"),
        ("bin/sh", EntryType::Symlink, 0o777, "/bin/su"),
        ("pipe", EntryType::Fifo, 0o600, ""),
    ]);
    let folder = unpacked(&layer);
    let of = |name: &str| fs::symlink_metadata(folder.path().join(name)).unwrap();
    let su = of("bin/su");
    assert_eq!((su.mode() & 0o7777, su.uid(), su.gid(), su.mtime()), (0o4755, 7, 8, 1_600_000_000));
    assert_eq!((su.ino(), su.nlink()), (of("bin/other").ino(), 2));
    assert_eq!((of("tmp").mode() & 0o7777, of("tmp").mtime()), (0o1777, 1_600_000_000));
    assert_eq!((of("bin").mode() & 0o7777, of("bin").uid()), (0o755, 0), "a folder that the layer does not name");
    assert_eq!(fs::read_link(folder.path().join("bin/sh")).unwrap(), Path::new("/bin/su"));
    assert!(of("pipe").file_type().is_fifo());
}

#[test]
fn what_a_layer_removes_is_marked_for_overlayfs() {
    let layer = tar(&[
        ("etc/.wh.motd", FILE, 0o644, ""),
        ("srv/", FOLDER, 0o755, ""),
        ("srv/.wh..wh..opq", FILE, 0o644, ""),
        ("srv/new", FILE, 0o644, ""),
        (".wh..wh.plnk", FILE, 0o644, ""),
        // Hidden and made anew, in both orders.
        (".wh.one", FILE, 0o644, ""),
        ("one/file", FILE, 0o644, ""),
        ("two/", FOLDER, 0o755, ""),
        (".wh.two", FILE, 0o644, ""),
        ("three", FILE, 0o644, "3"),
        (".wh.three", FILE, 0o644, ""),
    ]);
    let folder = unpacked(&layer);
    let at = |name: &str| folder.path().join(name);
    assert!(is_hidden(&at("etc/motd")) && is_opaque(&at("srv")) && !is_opaque(&at("etc")));
    assert!(is_opaque(&at("one")) && at("one/file").is_file() && is_opaque(&at("two")));
    assert_eq!(fs::read_to_string(at("three")).unwrap(), "3");
    assert!(!at(".wh..wh.plnk").exists() && !at("srv/.wh..wh..opq").exists());
}

#[test]
fn compressed_or_not_the_digest_is_the_same() {
    let layer = tar(&[("file", FILE, 0o644, "hello")]);
    let digest = format!("sha256:{:x}\n", Sha256::digest(&layer));
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(&layer[..600]).unwrap();
    let mut both = gzip.finish().unwrap();
    // Some tools write one gzip stream after the other.
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(&layer[600..]).unwrap();
    both.extend(gzip.finish().unwrap());
    let zstd = zstd::encode_all(&layer[..], 1).unwrap();
    for sent in [&layer, &both, &zstd] {
        let folder = tempfile::tempdir().unwrap();
        let output = unpack(folder.path(), sent);
        assert_eq!(String::from_utf8(output.stdout).unwrap(), digest);
        assert_eq!(fs::read_to_string(folder.path().join("file")).unwrap(), "hello");
        let short = refused(&sent[..sent.len().min(520) - 5]);
        assert!(short.contains("cannot read the layer"), "{short}");
    }
}

#[test]
fn nothing_is_written_outside() {
    let around = tempfile::tempdir().unwrap();
    let victim = around.path().join("victim");
    fs::write(&victim, "untouched").unwrap();
    let shown = victim.display().to_string();
    for name in ["../victim", "a/../../victim", "/../victim"] {
        assert!(refused(&tar(&[(name, FILE, 0o644, "evil")])).contains("points outside the layer"), "{name}");
        let link = ("a", EntryType::Link, 0o644, name);
        assert!(refused(&tar(&[link])).contains("points outside the layer"), "{name}");
    }
    let folder = around.path().join("layer");
    fs::create_dir(&folder).unwrap();
    // The symlinks are the layer's own, or were there before.
    symlink(around.path(), folder.join("before")).unwrap();
    let parent = around.path().display().to_string();
    let layer = tar(&[
        (&shown[..], FILE, 0o644, "evil"),
        ("out", EntryType::Symlink, 0o777, &parent),
        ("out/victim", FILE, 0o644, "evil"),
        ("up", EntryType::Symlink, 0o777, "../../../../../.."),
        ("up/victim", FILE, 0o644, "evil"),
        ("before/victim", FILE, 0o644, "evil"),
    ]);
    let output = unpack(&folder, &layer);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert_eq!(fs::read_to_string(&victim).unwrap(), "untouched");
    assert_eq!(fs::read_to_string(folder.join("victim")).unwrap(), "evil", "it is all inside");
    let stolen = refused(&tar(&[("stolen", EntryType::Link, 0o644, &shown)]));
    assert!(stolen.contains("/stolen: No such file"), "{stolen}");
}

#[test]
fn overlayfs_is_not_told_to_look_elsewhere() {
    let mut tar = Builder::new(Vec::new());
    let attributes: [(&str, &[u8]); 3] = [
        ("SCHILY.xattr.trusted.overlay.redirect", b"/etc"),
        ("SCHILY.xattr.trusted.overlay.opaque", b"y"),
        ("SCHILY.xattr.trusted.mine", b"kept"),
    ];
    tar.append_pax_extensions(attributes).unwrap();
    let mut header = Header::new_ustar();
    header.set_path("folder/").unwrap();
    header.set_entry_type(FOLDER);
    header.set_mode(0o755);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    header.set_size(0);
    header.set_cksum();
    tar.append(&header, &b""[..]).unwrap();
    let folder = unpacked(&tar.into_inner().unwrap());
    let names: Vec<_> = xattr::list(folder.path().join("folder")).unwrap().collect();
    assert_eq!(names, ["trusted.mine"]);
}

/// In a user namespace, where all files are the user's own and overlayfs reads other attributes.
#[test]
fn a_normal_user_unpacks_too() {
    const NOBODY: u32 = 65534;
    let around = tempfile::tempdir().unwrap();
    // Where that user may go and start it.
    fs::set_permissions(around.path(), fs::Permissions::from_mode(0o755)).unwrap();
    let (program, folder) = (around.path().join("program"), around.path().join("layer"));
    // Another process copies: a test that starts a program meanwhile would keep ours open for writing, and it could not start.
    assert!(Command::new("cp").args([Path::new(PROGRAM), &program]).status().unwrap().success());
    fs::create_dir(&folder).unwrap();
    chown(&folder, Some(NOBODY), Some(NOBODY)).unwrap();
    let layer = tar(&[("srv/.wh..wh..opq", FILE, 0o644, ""), (".wh.gone", FILE, 0o644, ""), ("su", FILE, 0o4755, "")]);
    let output = run(Command::new(program).uid(NOBODY).gid(NOBODY), &folder, &layer);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert!(is_hidden(&folder.join("gone")));
    assert_eq!(xattr::get(folder.join("srv"), "user.overlay.opaque").unwrap(), Some(b"y".to_vec()));
    assert_eq!(fs::metadata(folder.join("su")).unwrap().uid(), NOBODY);
}

#[test]
fn memory_has_a_bound() {
    // A name of 2 GiB, which is read whole.
    let mut header = Header::new_gnu();
    header.set_entry_type(EntryType::GNULongName);
    header.set_size(2 << 30);
    header.set_cksum();
    let mut command = Command::new(PROGRAM);
    let folder = tempfile::tempdir().unwrap();
    command.arg("unpack").arg(folder.path()).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let mut input = child.stdin.take().unwrap();
    input.write_all(header.as_bytes()).unwrap();
    let chunk = vec![b'a'; 1 << 20];
    let written = (0..2048).take_while(|_| input.write_all(&chunk).is_ok()).count();
    drop(input);
    assert!(written < 1024, "{written} MiB were taken");
    assert!(!child.wait_with_output().unwrap().status.success());
}
