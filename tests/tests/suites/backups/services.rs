//! What real S3 services, proxies and machines require. Each test has a network namespace with no way out.

use std::fs;
use std::path::Path;
use std::process::Command;

use tests::bucket::{Bucket, ROLE_TOKEN};
use tests::cluster::Daemon;
use tests::patience::wait_for_text;
use tests::process::{Ran, binary, text};
use tests::turn::LIGHT;

const LIST: &str = "snapshot list s3://backups/prod";
const SERVER: &str = "server --init --data-dir data --name a --advertise-address 127.0.0.1";

/// Runs `test` with a bucket and a directory. `*.corp.example` are names of the bucket's address.
fn isolated(test: fn(&Bucket, &Path)) {
    let _turn = LIGHT.take();
    let thread = std::thread::spawn(move || {
        nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).unwrap();
        Ran::run(Command::new("ip").args(["link", "set", "lo", "up"])).ok();
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("etc")).unwrap();
        fs::write(dir.path().join("etc/hosts"), "127.0.0.1 s3.corp.example backups.s3.corp.example\n").unwrap();
        test(&Bucket::start(), dir.path());
    });
    thread.join().unwrap();
}

/// `raftsman ARGS`, with `dir/etc` as `/etc` and without this machine's variables.
fn raftsman(dir: &Path, args: &str) -> Command {
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-c", &format!("mount --bind etc /etc && exec \"$0\" {args}")]);
    command.arg(binary("raftsman")).current_dir(dir).env_clear().env("PATH", std::env::var_os("PATH").unwrap());
    command
}

fn by_name(text: &str) -> String {
    text.replace("127.0.0.1", "s3.corp.example")
}

fn wait_for_log(dir: &Path, words: &str) {
    wait_for_text(&[words], || fs::read_to_string(dir.join("server.log")).unwrap());
}

#[test]
fn snapshots_reach_a_locked_encrypted_virtual_hosted_bucket() {
    isolated(|bucket, dir| {
        bucket.contents().locked = Some("prod/".into());
        let flags = format!(
            "{SERVER} {} --snapshot-destination s3://backups/prod --snapshot-schedule '@every 1s' --snapshot-retention 1 \
             --s3-addressing virtual --s3-sse aws:kms --s3-sse-kms-key-id alias/k",
            by_name(&bucket.flags().join(" "))
        );
        let start =
            |checksum| Daemon::launch(dir, "server", raftsman(dir, &format!("{flags} --s3-checksum {checksum}")));
        let server = start("off");
        wait_for_log(dir, "try another --s3-checksum");
        drop(server);
        let _server = start("sha256");
        wait_for_log(dir, "raise --snapshot-retention");
        wait_for_text(&["true"], || (bucket.contents().objects.len() > 2).to_string());
        let contents = bucket.contents();
        let headers = &contents.requests.iter().rfind(|request| request.method == "PUT").unwrap().headers;
        assert!(headers["host"].as_bytes().starts_with(b"backups.s3.corp.example:"), "{headers:?}");
        assert_eq!(headers["x-amz-server-side-encryption"], "aws:kms");
        assert_eq!(headers["x-amz-server-side-encryption-aws-kms-key-id"], "alias/k");
    });
}

#[test]
fn roles_need_their_flag_and_the_metadata_service_is_never_proxied() {
    isolated(|bucket, dir| {
        let (proxy, endpoint) = (Bucket::start(), bucket.flags()[1]);
        fs::write(dir.join("token"), "signed-jwt").unwrap();
        let list = |flag: &str| {
            let mut command = raftsman(dir, &format!("{LIST} --s3-endpoint {endpoint} {flag}"));
            command.env("AWS_EC2_METADATA_SERVICE_ENDPOINT", by_name(endpoint)).env("HTTP_PROXY", proxy.flags()[1]);
            command.env("AWS_ENDPOINT_URL_STS", format!("{endpoint}/sts"));
            Ran::run(command.env("AWS_ROLE_ARN", "role").env("AWS_WEB_IDENTITY_TOKEN_FILE", "token"))
        };
        assert!(list("").fails(1).contains("--s3-auth"));
        assert!(bucket.contents().requests.is_empty());
        bucket.contents().role = "backup\n";
        for (source, first) in [("instance-role", "/latest/api/token"), ("web-identity", "WebIdentityToken=signed-jwt")]
        {
            list(&format!("--s3-auth {source}")).ok();
            let requests = std::mem::take(&mut bucket.contents().requests);
            assert!(requests[0].uri.to_string().contains(first), "{requests:?}");
            assert_eq!(requests.last().unwrap().headers["x-amz-security-token"], ROLE_TOKEN);
        }
        assert!(proxy.contents().requests.is_empty());

        bucket.contents().role = "<h1>Sign in</h1>";
        assert!(list("--s3-auth instance-role").fails(1).contains("not from an EC2 metadata service"));
        bucket.contents().denies = true;
        let denied = list("--s3-auth web-identity").fails(1);
        assert!(denied.contains("role: AccessDenied") && !denied.contains("signed-jwt"), "{denied}");
    });
}

#[test]
fn the_proxy_gets_what_no_proxy_does_not_match() {
    isolated(|bucket, dir| {
        let proxy = Bucket::start();
        let mut list = raftsman(dir, &format!("{LIST} {}", by_name(&bucket.flags().join(" "))));
        list.env("HTTP_PROXY", proxy.flags()[1].replace("http://", "user:word@"));
        Ran::run(list.env("NO_PROXY", "*.corp.example")).ok();
        assert!(proxy.contents().requests.is_empty());
        Ran::run(list.env("NO_PROXY", "s3.corp.example:1")).ok();
        assert_eq!(proxy.contents().requests[0].headers["proxy-authorization"], "Basic dXNlcjp3b3Jk");
    });
}

#[test]
fn no_snapshot_goes_below_a_mount_point_that_is_not_mounted() {
    isolated(|_, dir| {
        let share = dir.join("share");
        fs::create_dir(&share).unwrap();
        fs::write(dir.join("etc/fstab"), format!("tmpfs {} tmpfs nofail 0 0\n", text(&share))).unwrap();
        let server = Daemon::launch(
            dir,
            "server",
            raftsman(dir, &format!("{SERVER} --snapshot-destination share/prod --log-archive share/logs")),
        );
        wait_for_log(dir, "so logs go to the local disk");
        wait_for_log(dir, "share is in /etc/fstab but is not mounted; mount it");
        let mount = ["--mount", "--target", &server.pid().to_string(), "mount", text(&share)];
        Ran::run(Command::new("nsenter").args(mount)).ok();
        wait_for_log(dir, "saved the snapshot");
        assert!(!share.join("prod").exists());
    });
}
