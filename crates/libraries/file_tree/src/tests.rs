use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use tar::EntryType::{self, Char, Directory, Fifo, GNULongName, Link, Regular, Symlink};
use tempfile::{TempDir, tempdir};

use crate::entry::header;
use crate::*;

const OPTIONS: Options = Options { modes: Modes::Shared, overwrite: Overwrite::Files, limits: Limits::BUNDLE };

fn sample() -> TempDir {
    let dir = tempdir().unwrap();
    let (path, long) = (dir.path(), "n".repeat(200));
    fs::create_dir(path.join("empty")).unwrap();
    fs::write(path.join(&long), vec![7; 1500]).unwrap();
    fs::write(path.join("x".repeat(100)), "").unwrap();
    fs::write(path.join(OsStr::from_bytes(b"caf\xe9 a\\b")), "latin").unwrap();
    fs::write(path.join("run"), "#!").unwrap();
    fs::set_permissions(path.join("run"), Permissions::from_mode(0o4750)).unwrap();
    File::open(path.join("run")).unwrap().set_modified(UNIX_EPOCH + Duration::from_secs(1 << 30)).unwrap();
    symlink(long, path.join("link")).unwrap();
    dir
}

fn pack(path: &Path, attributes: Attributes) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut writer = Writer::new(&mut bytes, attributes, Limits::BUNDLE);
    writer.append(path, Path::new(".")).unwrap();
    writer.finish().unwrap();
    bytes
}

/// An archive of empty entries: type, name and link target.
fn crafted(entries: &[(EntryType, &str, &str)]) -> Vec<u8> {
    let headers = entries.iter().map(|(kind, name, to)| header(*kind, name.as_bytes(), to.as_bytes(), 0, 0o644, 0));
    headers.flat_map(|header| *header.as_bytes()).chain([0; 1024]).collect()
}

#[test]
fn a_copy_gives_the_same_archive_and_has_usable_modes_and_times() {
    let (source, shared, exact) = (sample(), tempdir().unwrap(), tempdir().unwrap());
    let bytes = pack(source.path(), Attributes::Normalized);
    let summary = extract(&bytes[..], shared.path(), OPTIONS).unwrap();
    assert_eq!((summary.entries, summary.files, summary.bytes), (6, 5, 1507));
    assert_eq!(pack(shared.path(), Attributes::Normalized), bytes);
    let stat = |dir: &TempDir, name| fs::metadata(dir.path().join(name)).unwrap();
    assert_eq!(["run", "link", "empty"].map(|name| stat(&shared, name).mode() & 0o7777), [0o777, 0o666, 0o777]);
    assert!(stat(&shared, "run").mtime() >= stat(&source, "empty").mtime());

    let bytes = pack(source.path(), Attributes::Preserved);
    extract(&bytes[..], exact.path(), Options { modes: Modes::Preserved, ..OPTIONS }).unwrap();
    assert_eq!((stat(&exact, "run").mode() & 0o7777, stat(&exact, "run").mtime()), (0o750, 1 << 30));
}

#[test]
fn ranges_equal_the_stream_and_notice_changes() {
    let (source, mut archive) = (sample(), Archive::default());
    let root = Arc::new(Root { source: source.path().into(), name: "".into() });
    for name in children(source.path()).unwrap() {
        let metadata = source.path().join(&name).symlink_metadata().unwrap();
        archive.push(Entry::new(&root, name.as_ref(), &metadata).unwrap());
    }
    let end = archive.bytes();
    let pieces = (0..end).step_by(333).flat_map(|start| archive.read(start..end.min(start + 333)).unwrap().0);
    assert_eq!(pieces.collect::<Vec<_>>(), pack(source.path(), Attributes::Normalized));
    assert_eq!(archive.read(0..end).unwrap().1, None);
    fs::write(source.path().join("run"), "##").unwrap();
    assert_eq!(archive.read(0..end).unwrap().1, Some(source.path().join("run")));
    fs::write(source.path().join("run"), "#").unwrap();
    assert!(matches!(archive.read(0..end), Err(Error::Changed(_))));
}

#[test]
fn archives_of_gnu_tar_are_accepted_and_their_holes_are_counted() {
    let source = sample();
    fs::hard_link(source.path().join("run"), source.path().join("hard")).unwrap();
    File::create(source.path().join("holes")).unwrap().set_len(1 << 20).unwrap();
    for flag in ["--format=pax", "--sparse"] {
        let bytes = Command::new("tar").args(["-cf-", flag, "."]).current_dir(&source).output().unwrap().stdout;
        let copy = tempdir().unwrap();
        extract(&bytes[..], copy.path(), OPTIONS).unwrap();
        assert!(pack(copy.path(), Attributes::Normalized) == pack(source.path(), Attributes::Normalized), "{flag}");
        let within = |entries, bytes| Options { limits: Limits { entries, bytes }, ..OPTIONS };
        assert!(matches!(extract(&bytes[..], copy.path(), within(8, 1 << 20)), Err(Error::TooLarge(_))));
        assert!(matches!(extract(&bytes[..], copy.path(), within(7, 2 << 20)), Err(Error::TooManyEntries(_))));
    }
}

#[test]
fn a_truncated_archive_fails_and_leaves_only_complete_files() {
    let source = sample();
    let bytes = pack(source.path(), Attributes::Normalized);
    for length in (0..bytes.len() - 512).step_by(256) {
        let copy = tempdir().unwrap();
        assert!(matches!(extract(&bytes[..length], copy.path(), OPTIONS), Err(Error::Truncated)), "{length}");
        for name in children(copy.path()).unwrap() {
            let size = |dir: &TempDir| dir.path().join(&name).symlink_metadata().unwrap().len();
            assert_eq!(size(&copy), size(&source));
        }
    }
}

#[test]
fn nothing_outside_the_directory_is_touched() {
    let dir = tempdir().unwrap();
    let (inside, outside) = (dir.path().join("in"), dir.path().join("out"));
    fs::create_dir(&inside).unwrap();
    fs::write(&outside, "kept").unwrap();
    for entries in [
        &[(Regular, "../out", "")][..],
        &[(Regular, outside.to_str().unwrap(), "")],
        &[(Symlink, "up", ".."), (Regular, "up/out", "")],
        &[(Symlink, "up", ".."), (Link, "copy", "up/out")],
        &[(Symlink, "to", "../out"), (Link, "copy", "to")],
        &[(Link, "copy", "../out")],
        &[(Symlink, ".", "..")],
        &[(Char, "device", "")],
        &[(Fifo, "fifo", "")],
    ] {
        assert!(extract(&crafted(entries)[..], &inside, OPTIONS).is_err(), "{entries:?}");
    }
    let replacing = crafted(&[(Regular, "to", ""), (Regular, "up/out", "")]);
    extract(&replacing[..], &inside, Options { overwrite: Overwrite::All, ..OPTIONS }).unwrap();
    assert_eq!(fs::read(outside).unwrap(), b"kept");
    assert_eq!(children(&inside).unwrap(), ["to", "up"]);
}

#[test]
fn the_policy_decides_what_is_replaced() {
    for (first, second, expected) in [
        (Directory, Directory, [true, true, true]),
        (Regular, Symlink, [false, true, true]),
        (Regular, Directory, [false, false, true]),
        (Directory, Regular, [false, false, true]),
    ] {
        let bytes = crafted(&[(first, "a", "b"), (second, "a", "b")]);
        let run = |overwrite| extract(&bytes[..], tempdir().unwrap().path(), Options { overwrite, ..OPTIONS });
        let [never, files, all] = [Overwrite::Never, Overwrite::Files, Overwrite::All].map(run);
        assert_eq!([never.is_ok(), files.is_ok(), all.is_ok()], expected);
        assert_eq!(matches!(never, Err(Error::Exists(_))), never.is_err() && files.is_ok());
    }
}

#[test]
fn endless_headers_and_concatenated_archives_are_rejected() {
    let (dir, huge) = (tempdir().unwrap(), header(GNULongName, b"x", b"", 1 << 40, 0, 0));
    let endless = std::io::Read::chain(&huge.as_bytes()[..], std::io::repeat(b'a'));
    assert!(extract(endless, dir.path(), OPTIONS).unwrap_err().to_string().contains("exceed 1 MiB"));
    let twice = crafted(&[(Regular, "a", "")]).repeat(2);
    assert!(extract(&twice[..], dir.path(), OPTIONS).unwrap_err().to_string().contains("follows the end"));
}

#[test]
fn the_writer_skips_fifos_and_duplicates_and_follows_no_symlink() {
    let source = sample();
    nix::unistd::mkfifo(&source.path().join("fifo"), nix::sys::stat::Mode::S_IRWXU).unwrap();
    symlink(".", source.path().join("loop")).unwrap();
    let mut writer = Writer::new(std::io::sink(), Attributes::Normalized, Limits::BUNDLE);
    let mut append = |name: &str| writer.append(&source.path().join(name), name.as_ref());
    assert!(matches!(append("fifo"), Err(Error::Special(_))));
    ["loop/", ".", "run"].into_iter().try_for_each(&mut append).unwrap();
    assert!(append("absent").unwrap_err().is_missing());
    assert_eq!(writer.finish().unwrap(), Summary { entries: 7, files: 6, bytes: 1507, skipped: vec!["fifo".into()] });
}

#[test]
fn a_stream_becomes_one_file_up_to_the_limit() {
    let (dir, file, limits) = (tempdir().unwrap(), tempfile::tempfile().unwrap(), Limits { entries: 1, bytes: 2048 });
    wrap_stream(&[1; 512][..], "stdin", &file, limits).unwrap();
    extract(&file, dir.path(), OPTIONS).unwrap();
    assert_eq!(fs::read(dir.path().join("stdin")).unwrap(), [1; 512]);
    assert!(matches!(wrap_stream(&[1; 513][..], "stdin", &file, limits), Err(Error::TooLarge(_))));
}

/// Runs a script in a volume at /work, and returns the archive of its collected paths, and the warnings.
fn collect(script: &str, paths: &[&str]) -> Result<(Vec<u8>, String), PathError> {
    let (volume, mut archive, mut warnings) = (tempdir().unwrap(), Archive::default(), Warnings::default());
    assert!(Command::new("sh").args(["-ec", script]).current_dir(&volume).status().unwrap().success());
    let mut collector = Collector::new(volume.path(), vec!["/work".into()], false);
    paths.iter().try_for_each(|path| collector.add(path.as_ref()))?;
    collector.walk(&mut warnings, |entry, _| {
        archive.push(entry.with_mtime());
        Ok(())
    })?;
    Ok((archive.read(0..archive.bytes())?.0, warnings.lines().collect()))
}

#[test]
fn collected_entries_keep_their_nanoseconds_also_for_gnu_tar() {
    let long = "n".repeat(200);
    let script = format!("mkdir d; touch d/f {long}; ln -s d l; touch -hd @1700000000.001234567 *");
    let (bytes, own, gnu) = (collect(&script, &["."]).unwrap().0, tempdir().unwrap(), tempdir().unwrap());
    extract(&bytes[..], own.path(), OPTIONS).unwrap();
    fs::write(gnu.path().join("tar"), bytes).unwrap();
    assert!(Command::new("tar").args(["-xf", "tar"]).current_dir(&gnu).status().unwrap().success());
    for path in [&own, &gnu].into_iter().flat_map(|dir| ["d", "l", &long].map(|name| dir.path().join(name))) {
        let metadata = path.symlink_metadata().unwrap();
        assert_eq!((metadata.mtime(), metadata.mtime_nsec()), (1_700_000_000, 1_234_567), "{path:?}");
    }
}

#[test]
fn collected_links_work_without_the_volume() {
    let script = "mkdir out run; echo 1 | tee out/a run/b other; ln -s /work/run latest; ln -s out/a hop
        ln -s /work/out/a run/up; cd out; ln -s /work/out/a abs; ln -s abs chain; ln -s ../hop round
        ln -s /work/other copy; ln -s ../run/b renamed; ln -s /workspace/a outside";
    let ((bytes, warnings), copy) = (collect(script, &["out/", "latest", "out/a"]).unwrap(), tempdir().unwrap());
    extract(&bytes[..], copy.path(), Options { overwrite: Overwrite::Never, ..OPTIONS }).unwrap();
    for name in ["latest/b", "latest/up", "out/abs", "out/chain", "out/round", "out/copy", "out/renamed"] {
        assert_eq!(fs::read(copy.path().join(name)).ok(), Some(b"1\n".to_vec()), "{name}");
    }
    assert!(warnings.ends_with(": \"out/outside\""), "{warnings}");
    for target in ["/tmp", "..", "/work/../tmp"] {
        assert!(matches!(collect(&format!("ln -s {target} a"), &["a"]), Err(PathError::Escapes(_))), "{target}");
    }
    assert!(matches!(collect("ln -s /work/a a", &["a"]), Err(PathError::Missing(_))));
}

#[test]
fn a_file_in_use_is_written_as_it_is_now() {
    let (source, copy, mut bytes) = (sample(), tempdir().unwrap(), Vec::new());
    let root = Arc::new(Root { source: source.path().join("run"), name: "run".into() });
    let entry = Entry::new(&root, &root.name, &root.source.metadata().unwrap()).unwrap();
    let mut writer = Writer::new(&mut bytes, Attributes::Normalized, Limits::NONE);
    fs::remove_file(&root.source).unwrap();
    assert!(!writer.write_current(&entry).unwrap());
    fs::write(&root.source, "longer").unwrap();
    assert!(writer.write_current(&entry).unwrap());
    writer.finish().unwrap();
    extract(&bytes[..], copy.path(), OPTIONS).unwrap();
    assert_eq!(fs::read(copy.path().join("run")).unwrap(), b"longer");
}
