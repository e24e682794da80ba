//! For each kind of failure, the commands that we print repair the night, and its alert is resolved once.

use std::process::Command;
use std::thread::sleep;

use client::api::job_state::JobState;
use client::api::meta::Object;
use client::api::retry;
use proto::batch_v1::Job;
use proto::core_v1::Pod;
use serde_json::{Value, json};
use tests::patience::seconds;
use tests::process::{Ran, binary};
use tests::webhooks::receiver::Receiver;
use tests::webhooks::{add, create_cron_job};

use super::stage::{Stage, job_spec, on_stage};

pub fn run(stage: &Stage, command: &str) -> Ran {
    Ran::run(
        Command::new(binary("raftsman")).args(command.split(' ')).env("RAFTSMAN_KUBECONFIG", stage.cli.kubeconfig()),
    )
}

pub fn why(stage: &Stage, job: &str) -> Value {
    serde_json::from_str(&run(stage, &format!("job why {job} -o json")).ok()).unwrap()
}

/// Runs the last command in `text`. Those before it only inspect, or are for a Pod that could not start.
pub fn follow(stage: &Stage, text: &str) {
    let command = text.rsplit('`').find_map(|part| part.strip_prefix("raftsman "));
    assert!(run(stage, command.expect(text)).ok().contains(" created"), "{text}");
}

pub fn deploy(stage: &Stage, cron_job: &str, image: &str) {
    let template = json!({"spec": {"containers": [{"name": "main", "image": image}]}});
    stage.cli.patch("cronjob", cron_job, &json!({"spec": {"jobTemplate": {"spec": {"template": template}}}}));
}

/// Ends the Pod as its image would under its limits.
fn execute(stage: &Stage, pod: &Pod, job: &Job) {
    let (spec, deadline) = (pod.spec.as_ref().unwrap(), job.spec.as_ref().unwrap().active_deadline_seconds);
    let memory = spec.containers[0].resources.as_ref().and_then(|it| it.limits.get("memory"));
    let (of_pod, reason, code) = match spec.containers[0].image.as_str() {
        "bug" => ("", "Error", 1),
        "typo" => ("", "StartError", 128),
        "large" if memory.is_some_and(|limit| limit.string == "64Mi") => ("", "OOMKilled", 137),
        "slow-task" if spec.run_deadline_seconds == Some(60) => ("RunDeadlineExceeded", "Error", 143),
        "slow" if deadline == Some(8) => return,
        _ => return stage.finish(pod, true, ""),
    };
    let container = json!({"name": "main", "state": {"terminated": {"exitCode": code, "reason": reason}}});
    let status = json!({"phase": "Failed", "reason": of_pod, "containerStatuses": [container]});
    stage.cli.patch("pod", &format!("{}/status", pod.name()), &json!({"status": status}));
}

/// Executes Pods until all Jobs have finished, and returns those.
fn settle(stage: &Stage) -> Vec<Job> {
    stage.until(|| {
        let (pods, jobs) = (stage.pending(), stage.list::<Job>());
        for pod in pods {
            execute(stage, &pod, jobs.iter().find(|job| job.uid() == pod.controller().unwrap().uid).unwrap());
        }
        match jobs.iter().find(|job| !JobState::of(job).is_finished()) {
            Some(job) => Err(format!("{} has not finished", job.name())),
            None => Ok(jobs),
        }
    })
}

/// Where the user reads what to do.
#[derive(Clone, Copy)]
enum Source {
    Alert,
    FirstStep,
    LastStep,
    PlainRetry,
}

/// Each pipeline has one first step for each image, then a join and a last step.
fn repair_by(source: Source, pipelines: &[&[&str]]) {
    on_stage(|stage| {
        let (stage, pager) = (&stage, Receiver::accepting());
        add(&stage.cli, "pager", &pager.url, &["--events", "failed,recovered"]);
        let now = || std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
        let minute = (now() + 15) / 60 + 1;
        let step = |name: &str, image: &str, after: &[String]| {
            let after: Value = after.iter().map(|name| json!({"cronJob": name})).collect();
            let mut job = job_spec(
                json!({"backoffLimit": 0, "dependsOn": after, "activeDeadlineSeconds": (image == "slow").then_some(8)}),
            );
            job["template"]["spec"]["runDeadlineSeconds"] = json!(60);
            job["template"]["spec"]["containers"] =
                json!([{"name": "main", "image": image, "resources": {"limits": {"memory": "64Mi"}}}]);
            create_cron_job(&stage.cli, name, "0", json!({"schedule": format!("{} * * * *", minute % 60)}), job);
        };
        let mut roots = Vec::new();
        for (number, images) in pipelines.iter().enumerate() {
            let firsts = Vec::from_iter((0..images.len()).map(|branch| format!("p{number}-first{branch}")));
            firsts.iter().zip(*images).for_each(|(name, image)| step(name, image, &[]));
            step(&format!("p{number}-join"), "good", &firsts);
            step(&format!("p{number}-last"), "good", &[format!("p{number}-join")]);
            roots.extend(firsts.into_iter().zip(*images));
        }
        sleep(seconds(minute * 60 + 1 - now()));
        settle(stage);
        for (name, image) in &roots {
            pager.wait_for("failed", "cronJob", name);
            if ["bug", "typo"].contains(image) {
                deploy(stage, name, "good");
            }
        }
        for (number, images) in pipelines.iter().enumerate() {
            let (first, last) = (format!("p{number}-first0"), why(stage, &format!("p{number}-last-{minute}")));
            assert_eq!(last["rootCauses"].as_array().unwrap().len(), images.len(), "{last}");
            let advice = match source {
                Source::Alert => pager.wait_for("failed", "cronJob", &first).body["data"]["nextStep"].clone(),
                Source::FirstStep => why(stage, &format!("{first}-{minute}"))["nextStep"].clone(),
                Source::LastStep => last["nextStep"].clone(),
                Source::PlainRetry => json!(run(stage, &format!("job retry {first}-{minute} --cpu 1")).stderr),
            };
            settle(stage);
            follow(stage, advice.as_str().unwrap());
        }
        for (name, job) in retry::by_name(&settle(stage)) {
            assert_eq!(JobState::of(job), JobState::Complete, "{}", why(stage, name));
        }
        roots.iter().for_each(|(name, _)| drop(pager.wait_for("recovered", "cronJob", name)));
        sleep(seconds(15));
        assert_eq!(pager.accepted().iter().filter(|request| request.body["type"] == "recovered").count(), roots.len());
    });
}

const KINDS: [&[&str]; 6] = [&["bug"], &["typo"], &["large"], &["slow"], &["slow-task"], &["bug", "typo"]];

#[test]
fn the_alert_repairs_the_night() {
    repair_by(Source::Alert, &KINDS);
}

#[test]
fn why_of_the_failed_step_repairs_the_night() {
    repair_by(Source::FirstStep, &[&["bug", "typo"]]);
}

#[test]
fn why_of_a_blocked_step_repairs_all_root_causes() {
    repair_by(Source::LastStep, &[&KINDS[..], &[&["large", "large"], &["bug", "large"]]].concat());
}

#[test]
fn the_warning_about_old_code_repairs_the_night() {
    repair_by(Source::PlainRetry, &[&["bug"], &["bug", "bug"]]);
}

/// Runs every command of the next step that `why` prints. If that ends with another `job why`, it continues there.
fn follow_all(stage: &Stage, why: &str) {
    let explained: Value = serde_json::from_str(&run(stage, &format!("{why} -o json")).ok()).unwrap();
    let step = explained["nextStep"].as_str().unwrap();
    let commands = Vec::from_iter(step.split('`').filter_map(|part| part.strip_prefix("raftsman ")));
    for command in &commands {
        run(stage, command).ok();
        settle(stage);
    }
    if let Some(next) = commands.last().filter(|last| last.starts_with("job why")) {
        follow_all(stage, next);
    }
}

/// The first of three steps gets this verdict without having failed.
fn repair_of(verdict: &str) {
    on_stage(|stage| {
        let (stage, pager) = (&stage, Receiver::accepting());
        add(&stage.cli, "pager", &pager.url, &["--events", "failed,recovered"]);
        let now = || std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
        let minute = (now() + 5) / 60 + 1;
        for (name, after) in [("first", None), ("second", Some("first")), ("last", Some("second"))] {
            let (schedule, deadline) = (format!("{} * * * *", minute % 60), after.is_none().then_some(3));
            let spec =
                json!({"schedule": schedule, "concurrencyPolicy": "Forbid", "startingDeadlineSeconds": deadline});
            let after: Value = after.iter().map(|name| json!({"cronJob": name})).collect();
            create_cron_job(&stage.cli, name, "0", spec, job_spec(json!({"dependsOn": after})));
        }
        if verdict == "Missed" {
            run(stage, "cron run first").ok();
        } else if verdict == "Rejected" {
            let spec = json!({"hard": {"count/jobs.batch": "0"}});
            stage
                .cli
                .create(&json!({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "q"}, "spec": spec}));
        }
        sleep(seconds(minute * 60 + 6 - now()));
        if verdict == "Cancelled" {
            run(stage, &format!("job cancel first-{minute}")).ok();
        } else if verdict == "Rejected" {
            stage.cli.delete("resourcequota", "q");
        }
        let last = format!("last-{minute}");
        stage.until(|| {
            settle(stage).iter().find(|job| job.name() == last).map(drop).ok_or_else(|| format!("no {last}"))
        });
        assert_eq!(why(stage, &last)["rootCause"]["verdict"], verdict);
        pager.wait_for("failed", "cronJob", "second");

        follow_all(stage, &format!("job why {last}"));
        assert_eq!(JobState::of(retry::by_name(&settle(stage))[&*last]), JobState::Complete, "{}", why(stage, &last));
        pager.wait_for("recovered", "cronJob", "second");
        sleep(seconds(15));
        assert_eq!(pager.accepted().iter().filter(|request| request.body["type"] == "recovered").count(), 1);
    });
}

#[test]
fn why_repairs_a_night_whose_first_run_was_cancelled() {
    repair_of("Cancelled");
}

#[test]
fn why_repairs_a_night_whose_first_run_was_missed() {
    repair_of("Missed");
}

#[test]
fn why_repairs_a_night_whose_first_run_was_rejected() {
    repair_of("Rejected");
}
