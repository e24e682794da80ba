//! Files for Jobs: uploads, results and inputs.

mod checkpoints;
mod cli;
mod interruptions;
mod node;
mod orphans;
mod release;
mod rescue;
mod retry;
mod running_checkpoints;
mod servers;
mod shared_disk;
mod space;
mod store;
mod user;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use tests::cluster::Client;

/// A Job with this `files` volume at /mnt.
pub fn job_with_files(name: &str, files: &Value, script: &str) -> Value {
    let mut job: Value = serde_json::from_str(&tests::cluster::job(name, script, r#""backoffLimit": 0"#)).unwrap();
    let pod = &mut job["spec"]["template"]["spec"];
    pod["volumes"] = json!([{"name": "work", "files": files}]);
    pod["containers"][0]["volumeMounts"] = json!([{"name": "work", "mountPath": "/mnt"}]);
    job
}

/// Creates the ResourceQuota `full`, which small results would fit if a new upload did not take all of it. `hard` has its other
/// entries.
fn fill_quota(client: &Client, mut hard: Value) {
    let directory = tempfile::tempdir().unwrap();
    let ballast = directory.path().join("ballast");
    std::fs::write(&ballast, [b'x'; 100 << 10]).unwrap();
    client.raftsman(&["files", "upload", &format!("{}:ballast", tests::process::text(&ballast))]).ok();
    hard["raftsman.io/files"] = json!("100Ki");
    client.create(&tests::quotas::quota("full", hard));
}

/// The indexes and chunks that a server stores, relative to its data directory.
fn objects(data_dir: &Path) -> BTreeSet<PathBuf> {
    let files = walkdir::WalkDir::new(data_dir.join("files")).min_depth(3).into_iter().flatten();
    files.map(|file| file.path().strip_prefix(data_dir).unwrap().to_owned()).collect()
}
