//! Results that are older than 30 days, under default settings.

use std::fs;

use proto::raftsman_v1::{BeginBundleRequest, BundleChunk, BundleIndex, BundleRef, PutChunkRequest, ResultSource};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tests::cluster::Client;
use tests::patience::{seconds, wait_for_text};
use tests::process::{assert_has, text};
use tests::quotas::quota;
use tests::sim::{Machine, scenario};
use tests::simulated::job;
use tests::store_client::block_on;
use tests::team::Team;

/// With the name of its Job, each result is an archive of 21.5 KiB.
fn content(job: &str) -> String {
    format!("{job:20000}")
}

/// Stores a result as the Pod's node would.
async fn store(admin: &Client, pod: &Value) -> Result<(), client::Error> {
    let field = |value: &Value| value.as_str().unwrap().to_owned();
    let owner = &pod["metadata"]["ownerReferences"][0];
    let result = ResultSource {
        job: field(&owner["name"]),
        job_uid: field(&owner["uid"]),
        pod: field(&pod["metadata"]["name"]),
        pod_uid: field(&pod["metadata"]["uid"]),
        node: field(&pod["spec"]["nodeName"]),
        ..Default::default()
    };
    let content = content(&result.job);
    let mut header = tar::Header::new_ustar();
    header.set_size(content.len() as u64);
    header.set_mode(0o644);
    let mut archive = tar::Builder::new(Vec::new());
    archive.append_data(&mut header, "model", content.as_bytes()).unwrap();
    let data = archive.into_inner().unwrap();
    let chunks = vec![BundleChunk { sha256: Sha256::digest(&data).to_vec(), size: data.len() as u32 }];
    let files = client::Client::connect(&client::Config::from_kubeconfig(admin.kubeconfig()).unwrap())?.files();
    let namespace = admin.namespace.clone();
    let begin = BeginBundleRequest {
        namespace: namespace.clone(),
        index: Some(BundleIndex { chunks }),
        result: Some(result),
        ..Default::default()
    };
    let bundle = BundleRef { namespace, id: files.begin(begin).await?.id, pod: String::new() };
    files.put(PutChunkRequest { bundle: Some(bundle.clone()), chunk: 0, data, raw: true }).await?;
    assert!(files.seal(bundle).await?.sealed);
    Ok(())
}

/// Runs a Job that collects one file, unless the servers refuse that.
fn run(admin: &Client, name: &str) -> Result<(), client::Error> {
    let mut job = job(name, "run=1s", json!({}));
    let spec = &mut job["spec"]["template"]["spec"];
    spec["nodeName"] = json!("n1");
    spec["volumes"] = json!([{"name": "work", "files": {"collect": ["model"]}}]);
    spec["containers"][0]["volumeMounts"] = json!([{"name": "work", "mountPath": "/work"}]);
    admin.create(&job);
    let pod = admin.wait_for_pods(name, seconds(30), |pods| !pods.is_empty()).remove(0);
    if let Err(error) = block_on(store(admin, &pod)) {
        admin.start_delete("job", name);
        return Err(error);
    }
    let status = json!({"phase": "Succeeded", "conditions": [{"type": "raftsman.io/FilesStored", "status": "True"}]});
    admin.patch("pod", &format!("{}/status", pod["metadata"]["name"].as_str().unwrap()), &json!({"status": status}));
    admin.wait_for_job(name, "Complete", seconds(30));
    Ok(())
}

#[test]
fn results_stay_whole_until_their_space_is_needed() {
    scenario(|| {
        let mut team = Team::start();
        let admin = team.admin();
        admin.create(&quota("files", json!({"raftsman.io/files": "50Ki"})));
        run(&admin, "draft").unwrap();
        run(&admin, "thesis").unwrap();
        team.raftsman(&["job", "cancel", "draft"]).ok();
        let restart_after = |team: &mut Team, days: i64| {
            team.stop("a");
            for machine in [Machine::at(team.data_dir("a")), Machine::script()] {
                machine.set_clock_offset(days * 86_400_000);
            }
            team.start_as("a", &["server", "--history-retention=30d"]);
        };
        restart_after(&mut team, 29);
        assert_eq!(run(&admin, "early").unwrap_err().reason(), "FilesFull");

        // The history has forgotten both Jobs, and one of them no longer exists.
        restart_after(&mut team, 90);
        std::thread::sleep(seconds(30));
        let download = |name: &str| team.raftsman(&["job", "download", name, text(&team.folder().join(name))]);
        for name in ["draft", "thesis"] {
            download(name).fails(0);
            assert_eq!(fs::read_to_string(team.folder().join(name).join("model")).unwrap(), content(name));
        }

        run(&admin, "late").unwrap();
        let notice = "the results of Job draft were old, and were evicted";
        admin.wait_for_event_of("Job", "draft", notice);
        wait_for_text(&[notice], || team.raftsman(&["files", "list"]).stderr);
        assert_has(&download("draft").fails(1), &[notice]);
        download("thesis").fails(0);
    });
}
