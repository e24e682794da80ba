//! Provisioned directories after crashes, restores and missing disks.

use std::fs;
use std::path::Path;

use api::volumes::SHARED_ROOT_MARKER;

use super::Error;
use super::directory::{Directory, LOCAL_ROOT_MARKER, MARKER, RootKind, list};

fn volume(root: &Path, root_kind: RootKind) -> Directory {
    Directory {
        root: root.to_owned(),
        root_kind,
        is_root_known: false,
        id: "pvc-a".into(),
        is_initialized: false,
        volume: "pvc-a".into(),
        claim: "team/data".into(),
        claim_uid: "a".into(),
        node: "n1".into(),
    }
}

/// A local volume that holds the file `kept`.
fn initialized(root: &Path) -> Directory {
    let new = volume(root, RootKind::Local);
    fs::write(new.open(true).unwrap().join("kept"), "x").unwrap();
    Directory { is_initialized: true, is_root_known: true, ..new }
}

#[test]
fn a_volume_is_created_once_and_found_again_after_a_restore() {
    let root = tempfile::tempdir().unwrap();
    let directory = initialized(root.path());
    assert!(volume(root.path(), RootKind::Local).open(true).unwrap().join("kept").exists());
    assert_eq!(list(root.path()).unwrap().iter().map(|marker| &*marker.claim).collect::<Vec<_>>(), ["team/data"]);
    for missing in ["pvc-a/data", "pvc-a"] {
        fs::remove_dir_all(root.path().join(missing)).unwrap();
        assert!(matches!(directory.open(true), Err(Error::DataMissing { .. })), "{missing}");
        assert!(!root.path().join(missing).exists());
    }
    assert!(matches!(directory.check_deletion(), Err(Error::DataMissing { .. })));
}

#[test]
fn nothing_is_created_or_reported_as_deleted_where_the_mount_is_missing() {
    let root = tempfile::tempdir().unwrap();
    let shared = volume(root.path(), RootKind::Shared);
    let local = Directory { is_root_known: true, ..volume(root.path(), RootKind::Local) };
    for directory in [&shared, &local, &volume(&root.path().join("absent"), RootKind::Local)] {
        assert!(directory.open(true).is_err(), "{directory:?}");
    }
    assert!(shared.delete().is_err() && local.delete().is_err());
    assert_eq!(fs::read_dir(root.path()).unwrap().count(), 0);
    fs::write(root.path().join(SHARED_ROOT_MARKER), "").unwrap();
    shared.open(true).unwrap();
}

#[test]
fn a_directory_is_neither_used_nor_deleted_because_of_its_name() {
    for marker in [None, Some(""), Some("{}"), Some(r#"{"id": "pvc-b"}"#)] {
        let root = tempfile::tempdir().unwrap();
        let directory = initialized(root.path());
        let path = root.path().join("pvc-a").join(MARKER);
        marker.map_or_else(|| fs::remove_file(&path), |text| fs::write(&path, text)).unwrap();
        assert!(volume(root.path(), RootKind::Local).open(true).is_err(), "{marker:?}");
        assert!(directory.check_deletion().is_err() && directory.delete().is_err(), "{marker:?}");
        assert!(root.path().join("pvc-a/data/kept").exists());
    }
}

#[test]
fn an_earlier_claim_gets_no_access_to_the_data_of_a_later_one() {
    let root = tempfile::tempdir().unwrap();
    let earlier = initialized(root.path());
    let later = Directory { claim_uid: "b".into(), ..earlier.clone() };
    later.open(true).unwrap();
    assert!(matches!(earlier.open(true), Err(Error::Superseded { .. })));
    assert!(matches!(earlier.delete(), Err(Error::Superseded { .. })));
    // A claim that was bound and deleted without ever being mounted.
    Directory { claim_uid: "c".into(), ..later }.delete().unwrap();
    assert!(!root.path().join("pvc-a").exists());
}

#[test]
fn an_interrupted_deletion_exposes_nothing_and_is_completed() {
    for steps in 0..=4 {
        let root = tempfile::tempdir().unwrap();
        let (directory, path) = (initialized(root.path()), root.path().join("pvc-a"));
        let interrupted: [&dyn Fn() -> std::io::Result<()>; 4] = [
            &|| fs::rename(path.join("data"), path.join("deleting")),
            &|| fs::remove_dir_all(path.join("deleting")),
            &|| fs::remove_file(path.join(MARKER)),
            &|| fs::remove_dir(&path),
        ];
        interrupted[..steps].iter().for_each(|step| step().unwrap());
        assert_eq!(directory.open(true).is_ok(), steps == 0, "after {steps} steps");
        directory.delete().unwrap();
        let left: Vec<_> = fs::read_dir(root.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(left, [LOCAL_ROOT_MARKER], "after {steps} steps");
    }
}

#[test]
fn a_reader_leaves_the_marker_alone() {
    let root = tempfile::tempdir().unwrap();
    let rebound = Directory { claim_uid: "b".into(), ..initialized(root.path()) };
    for (is_written, expected) in [(false, "a"), (true, "ab")] {
        rebound.open(is_written).unwrap();
        assert_eq!(list(root.path()).unwrap()[0].claim_uids.concat(), expected);
    }
}
