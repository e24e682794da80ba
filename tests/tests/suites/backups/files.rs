//! The uploads and results that belong to a backup.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};
use tests::bucket::Bucket;
use tests::cluster::job;
use tests::patience::{eventually, seconds, wait_for_text, wait_until};
use tests::process::{Ran, assert_has, binary, raftsman, text, top};
use tests::snapshots::listed;
use tests::team::{Setup, Team};
use tests::uv::Uv;

const SCRIPT: &str = "echo report sent\n";

/// Creates the CronJob `report`, which uploads its script.
fn create_report(team: &Team, schedule: &str) {
    let script = team.folder().join("report.sh");
    fs::write(&script, SCRIPT).unwrap();
    let flags = ["--schedule", schedule, "--concurrency=forbid", "--image=x", "--upload", text(&script)];
    team.raftsman(&[&["cron", "create", "report"], &flags[..], &["--", "sh", "report.sh"]].concat()).ok();
    fs::remove_file(script).unwrap();
}

/// The field `files` in the output of `-o json`.
fn files_of(ran: &Ran) -> Value {
    serde_json::from_str::<Value>(&ran.stdout).unwrap_or_default()["files"].clone()
}

/// The blocks of commands before the first section of the backup page.
fn first_commands() -> Vec<Vec<String>> {
    let page = fs::read_to_string(top().join("docs/operations/backup.md")).unwrap();
    let blocks = page.split("\n## ").next().unwrap().split("```console\n").skip(1);
    blocks
        .map(|block| block.lines().filter_map(|line| line.strip_prefix("$ sudo ")).map(str::to_owned).collect())
        .collect()
}

/// Runs a command of the manual on the machine `server`, in `directory`.
fn follow(team: &Team, server: &str, directory: &Path, line: &str) -> Ran {
    let data = team.data_dir(server);
    let line = line.replace("/var/lib/raftsman", text(&data));
    let mut command = Command::new(binary("raftsman"));
    command.args(line.strip_prefix("raftsman ").unwrap().split(' ')).current_dir(directory);
    command.env("RAFTSMAN_DATA_DIR", &data).env("RAFTSMAN_NAME", server);
    command.env("RAFTSMAN_STORE_ENDPOINTS", format!("https://{}:2379", team.host(server)));
    command.env("RAFTSMAN_KUBECONFIG", data.join("admin.kubeconfig")).env("XDG_CACHE_HOME", directory);
    Ran::run(&mut command)
}

#[test]
fn the_first_commands_of_the_manual_restore_cron_jobs_with_their_code() {
    let uv = Uv::install();
    let mut team = Team::start();
    create_report(&team, "@every 2s");
    let script = team.folder().join("model.py");
    fs::write(&script, "print('trained')\n").unwrap();
    let mut create = Command::new(binary("raftsman"));
    create
        .args(["cron", "create", "model", "--schedule=@every 2s", "--concurrency=forbid"])
        .args(uv.flags().split(' '));
    create.args(["--upload", text(&script), "--", "model.py"]).envs(uv.variables()).env("UV_NO_CACHE", "1");
    Ran::run(create.env("RAFTSMAN_KUBECONFIG", team.admin().kubeconfig())).ok();
    fs::remove_file(script).unwrap();
    wait_until("both have a run that waits for a node", || team.admin().list("pods", "").len() == 2);

    let [back_up, restore, resume] = &first_commands()[..] else { panic!("the page has other commands") };
    let saved = team.folder().join("saved");
    fs::create_dir(&saved).unwrap();
    for line in back_up {
        follow(&team, "a", &saved, line).ok();
    }
    team.kill("a");
    fs::remove_dir_all(team.data_dir("a")).unwrap();

    let alone = team.folder().join("alone");
    fs::create_dir(&alone).unwrap();
    for name in ["backup.snap", "recovery.key"] {
        fs::copy(saved.join(name), alone.join(name)).unwrap();
    }
    let told = ["is incomplete", "CronJob report", "CronJob model", "backup.snap.files does not exist"];
    assert_has(&follow(&team, "y", &alone, &back_up[1]).fails(1), &told);
    assert_has(&follow(&team, "y", &alone, &restore[0]).stderr, &told);

    follow(&team, "z", &saved, &restore[0]).ok();
    assert!(restore[1].ends_with("raftsman-server"), "{restore:?}");
    // As the packaged configuration does.
    team.init("z", &[]);
    team.join_agent("n1", &[]);
    let admin = team.admin();
    admin.create_from(&job("new", "true", ""));
    admin.wait_for_job("new", "Complete", seconds(120));
    assert_eq!(admin.list("pods", "").len(), 1, "only the new Job has started");

    for line in resume {
        follow(&team, "z", &saved, line).ok();
    }
    for name in ["report", "model"] {
        admin.wait_for("cronjob", name, seconds(120), |cron_job| cron_job["status"]["lastSuccessfulTime"].is_string());
    }
}

#[test]
fn a_file_store_in_a_bucket_is_backed_up_once_and_restored_into_another() {
    const URL: &str = "s3://backups/prod";
    let bucket = Bucket::start();
    let mut team = Team::prepare(Setup::default());
    let schedule = ["--snapshot-schedule=@every 1s", "--snapshot-retention=2", "--snapshot-destination", URL];
    team.init("a", &[&schedule[..], &bucket.flags(), &["--files=s3://backups/old"]].concat());
    create_report(&team, "@yearly");
    let unused = team.folder().join("unused");
    fs::write(&unused, "data").unwrap();
    team.raftsman(&["files", "upload", text(&unused)]).ok();
    let with_bucket = |args: &[&str]| raftsman(&[args, &bucket.flags(), &["-o=json"]].concat());
    eventually(seconds(90), || {
        let ran = with_bucket(&["snapshot", "verify", URL]);
        let files = files_of(&ran);
        if files["whole"] == 1 && files["omitted"] == 1 { Ok(()) } else { Err(ran.to_string()) }
    });
    let written = |part: &str| -> Vec<String> {
        bucket.contents().uploads.iter().filter(|key| key.contains(part)).cloned().collect()
    };
    wait_until("the first lists have expired", || written(".files/lists/").len() > 3);
    team.stop("a");
    let objects = written(".files/objects/");
    assert_eq!(objects.iter().collect::<BTreeSet<_>>().len(), objects.len(), "{objects:?}");

    // It needs no flag to find the bucket.
    let old = team.data_dir("a");
    let saved = team.folder().join("all.snap");
    let ran = raftsman(&["snapshot", "save", text(&saved), "--data-dir", text(&old), "--include=all", "-o=json"]);
    assert_eq!(files_of(&ran)["whole"], 2, "{ran}");

    bucket.contents().objects.retain(|key, _| !key.starts_with("old/"));
    let key = old.join("recovery.key");
    let data = team.data_dir("z");
    let flags = ["--name=z", "--files=s3://backups/new", "--data-dir", text(&data), "--recovery-key", text(&key)];
    let ran = with_bucket(&[&["snapshot", "restore", URL], &flags[..]].concat());
    let files = files_of(&ran);
    assert_eq!(json!([files["complete"], files["whole"], files["omitted"]]), json!([true, 1, 1]), "{ran}");
    team.start_as("z", &[&["server", "--files=s3://backups/new"], &bucket.flags()[..]].concat());
    let list: Value = serde_json::from_str(&team.raftsman(&["files", "list", "-o=json"]).ok()).unwrap();
    let (lost, kept): (Vec<&Value>, Vec<&Value>) =
        list["items"].as_array().unwrap().iter().partition(|item| item["lost"] == true);
    assert_eq!((lost.len(), kept.len()), (1, 1), "{list}");
    let copy = team.folder().join("copy");
    team.raftsman(&["files", "download", kept[0]["id"].as_str().unwrap(), text(&copy)]).ok();
    assert_eq!(fs::read_to_string(copy.join("report.sh")).unwrap(), SCRIPT);
}

/// The only subdirectory.
fn below(directory: &Path) -> PathBuf {
    fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).find(|path| path.is_dir()).unwrap()
}

#[test]
fn a_backup_without_its_files_is_reported_and_the_schedule_completes_it() {
    let mut team = Team::prepare(Setup::default());
    let store = team.folder().join("elsewhere");
    team.init("a", &["--snapshot-schedule=@yearly", "--files", text(&store)]);
    let data = team.data_dir("a");
    let first = eventually(seconds(90), || listed(&["--data-dir", text(&data)]).pop().ok_or("none yet".into()));
    create_report(&team, "@yearly");
    let save = |name: &str| {
        let line = format!("raftsman snapshot save {name} --pki-dir /var/lib/raftsman/pki -o=json");
        follow(&team, "a", team.folder(), &line)
    };
    assert_eq!(files_of(&save("whole.snap"))["whole"], 1);

    let mut objects = fs::read_dir(below(&below(&store))).unwrap().map(|entry| entry.unwrap().path());
    let chunk = objects.find(|path| !path.ends_with("index")).unwrap();
    let aside = team.folder().join("aside");
    fs::rename(&chunk, &aside).unwrap();
    let ran = save("incomplete.snap");
    assert_eq!(files_of(&ran)["missing"][0]["neededBy"], json!(["CronJob report"]), "{ran}");
    assert_has(&ran.fails(1), &["has all objects, but the backup is incomplete"]);
    assert!(team.folder().join("incomplete.snap").exists());

    // The schedule replaces a snapshot that is lost.
    fs::remove_file(&first).unwrap();
    let status = || team.raftsman(&["status"]).to_string();
    wait_for_text(&["(incomplete)", "is incomplete", "CronJob report"], status);
    assert_has(&raftsman(&["snapshot", "verify", &first]).fails(1), &["CronJob report"]);
    fs::rename(&aside, &chunk).unwrap();
    wait_for_text(&["copied the remaining files"], || team.log("a"));
    wait_until("the status has no warning about it", || !status().contains("incomplete"));
    raftsman(&["snapshot", "verify", &first]).ok();
}
