//! What the servers keep, for how long, and what they say when it is gone.

use std::fs;

use proto::raftsman_v1::{BeginBundleRequest, BundleChunk, BundleIndex, BundleRef, PutChunkRequest, ReadChunkRequest};
use serde_json::json;
use sha2::{Digest, Sha256};
use tests::cluster::{Client, Cluster};
use tests::patience::{seconds, until_ok, wait_for_text, wait_until};
use tests::process::assert_has;
use tests::quotas::{quota, wait_for_usage};
use tests::team::Team;

use super::user::User;
use super::{job_with_files, objects};

/// Uploads an ordinary tar archive as a gRPC client would, and calls Seal.
async fn send(client: &Client, content: &str, before_seal: impl Fn(&str)) -> Result<String, client::Error> {
    let (mut archive, mut header) = (tar::Builder::new(Vec::new()), tar::Header::new_ustar());
    header.set_size(content.len() as u64);
    header.set_mode(0o644);
    archive.append_data(&mut header, "./input", content.as_bytes()).unwrap();
    let data = archive.into_inner().unwrap();
    let files = client::Client::connect(&client::Config::from_kubeconfig(client.kubeconfig()).unwrap())?.files();
    let chunks = vec![BundleChunk { sha256: Sha256::digest(&data).to_vec(), size: data.len() as u32 }];
    let begin = BeginBundleRequest {
        namespace: client.namespace.clone(),
        index: Some(BundleIndex { chunks }),
        ..Default::default()
    };
    let bundle =
        BundleRef { namespace: client.namespace.clone(), id: files.begin(begin).await?.id, pod: String::new() };
    let put = |chunk, data: &[u8]| {
        files.put(PutChunkRequest { bundle: Some(bundle.clone()), chunk, data: data.into(), raw: true })
    };
    assert_eq!(put(0, b"other bytes").await.unwrap_err().reason(), "BadRequest");
    assert_eq!(put(1, &data).await.unwrap_err().reason(), "BadRequest");
    let early = files.seal(bundle.clone()).await?;
    assert_eq!((early.sealed, early.missing), (false, vec![0]));
    put(0, &data).await?;
    let read = || files.read(ReadChunkRequest { bundle: Some(bundle.clone()), chunk: 0, raw: true });
    assert!(read().await.unwrap_err().is_not_found());
    before_seal(&bundle.id);
    assert!(files.seal(bundle.clone()).await?.sealed);
    assert_eq!(read().await?.data, data);
    Ok(bundle.id)
}

#[test]
fn an_upload_exists_only_once_it_is_sealed() {
    let client = Cluster::shared("files-grpc");
    client.create(&quota("files", json!({"raftsman.io/files": "1Mi"})));
    let job = |id: &str| job_with_files("cat", &json!({"uploads": [id]}), "grep -x hello /mnt/input").to_string();
    let create = |id: &str| client.kubectl_with(&["create", "-f", "-"], &job(id));
    let is_rejected = |id: &str| assert_has(&create(id).fails(1), &[id, "is not stored in namespace"]);
    create(&tokio::runtime::Runtime::new().unwrap().block_on(send(&client, "hello", is_rejected)).unwrap()).ok();
    client.wait_for_job("cat", "Complete", seconds(90));
    wait_for_usage(&client, "files", &json!({"raftsman.io/files": "2Ki"}));
}

#[test]
fn nothing_is_sealed_without_a_second_copy() {
    let mut team = Team::start();
    team.join_server("b", &["--files-min-free=1Ei"]);
    // Only a server that has advertised its store gets as far as its disk.
    let (runtime, [a, b]) = (tokio::runtime::Runtime::new().unwrap(), ["a", "b"].map(|name| team.admin_at(name)));
    let refusal = |at: &Client| runtime.block_on(send(at, "data", |_| {})).unwrap_err().to_string();
    wait_for_text(&["the disk of server b is too full"], || refusal(&b));
    assert_has(&refusal(&a), &["files need a second copy"]);

    // With three servers, a full one sends the client on to the next. The cause must survive that.
    team.join_server("c", &["--files-min-free=1Ei"]);
    wait_for_text(&["the disk of server c is too full"], || refusal(&team.admin_at("c")));
    let ann = User::add(&Client::at(&team.data_dir("b"), "ann"));
    ann.write("task.sh", "true");
    let directory = team.data_dir("b").join("files").display().to_string();
    let cause = ["the disk of server b is too full", &directory, "--files-min-free"];
    assert_has(&ann.run("files upload task.sh").fails(1), &cause);
    team.join_agent("n1", &[]);
    ann.run("job run -d --name result --collect out -- echo 1 > out").ok();
    wait_for_text(&cause, || ann.run("job why result").stdout);
}

#[test]
fn a_deleted_job_keeps_its_code_and_a_rerun_is_a_new_generation() {
    let client = Cluster::shared("files-rerun");
    let user = User::add(&client);
    user.write("make.sh", "hostname > out");
    user.run("job run --name up --upload make.sh --collect out --array 2 -- sh make.sh").ok();
    user.run("job run --name down --after up --collect all -- cat /inputs/up/*/out > all").ok();
    let digest = user.upload("make.sh");
    client.delete("job", "up");
    assert_has(&user.run(&format!("files delete {digest}")).fails(1), &["a retry of", "--force"]);

    user.run("job retry up --rerun").ok();
    client.wait_for_job("down-r1", "Complete", seconds(120));
    user.run("job download down second").ok();
    user.run(&format!(
        "job download down first --uid {}",
        client.get("job", "down")["metadata"]["uid"].as_str().unwrap()
    ))
    .ok();
    assert_eq!([user.read("first/all"), user.read("second/all")], ["up-0\nup-1\n", "up-r1-0\nup-r1-1\n"]);

    user.run(&format!("files delete {digest} --force")).ok();
    assert_has(&user.run("job retry up --rerun").stderr, &["is not stored in namespace"]);
}

#[test]
fn no_success_counts_without_its_result() {
    let client = Cluster::shared("files-gone");
    let user = User::add(&client);
    user.run("job run --name half --collect out --array 2 -- touch out; exit $JOB_COMPLETION_INDEX").fails(1);
    until_ok(|| user.run("files delete job/half --force"));
    assert_has(&user.run("job retry half").fails(1), &["were deleted or are lost", "--rerun"]);

    // What a node reports if a restore has undone its Seal.
    user.run("job run -d --name claimed --collect out --node-selector no=node -- true").ok();
    let pod = client.wait_for_pods("claimed", seconds(60), |pods| !pods.is_empty()).remove(0);
    let status = json!({"status": {"phase": "Succeeded", "conditions": [{"type": "raftsman.io/FilesStored", "status": "True"}]}});
    client
        .kubectl(&[
            "patch",
            "pod",
            pod["metadata"]["name"].as_str().unwrap(),
            "--subresource=status",
            "-p",
            &status.to_string(),
        ])
        .ok();
    assert_eq!(
        client.wait_for_job("claimed", "Failed", seconds(60))["status"]["failures"][0]["reason"],
        "CollectFailed"
    );
}

#[test]
fn what_is_named_outlives_the_retention_and_lost_data_is_reported() {
    let flags = ["--files-retention=5s"];
    let mut cluster = Cluster::start(&flags);
    let client = Client::at(&cluster.data(), "team");
    let user = User::add(&client);
    ["code", "unused"].iter().for_each(|name| user.write(name, name));
    until_ok(|| user.run("cron create nightly --schedule @yearly --upload unused --replace -- false"));
    assert_has(
        &until_ok(|| {
            user.run("cron create nightly --schedule @yearly --upload code --collect out --replace -- tee out < code")
        }),
        &["replaced"],
    );
    let (code, unused) = (user.upload("code"), user.upload("unused"));
    user.run("job run --name done --collect out -- touch out").ok();
    wait_until("only the CronJob's upload is left", || objects(&cluster.data()).len() == 2);
    assert!(!user.run("files list").ok().contains(&unused[..19]));
    assert_has(&user.run("job download done").fails(1), &["expired"]);
    assert_has(&user.run(&format!("files delete {code} --force")).fails(1), &["CronJob nightly uses it"]);

    // As after a restore on a new machine, and of a snapshot that is older than one directory.
    let lost = cluster.data().join(objects(&cluster.data()).pop_first().unwrap().parent().unwrap());
    let orphan = lost.with_file_name("00000000-0000-4000-8000-000000000000");
    fs::rename(lost, &orphan).unwrap();
    cluster.kill_and_restart(&[]);
    let status = || tests::process::raftsman(&["status", "--kubeconfig", &client.kubeconfig()]).stdout;
    wait_for_text(&["no server has these uploads or results", &code], status);
    client.raftsman(&["files", "upload", &format!("{}:code", user.path("code").display())]).ok();
    assert!(!status().contains(&code));
    assert_has(&client.raftsman(&["cron", "run", "nightly", "--follow"]).ok(), &["code"]);
    client.raftsman(&["job", "download", "cronjob/nightly", tests::process::text(&user.path("night"))]).ok();
    assert_eq!(user.read("night/out"), "code");

    client.delete("namespace", "team");
    wait_until("only the orphan is left", || objects(&cluster.data()).len() == 2);
    assert!(orphan.join("index").exists());
}
