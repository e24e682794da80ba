//! The log archive in S3. `make test-s3` sets `RAFTSMAN_WEED` to run this against SeaweedFS instead of the in-process bucket.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use tempfile::TempDir;
use tests::bucket::Bucket;
use tests::cluster::{Cluster, Daemon};
use tests::exposition::scrape;
use tests::process::{Ran, free_port};

use super::{Site, assert_has, until};

/// Has the bucket `backups`.
enum S3 {
    InProcess(Bucket),
    Seaweed { daemon: Daemon, endpoint: String, dir: TempDir },
}

impl S3 {
    fn start() -> S3 {
        let Some(weed) = std::env::var_os("RAFTSMAN_WEED") else { return S3::InProcess(Bucket::start()) };
        let (dir, port) = (tempfile::tempdir().unwrap(), free_port());
        fs::write(dir.path().join("credentials"), "aws_access_key_id = id\naws_secret_access_key = secret\n").unwrap();
        let mut command = Command::new(weed);
        command.args(["server", "-s3", "-dir=.", "-ip=127.0.0.1", "-master.telemetry=false", "-s3.port.iceberg=0"]);
        command.args(["-master.volumeSizeLimitMB=16", "-volume.max=50", &format!("-s3.port={port}")]);
        let ports = "master.port master.port.grpc volume.port volume.port.grpc filer.port filer.port.grpc s3.port.grpc";
        command.args(ports.split(' ').map(|flag| format!("-{flag}={}", free_port())));
        command.args(["-filer.localSocket=filer.sock", "-s3.localSocket=s3.sock"]);
        command.envs([("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "secret")]).current_dir(&dir);
        let (daemon, endpoint) = (Daemon::launch(dir.path(), "weed", command), format!("http://127.0.0.1:{port}"));
        let mut curl =
            ["--fail", "--noproxy", "*", "--aws-sigv4", "aws:amz:us-east-1:s3", "--user", "id:secret"].to_vec();
        let url = format!("{endpoint}/backups");
        curl.extend(["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "-X", "PUT", &url]);
        until(|| Ran::run(Command::new("curl").args(&curl)), |ran| ran.code == Some(0));
        S3::Seaweed { daemon, endpoint, dir }
    }

    fn flags(&self) -> Vec<String> {
        match self {
            S3::InProcess(bucket) => bucket.flags().map(str::to_owned).into(),
            S3::Seaweed { endpoint, dir, .. } => {
                vec![
                    format!("--s3-endpoint={endpoint}"),
                    format!("--s3-credentials-file={}/credentials", dir.path().display()),
                ]
            }
        }
    }

    /// The in-process bucket refuses requests, and SeaweedFS hangs.
    fn set_down(&self, is_down: bool) {
        match self {
            S3::InProcess(bucket) => bucket.contents().denies = is_down,
            S3::Seaweed { daemon, .. } => daemon.signal(if is_down { libc::SIGSTOP } else { libc::SIGCONT }),
        }
    }
}

#[test]
fn jobs_finish_while_the_bucket_is_down_and_their_logs_follow() {
    let (s3, metrics) = (S3::start(), format!("127.0.0.1:{}", free_port()));
    let mut flags = s3.flags();
    // The in-process bucket gives every object one fixed date.
    flags.extend(["--log-archive=s3://backups/logs", "--log-archive-retention=3650d"].map(str::to_owned));
    flags.push(format!("--listen-metrics={metrics}"));
    let cluster = Cluster::start(&flags.iter().map(String::as_str).collect::<Vec<_>>());
    let count = |name: &str, label: &str| {
        scrape(&metrics).unwrap().value(&format!("raftsman_log_archive_{name}_total"), label).unwrap() as u32
    };
    let site = Site::new(tests::cluster::Client::at(&cluster.data(), "team"));
    site.client.create_namespace();
    let run = |name: &str| {
        site.submit(name, &format!("seq 20000; echo {name}"), "");
        site.wait(name, "Complete");
        site.delete(name);
    };
    run("before");
    until(|| count("uploads", "stored"), |stored| *stored >= 1);
    assert_eq!(site.job_logs(&["before"]).ok().lines().count(), 20_001);
    assert!(!cluster.data().join("log-archive").exists());

    s3.set_down(true);
    run("during");
    until(|| count("uploads", "failed"), |failed| *failed > 0);
    assert_eq!(site.job_logs(&["during", "--tail=1"]).ok(), "during\n", "the node still serves it");
    assert_has(&site.job_logs(&["before"]).fails(1), "may be incomplete: the log archive of server dev is unavailable");

    s3.set_down(false);
    until(|| count("uploads", "stored"), |stored| *stored >= 2);
    assert_eq!(site.job_logs(&["during", "--tail=2"]).ok(), "20000\nduring\n");

    for name in ["retired", "newest"] {
        site.submit(name, &format!("echo {name}"), "");
        site.wait(name, "Complete");
    }
    site.client.raftsman(&["retirement", "enable", "--pods", "1", "--min-age", "0s"]).ok();
    site.client.wait_for_pods("retired", tests::patience::seconds(120), <[_]>::is_empty);
    assert_eq!(site.job_logs(&["retired"]).ok(), "retired\n");
    site.client.delete("namespace", "team");
    until(|| count("deleted", "namespace"), |deleted| *deleted >= 2);
}

fn archiving_to(bucket: &Bucket) -> (Cluster, Site) {
    let flags = ["--log-archive=s3://backups/logs", "--log-archive-retention=3650d"];
    let cluster = Cluster::start(&[&flags[..], &bucket.flags()].concat());
    let site = Site::new(tests::cluster::Client::at(&cluster.data(), "team"));
    site.client.create_namespace();
    (cluster, site)
}

#[test]
fn foreign_and_locked_objects_stay_and_stop_nothing() {
    let bucket = Bucket::start();
    let (_cluster, site) = archiving_to(&bucket);
    site.submit("many", "echo hello", r#""completions": 10, "parallelism": 10"#);
    let keys = || bucket.contents().objects.keys().cloned().collect::<BTreeSet<_>>();
    let first = until(keys, |keys| keys.len() == 10).pop_first().unwrap();
    site.wait("many", "Complete");
    site.delete("many");
    let mut kept = BTreeSet::from([format!("{first}/"), format!("{first}.bak")]);
    for (end, _) in first.match_indices('/') {
        kept.extend(["", "/a", "notes.txt", "a/b/c", "../a", "a\u{1}"].map(|name| format!("{}/{name}", &first[..end])));
    }
    bucket.contents().objects.extend(kept.iter().map(|key| (key.clone(), b"foreign".to_vec())));
    assert_eq!(site.job_logs(&["many"]).ok().matches("hello").count(), 10);

    bucket.contents().locked = Some(first.clone());
    kept.insert(first);
    site.client.delete("namespace", "team");
    until(keys, |keys| *keys == kept);
}

#[test]
fn a_log_crosses_a_slow_link_once_in_each_direction() {
    let bucket = Bucket::start();
    let (_cluster, site) = archiving_to(&bucket);
    // Longer than the 30 s of an API call.
    bucket.contents().bytes_per_second = Some(30_000);
    site.submit("large", "head -c 1000000 /dev/urandom | base64 -w 4000", "");
    site.wait("large", "Complete");
    let live = site.job_logs(&["large"]).ok();
    site.delete("large");
    until(|| bucket.contents().uploads.len(), |count| *count > 0);

    bucket.contents().bytes_per_second = Some(80_000);
    let count = |method: &str| {
        let contents = bucket.contents();
        let whole =
            contents.requests.iter().filter(|head| head.uri.query().is_none() && !head.headers.contains_key("range"));
        whole.filter(|head| head.method == method).count()
    };
    // The node serves the log until it has the acknowledgement.
    while count("GET") == 0 && count("PUT") == 1 {
        assert!(site.job_logs(&["large"]).ok() == live);
    }
    assert_eq!((count("PUT"), count("GET")), (1, 1));
}
