use std::time::Duration;

use proto::core_v1::{FilesVolumeSource, PodCondition, PodReadinessGate, Volume, VolumeMount};
use proto::meta_v1::ObjectMeta;

use super::super::decide::Silence;
use super::super::life::Blocked;
use super::*;
use crate::types::Health;

fn at(seconds: i64) -> DateTime<Utc> {
    DateTime::from_timestamp(1_000_000 + seconds, 0).unwrap()
}

fn pod(policy: &str, init: &[&str], main: &[&str]) -> Pod {
    let container = |name: &&str| Container { name: name.to_string(), image: "busybox".into(), ..Container::default() };
    Pod {
        metadata: Some(ObjectMeta {
            uid: "u".into(),
            name: "p".into(),
            namespace: "n".into(),
            ..ObjectMeta::default()
        }),
        spec: Some(PodSpec {
            restart_policy: policy.into(),
            init_containers: init.iter().map(container).collect(),
            containers: main.iter().map(container).collect(),
            ..PodSpec::default()
        }),
        status: Some(PodStatus {
            phase: "Pending".into(),
            conditions: vec![PodCondition {
                r#type: "PodScheduled".into(),
                status: "True".into(),
                ..PodCondition::default()
            }],
            ..PodStatus::default()
        }),
    }
}

fn exit(code: i32) -> Exit {
    let reason = if code == 0 { "Completed" } else { "Error" };
    Exit { code, reason: reason.into(), started_at: at(1), finished_at: at(5), ..Exit::default() }
}

fn exited(code: i32) -> Life {
    Life { starts: 1, current: Some(Run::Exited(exit(code))), ..Life::default() }
}

fn running() -> Life {
    Life { starts: 1, current: Some(Run::Running { started_at: at(1) }), health: Health::GOOD, ..Life::default() }
}

#[test]
fn an_evicted_pod_fails_when_nothing_runs_any_more() {
    let mut pod = pod("Never", &[], &["a"]);
    let before = pod.status.as_mut().unwrap();
    (before.reason, before.message) = (EVICTED.into(), "why".into());
    assert_eq!(of(&pod, &[running()], false).phase, "Running");
    let last = of(&pod, &[exited(0)], true);
    assert_eq!((last.phase.as_str(), last.reason.as_str(), last.message.as_str()), ("Failed", "Evicted", "why"));
}

#[test]
fn a_pod_that_waits_for_its_volumes_is_being_created() {
    let blocked = Blocked { reason: String::new(), why: "".into(), until: at(9) };
    let status = of(&pod("Never", &[], &["a"]), &[Life { blocked: Some(blocked), ..Life::default() }], false);
    let state = status.container_statuses[0].state.clone().unwrap();
    assert_eq!(state.waiting.unwrap().reason, "ContainerCreating");
}

fn circumstances(now: i64) -> Circumstances {
    Circumstances {
        now: at(now),
        boot: Duration::ZERO,
        since: at(0),
        stopping_since: None,
        silence: Silence::TOLERATED,
    }
}

fn of(pod: &Pod, lives: &[Life], over: bool) -> PodStatus {
    let node = NodeFacts { ip: "10.0.0.1".into(), runtime: "process", ..NodeFacts::default() };
    let is_ready = lives.iter().any(|life| life.current.is_some());
    let sandbox = SandboxStatus { is_ready, is_on_host: is_ready, address: None };
    status(pod, lives, sandbox, circumstances(9), over, &node)
}

fn verdict<'a>(status: &'a PodStatus, name: &str) -> (&'a str, &'a str, &'a str) {
    let condition = status.conditions.iter().find(|condition| condition.r#type == name).unwrap();
    (&condition.status, &condition.reason, &condition.message)
}

#[test]
fn phases_are_a_kubelets() {
    let one = pod("Never", &[], &["a"]);
    assert_eq!(of(&one, &[Life::default()], false).phase, "Pending");
    assert_eq!(of(&one, &[running()], false).phase, "Running");
    assert_eq!(of(&one, &[exited(0)], true).phase, "Succeeded");
    assert_eq!(of(&one, &[exited(1)], true).phase, "Failed");
    assert_eq!(of(&pod("OnFailure", &[], &["a"]), &[exited(1)], false).phase, "Running");
    let with_init = pod("Never", &["i"], &["a"]);
    assert_eq!(of(&with_init, &[exited(0), Life::default()], false).phase, "Pending");
    assert_eq!(of(&with_init, &[exited(1), Life::default()], true).phase, "Failed");
}

#[test]
fn a_finished_pod_says_what_kubectl_prints() {
    let status = of(&pod("Never", &[], &["a"]), &[exited(0)], true);
    let container = &status.container_statuses[0];
    let terminated = container.state.as_ref().unwrap().terminated.as_ref().unwrap();
    assert_eq!((terminated.exit_code, terminated.reason.as_str()), (0, "Completed"));
    assert_eq!(terminated.container_id, "process://u/a/0");
    assert_eq!((container.ready, container.started, container.restart_count), (false, Some(false), 0));
    assert_eq!(verdict(&status, "Ready"), ("False", "PodCompleted", ""));
    assert_eq!(verdict(&status, "Initialized"), ("True", "PodCompleted", ""));
    assert_eq!(verdict(&status, "PodReadyToStartContainers"), ("False", "", ""));
    assert_eq!(verdict(&status, "PodScheduled").0, "True");
    assert_eq!(status.start_time, Some(to_time(at(0))));
}

#[test]
fn a_crashing_container_waits_with_its_last_state() {
    let mut life = exited(3);
    life.started(Run::Exited(exit(4)));
    life.started(Run::Exited(exit(5)));
    assert_eq!((life.starts, life.crashes), (3, 2));
    let status = of(&pod("Always", &[], &["a"]), &[life], false);
    let container = &status.container_statuses[0];
    let waiting = container.state.as_ref().unwrap().waiting.as_ref().unwrap();
    assert_eq!(waiting.reason, "CrashLoopBackOff");
    assert_eq!(waiting.message, "back-off 20s restarting failed container=a pod=p_n(u)");
    let last = container.last_state.as_ref().unwrap().terminated.as_ref().unwrap();
    assert_eq!((last.exit_code, last.container_id.as_str(), container.restart_count), (5, "process://u/a/2", 2));
    assert_eq!(verdict(&status, "Ready"), ("False", "ContainersNotReady", "containers with unready status: [a]"));
}

#[test]
fn init_containers_are_told_by_name() {
    let status = of(&pod("Never", &["i", "j"], &["a"]), &[exited(0), running(), Life::default()], false);
    assert_eq!(
        verdict(&status, "Initialized"),
        ("False", "ContainersNotInitialized", "containers with incomplete status: [j]")
    );
    let waiting = status.container_statuses[0].state.as_ref().unwrap().waiting.as_ref().unwrap();
    assert_eq!(waiting.reason, "PodInitializing");
}

#[test]
fn every_container_of_a_pod_with_init_containers_waits_with_pod_initializing() {
    for (first, expected) in [(Life::default(), 3), (running(), 2), (exited(1), 2)] {
        let status = of(&pod("Never", &["i", "j"], &["a"]), &[first, Life::default(), Life::default()], false);
        let waiting = container_statuses(&status).filter_map(|it| it.state.as_ref()?.waiting.as_ref());
        assert_eq!(waiting.map(|it| it.reason.as_str()).collect::<Vec<_>>(), vec!["PodInitializing"; expected]);
    }
}

#[test]
fn the_deadline_and_a_deletion_before_the_start_fail_the_pod() {
    let mut late = pod("Always", &[], &["a"]);
    late.spec.as_mut().unwrap().active_deadline_seconds = Some(9);
    let status = of(&late, &[exited(0)], true);
    assert_eq!((status.phase.as_str(), status.reason.as_str()), ("Failed", "DeadlineExceeded"));

    let mut stuck = pod("Never", &[], &["a"]);
    stuck.spec.as_mut().unwrap().start_deadline_seconds = Some(9);
    let blocked = Blocked { reason: "ImagePullBackOff".into(), why: "no such image".into(), until: at(60) };
    let status = of(&stuck, &[Life { blocked: Some(blocked), ..Life::default() }], true);
    assert_eq!((status.phase.as_str(), status.reason.as_str()), ("Failed", "StartDeadlineExceeded"));
    assert!(status.message.ends_with("startDeadlineSeconds: ImagePullBackOff: no such image"), "{}", status.message);

    let mut deleted = pod("Never", &[], &["a"]);
    deleted.metadata.as_mut().unwrap().deletion_timestamp = Some(to_time(at(0)));
    let status = of(&deleted, &[Life::default()], true);
    let terminated = status.container_statuses[0].state.as_ref().unwrap().terminated.as_ref().unwrap();
    assert_eq!((status.phase.as_str(), terminated.exit_code), ("Failed", 137));
}

#[test]
fn a_condition_that_holds_on_keeps_its_time() {
    let mut pod = pod("Never", &[], &["a"]);
    pod.status = Some(of(&pod, &[running()], false));
    let node = NodeFacts::default();
    let later = status(&pod, &[running()], ON_HOST, circumstances(99), false, &node);
    assert!(later.conditions.iter().all(|condition| condition.last_transition_time != Some(to_time(at(99)))));
}

#[test]
fn a_fenced_container_fails_its_pod_whatever_its_exit_code_and_role() {
    for policy in ["Never", "OnFailure", "Always"] {
        for code in [0, 137] {
            let cut_off = Exit { reason: NODE_UNREACHABLE.into(), ..exit(code) };
            let fenced = || Life { starts: 1, current: Some(Run::Exited(cut_off.clone())), ..Life::default() };
            let mut with_sidecar = pod(policy, &["s"], &["a"]);
            with_sidecar.spec.as_mut().unwrap().init_containers[0].restart_policy = Some("Always".into());
            for (pod, lives) in [
                (pod(policy, &[], &["a"]), vec![fenced()]),
                (pod(policy, &["i"], &["a"]), vec![fenced(), Life::default()]),
                (with_sidecar, vec![fenced(), exited(0)]),
            ] {
                let silence = Silence::TOLERATED;
                let circumstances =
                    Circumstances { now: at(99), boot: Duration::ZERO, since: at(0), stopping_since: None, silence };
                let plan = super::super::decide::decide(&pod, &lives, circumstances);
                assert!(plan.over && plan.steps.is_empty(), "{policy} {code}: {plan:?}");
                let status = of(&pod, &lives, true);
                assert_eq!((status.phase.as_str(), status.reason.as_str()), ("Failed", NODE_UNREACHABLE));
                assert_eq!(verdict(&status, "DisruptionTarget").0, "True");
            }
        }
    }
}

#[test]
fn a_pod_is_ready_when_its_gates_are_open() {
    let mut pod = pod("Never", &[], &["a"]);
    let gate = PodReadinessGate { condition_type: "example.com/warm".into() };
    pod.spec.as_mut().unwrap().readiness_gates.push(gate);
    let mut with = |status: &str| {
        let condition = PodCondition { r#type: "example.com/warm".into(), status: status.into(), ..Default::default() };
        pod.status = Some(PodStatus { conditions: vec![condition], ..PodStatus::default() });
        let told = of(&pod, &[running()], false);
        assert_eq!(verdict(&told, "ContainersReady").0, "True");
        let (holds, _, message) = verdict(&told, "Ready");
        (holds.to_owned(), message.to_owned())
    };
    let closed = r#"the status of pod readiness gate "example.com/warm" is not "True", but False"#;
    assert_eq!(with("False"), ("False".into(), closed.into()));
    assert_eq!(with("True"), ("True".into(), String::new()));
}

const ON_HOST: SandboxStatus = SandboxStatus { is_ready: true, is_on_host: true, address: None };

#[test]
fn a_pod_shows_its_own_address_at_once_and_after_its_end() {
    let (mut pod, node) = (pod("Never", &[], &["a"]), NodeFacts { ip: "10.0.0.1".into(), ..NodeFacts::default() });
    let attached = SandboxStatus { address: Some([10, 48, 0, 2].into()), ..SandboxStatus::default() };
    let first = status(&pod, &[Life::default()], attached, circumstances(1), false, &node);
    assert_eq!((first.pod_ip.as_str(), first.host_ip.as_str()), ("10.48.0.2", "10.0.0.1"));
    pod.status = Some(first);
    let last = status(&pod, &[exited(0)], SandboxStatus::default(), circumstances(9), true, &node);
    assert_eq!((last.phase.as_str(), last.pod_ip.as_str(), last.pod_ips.len()), ("Succeeded", "10.48.0.2", 1));
}

#[test]
fn a_sidecar_whose_files_were_not_synced_fails_the_pod() {
    let mut pod = pod("Never", &["sidecar"], &["a"]);
    pod.spec.as_mut().unwrap().init_containers[0].restart_policy = Some("Always".into());
    assert_eq!(of(&pod, &[exited(143), exited(0)], true).phase, "Succeeded");
    let lost = Life { current: Some(Run::Exited(Exit { reason: SYNC_FAILED.into(), ..exit(128) })), ..exited(128) };
    let last = of(&pod, &[lost, exited(0)], true);
    assert_eq!((last.phase.as_str(), last.reason.as_str()), ("Failed", SYNC_FAILED));

    let lives = [Life { current: Some(Run::Exited(Exit::unknown(at(5)))), ..exited(137) }, exited(0)];
    assert_eq!(of(&pod, &lives, true).phase, "Succeeded", "it had nothing to sync");
    let spec = pod.spec.as_mut().unwrap();
    let claim = VolumeSource { persistent_volume_claim: Some(Default::default()), ..VolumeSource::default() };
    spec.volumes.push(Volume { name: "v".into(), volume_source: Some(claim) });
    spec.init_containers[0].volume_mounts.push(VolumeMount { name: "v".into(), ..VolumeMount::default() });
    let last = of(&pod, &lives, true);
    assert_eq!((last.phase.as_str(), last.reason.as_str()), ("Failed", SYNC_FAILED));
}

#[test]
fn the_totals_cover_every_run_once_also_after_a_restart_of_the_agent() {
    let run = |reason: &str, peak| {
        let usage =
            shim::record::Usage { peak_memory_bytes: Some(peak), cpu_milliseconds: Some(10), ..Default::default() };
        Run::Exited(Exit { reason: reason.into(), usage, ..exit(1) })
    };
    let totals = |life: &Life| {
        of(&pod("OnFailure", &[], &["a"]), std::slice::from_ref(life), false).container_statuses[0].ended_runs
    };
    let mut life = Life::default();
    life.started(run("OOMKilled", 200));
    assert_eq!(totals(&life), None);
    life.started(run("Error", 1));
    life.started(run("Error", 2));
    let all = totals(&life).unwrap();
    assert_eq!(
        (all.count, all.oom_kills, all.peak_memory_bytes, all.cpu_milliseconds, all.incomplete),
        (3, 1, 200, 30, false)
    );

    let recover = |earlier| {
        let mut life = Life { starts: 1, earlier, ..Life::default() };
        life.started(run("Error", 1));
        life.started(run("Error", 2));
        totals(&life).unwrap()
    };
    assert_eq!(recover(Some(all)), all);
    assert!(recover(None).incomplete, "the first run is lost");
}

#[test]
fn the_run_deadline_counts_only_while_a_main_container_runs() {
    let passed = |seconds, lives: [Life; 2], now| {
        let mut pod = pod("Never", &["i"], &["a"]);
        pod.spec.as_mut().unwrap().run_deadline_seconds = Some(seconds);
        overdue(&pod, &lives, circumstances(now)) == Some(Overdue::Run)
    };
    // Runs start at 1 and end at 5.
    assert!(!passed(3, [running(), Life::default()], 99));
    assert!(!passed(3, [exited(0), running()], 3) && passed(3, [exited(0), running()], 4));
    assert!(!passed(5, [exited(0), exited(0)], 99) && passed(3, [exited(0), exited(0)], 99));
}

#[test]
fn the_deadline_signal_precedes_the_earliest_limit_and_rules_out_success() {
    use crate::worker::decide::{Step, decide};
    let due = |active, run, job: Option<i64>, is_warned| {
        let mut pod = pod("Never", &[], &["a"]);
        let spec = pod.spec.as_mut().unwrap();
        spec.deadline_signal = Some(proto::core_v1::DeadlineSignal { signal: "SIGUSR1".into(), seconds_before: 10 });
        (spec.active_deadline_seconds, spec.run_deadline_seconds) = (active, run);
        spec.job_deadline = job.map(|seconds| api::time::to_time(at(seconds)));
        let plan = |now| decide(&pod, &[Life { is_warned, ..running() }], circumstances(now));
        let due = (1..99).find(|now| plan(*now).steps == [Step::Warn { index: 0 }])?;
        assert_eq!(plan(1).wake_at, Some(at(due)));
        Some(due)
    };
    // The run starts at 1.
    assert_eq!(due(Some(30), Some(50), Some(50), false), Some(20));
    assert_eq!(due(Some(50), Some(30), Some(50), false), Some(21));
    assert_eq!(due(Some(50), Some(50), Some(40), false), Some(30));
    assert_eq!(due(None, Some(8), None, false), Some(5));
    assert_eq!([due(None, None, None, false), due(Some(30), None, None, true)], [None, None]);
    let life = Life { current: Some(Run::Exited(Exit { reason: SIGNALED.into(), ..exit(0) })), ..exited(0) };
    let last = of(&pod("Never", &[], &["a"]), &[life], true);
    assert_eq!((last.phase.as_str(), last.reason.as_str()), ("Failed", SIGNALED));
}

#[test]
fn a_pod_that_collects_succeeds_only_with_synced_and_sealed_results() {
    let mut pod = pod("Never", &["sidecar"], &["a"]);
    let files = Some(FilesVolumeSource { collect: vec!["out".into()], ..Default::default() });
    let spec = pod.spec.as_mut().unwrap();
    spec.volumes.push(Volume { name: "v".into(), volume_source: Some(VolumeSource { files, ..Default::default() }) });
    spec.init_containers[0].restart_policy = Some("Always".into());
    spec.init_containers[0].volume_mounts.push(VolumeMount { name: "v".into(), ..Default::default() });
    let lives = [exited(143), exited(0)];
    assert!(have_containers_succeeded(&pod, &lives));
    let unsynced = Life { current: Some(Run::Exited(Exit::unknown(at(5)))), ..exited(0) };
    assert!(!have_containers_succeeded(&pod, &[unsynced, exited(0)]));
    assert_eq!([of(&pod, &lives, false).phase, of(&pod, &lives, true).phase], ["Running", "Failed"]);
    for (status, phase) in [("False", "Failed"), ("True", "Succeeded")] {
        let stored =
            PodCondition { r#type: api::files::STORED_CONDITION.into(), status: status.into(), ..Default::default() };
        pod.status.as_mut().unwrap().conditions = vec![stored];
        assert_eq!(of(&pod, &lives, true).phase, phase);
    }
}
