use proto::core_v1::{Container, ContainerRestartRule, ContainerRestartRuleOnExitCodes, PodSpec, PodStatus};
use proto::meta_v1::ObjectMeta;
use shim::freezes::Freezes;

use super::super::life::Blocked;
use super::*;
use crate::types::{Cause, Condemned, Exit, Health, Run};

fn at(seconds: i64) -> DateTime<Utc> {
    DateTime::from_timestamp(1_000_000 + seconds, 0).unwrap()
}

fn pod(policy: &str, init: &[&str], main: &[&str]) -> Pod {
    let container = |name: &&str| match name.strip_prefix("sidecar-") {
        Some(_) => Container { name: name.to_string(), restart_policy: Some("Always".into()), ..Container::default() },
        None => Container { name: name.to_string(), ..Container::default() },
    };
    Pod {
        metadata: Some(ObjectMeta::default()),
        spec: Some(PodSpec {
            restart_policy: policy.into(),
            init_containers: init.iter().map(container).collect(),
            containers: main.iter().map(container).collect(),
            ..PodSpec::default()
        }),
        status: None,
    }
}

const NEW: Life = Life {
    starts: 0,
    current: None,
    previous: None,
    earlier: None,
    crashes: 0,
    failures: 0,
    blocked: None,
    sandbox_error: None,
    image_id: String::new(),
    health: Health { is_started: false, is_ready: false, condemned: None },
    stop_by: None,
    is_warned: false,
    freezes: Freezes::NONE,
    thawable_since: None,
};

fn running() -> Life {
    Life { starts: 1, current: Some(Run::Running { started_at: at(0) }), health: Health::GOOD, ..NEW }
}

fn exited(code: i32) -> Life {
    let exit = Exit { code, reason: String::new(), started_at: at(0), finished_at: at(5), ..Exit::default() };
    Life { starts: 1, current: Some(Run::Exited(exit)), ..NEW }
}

fn plan(pod: &Pod, lives: &[Life], now: i64) -> Plan {
    decide(pod, lives, circumstances(now, Silence::TOLERATED))
}

fn circumstances(now: i64, silence: Silence) -> Circumstances {
    Circumstances { now: at(now), boot: boot(now), since: at(0), stopping_since: None, silence }
}

fn boot(now: i64) -> Duration {
    Duration::from_secs(u64::try_from(500 + now).unwrap())
}

/// A container that has been told to end until then.
fn told(by: i64) -> Life {
    Life { stop_by: Some(boot(by)), ..running() }
}

fn starts(plan: &Plan) -> Vec<usize> {
    plan.steps.iter().filter_map(|step| if let Step::Start { index } = step { Some(*index) } else { None }).collect()
}

fn stops(plan: &Plan) -> Vec<(usize, i64)> {
    plan.steps
        .iter()
        .filter_map(
            |step| if let Step::Stop { index, grace } = step { Some((*index, grace.num_seconds())) } else { None },
        )
        .collect()
}

#[test]
fn main_containers_start_together_and_end_the_pod_together() {
    let pod = pod("Never", &[], &["a", "b"]);
    assert_eq!(starts(&plan(&pod, &[NEW, NEW], 0)), [0, 1]);
    assert_eq!(plan(&pod, &[exited(1), running()], 9), Plan::default());
    assert!(plan(&pod, &[exited(1), exited(0)], 9).over);
}

#[test]
fn init_containers_run_in_order() {
    let pod = pod("OnFailure", &["i", "j"], &["a"]);
    assert_eq!(starts(&plan(&pod, &[NEW, NEW, NEW], 0)), [0]);
    assert_eq!(starts(&plan(&pod, &[running(), NEW, NEW], 0)), [0usize; 0]);
    assert_eq!(starts(&plan(&pod, &[exited(0), NEW, NEW], 9)), [1]);
    assert_eq!(starts(&plan(&pod, &[exited(3), NEW, NEW], 9)), [0], "the first restart is at once");
    assert_eq!(starts(&plan(&pod, &[exited(0), exited(0), NEW], 9)), [2]);
}

#[test]
fn a_failed_init_container_that_never_restarts_fails_the_pod() {
    let pod = pod("Never", &["sidecar-s", "i"], &["a"]);
    let failed = plan(&pod, &[running(), exited(1), NEW], 9);
    assert_eq!((stops(&failed), failed.over), (vec![(0, 30)], false));
    assert!(plan(&pod, &[exited(0), exited(1), NEW], 9).over);
}

#[test]
fn restarts_follow_the_policy_and_the_back_off() {
    for (policy, code, again) in
        [("Always", 0, true), ("Always", 1, true), ("OnFailure", 0, false), ("OnFailure", 1, true), ("Never", 1, false)]
    {
        let pod = pod(policy, &[], &["a"]);
        let plan = plan(&pod, &[exited(code)], 5);
        assert_eq!((!starts(&plan).is_empty(), plan.over), (again, !again), "{policy} {code}");
    }
    let pod = pod("Always", &[], &["a"]);
    let life = Life { crashes: 2, ..exited(1) };
    let waiting = plan(&pod, std::slice::from_ref(&life), 24);
    assert_eq!((starts(&waiting), waiting.wake_at), (vec![], Some(at(25))));
    assert_eq!(starts(&plan(&pod, &[life], 25)), [0]);
}

#[test]
fn sidecars_start_first_restart_and_end_last() {
    let pod = pod("Never", &["sidecar-s"], &["a"]);
    assert_eq!(starts(&plan(&pod, &[NEW, NEW], 0)), [0]);
    assert_eq!(starts(&plan(&pod, &[running(), NEW], 0)), [1]);
    assert_eq!(starts(&plan(&pod, &[exited(1), running()], 9)), [0]);
    assert_eq!(stops(&plan(&pod, &[running(), exited(0)], 9)), [(0, 30)]);
    assert!(plan(&pod, &[exited(137), exited(0)], 9).over);
}

#[test]
fn sidecars_stop_one_by_one_within_one_grace_period() {
    let pod = pod("Never", &["sidecar-a", "sidecar-b", "sidecar-c"], &["main"]);
    let after = |seconds, [a, b, c]: [Life; 3]| {
        let circumstances =
            Circumstances { stopping_since: Some(boot(0)), ..circumstances(seconds, Silence::TOLERATED) };
        decide(&pod, &[a, b, c, exited(0)], circumstances)
    };
    assert_eq!(stops(&after(0, [running(), running(), running()])), [(2, 30)]);
    let waits = after(5, [running(), running(), told(30)]);
    assert_eq!((stops(&waits), waits.wake_at), (vec![], Some(at(30))));
    assert_eq!(stops(&after(10, [running(), running(), exited(0)])), [(1, 20)]);
    assert_eq!(stops(&after(29, [running(), exited(0), exited(0)])), [(0, 2)]);
    assert_eq!(stops(&after(30, [running(), running(), told(30)])), [(0, 2), (1, 2)], "time is up");
}

#[test]
fn nothing_builds_on_a_container_that_was_stopped_and_exited_with_zero() {
    let stopped = |reason: &str| {
        let exit = Exit { reason: reason.into(), ..exited(0).exit().unwrap().clone() };
        Life { current: Some(Run::Exited(exit)), ..exited(0) }
    };
    for reason in ["NodeShutdown", "Unhealthy"] {
        assert!(plan(&pod("Never", &["i"], &["a"]), &[stopped(reason), NEW], 9).over, "{reason}");
        assert_eq!(starts(&plan(&pod("OnFailure", &["i"], &["a"]), &[stopped(reason), NEW], 9)), [0], "{reason}");
    }
    assert_eq!(starts(&plan(&pod("OnFailure", &[], &["a"]), &[stopped("Unhealthy")], 9)), [0]);
    assert!(plan(&pod("OnFailure", &[], &["a"]), &[stopped("NodeShutdown")], 9).over);
}

#[test]
fn what_comes_after_a_sidecar_waits_until_it_has_started() {
    let pod = pod("Never", &["sidecar-s", "i"], &["a"]);
    let begins = Life { health: Health::default(), ..running() };
    assert!(starts(&plan(&pod, &[begins, NEW, NEW], 0)).is_empty());
    assert_eq!(starts(&plan(&pod, &[exited(1), NEW, NEW], 5)), [0], "its startup probe has failed");
    assert_eq!(starts(&plan(&pod, &[running(), NEW, NEW], 0)), [1]);
}

#[test]
fn a_condemned_container_ends_alone_and_begins_anew() {
    let pod = pod("Always", &[], &["a", "b"]);
    let condemned = |grace_s| {
        let condemned = Some(Condemned { cause: Cause::Liveness, grace_s });
        Life { health: Health { condemned, ..Health::GOOD }, ..running() }
    };
    assert_eq!(stops(&plan(&pod, &[condemned(None), running()], 9)), [(0, 30)]);
    assert_eq!(stops(&plan(&pod, &[running(), condemned(Some(3))], 9)), [(1, 3)]);
    assert_eq!(starts(&plan(&pod, &[exited(137), running()], 9)), [0]);
}

#[test]
fn an_exit_code_may_have_a_rule_of_its_own() {
    let mut pod = pod("Never", &[], &["a"]);
    let rule = |operator: &str| {
        let codes = ContainerRestartRuleOnExitCodes { operator: operator.into(), values: vec![42, 43] };
        ContainerRestartRule { action: "Restart".into(), exit_codes: Some(codes) }
    };
    let mut again = |operator: &str, code| {
        pod.spec.as_mut().unwrap().containers[0].restart_policy_rules = vec![rule(operator)];
        !starts(&plan(&pod, &[exited(code)], 9)).is_empty()
    };
    assert!(again("In", 42) && !again("In", 1) && again("NotIn", 1) && !again("NotIn", 43));
}

#[test]
fn a_deleted_pod_stops_with_its_grace_and_starts_nothing() {
    let mut pod = pod("Always", &[], &["a", "b"]);
    let metadata = pod.metadata.as_mut().unwrap();
    metadata.deletion_timestamp = Some(proto::meta_v1::Time::default());
    metadata.deletion_grace_period_seconds = Some(7);
    assert!(plan(&pod, &[NEW, NEW], 0).over, "deleted before its start");
    assert_eq!(stops(&plan(&pod, &[running(), exited(1)], 0)), [(0, 7)]);
    let waits = Plan { wake_at: Some(at(12)), ..Plan::default() };
    assert_eq!(plan(&pod, &[told(7), exited(1)], 1), waits, "it was told already");
}

#[test]
fn a_grace_that_becomes_shorter_is_passed_on() {
    let mut pod = pod("Always", &[], &["a"]);
    let metadata = pod.metadata.as_mut().unwrap();
    metadata.deletion_timestamp = Some(proto::meta_v1::Time::default());
    metadata.deletion_grace_period_seconds = Some(600);
    let of = |pod: &Pod, by: i64, now: i64| stops(&plan(pod, &[told(by)], now));
    assert!(of(&pod, 600, 9).is_empty(), "the same again");
    pod.metadata.as_mut().unwrap().deletion_grace_period_seconds = Some(0);
    assert_eq!(of(&pod, 600, 9), [(0, 0)]);
    assert!(of(&pod, 9, 10).is_empty(), "told");
    let failed = PodStatus { phase: "Failed".into(), reason: NODE_LOST.into(), ..PodStatus::default() };
    pod = Pod { metadata: Some(ObjectMeta::default()), status: Some(failed), ..pod };
    assert_eq!(of(&pod, 600, 9), [(0, 0)], "given up while its grace ran");
}

#[test]
fn what_a_shim_does_not_end_in_time_the_agent_ends() {
    let mut pod = pod("Always", &[], &["a"]);
    pod.metadata.as_mut().unwrap().deletion_timestamp = Some(proto::meta_v1::Time::default());
    let first = plan(&pod, &[running()], 0);
    assert_eq!((stops(&first), first.wake_at), (vec![(0, 30)], Some(at(35))));
    assert_eq!(plan(&pod, &[told(30)], 34), Plan { wake_at: Some(at(35)), ..Plan::default() });
    let late = plan(&pod, &[told(30)], 35);
    assert_eq!((stops(&late), late.wake_at), (vec![(0, 0)], Some(at(40))), "and again");
    assert!(plan(&pod, &[exited(137)], 40).over);
}

#[test]
fn silence_also_ends_what_is_in_its_grace() {
    let mut pod = pod("Always", &[], &["a"]);
    pod.metadata.as_mut().unwrap().deletion_timestamp = Some(proto::meta_v1::Time::default());
    pod.metadata.as_mut().unwrap().deletion_grace_period_seconds = Some(600);
    let silence = Silence { may_begin: false, ends_at: Some(at(20)), ..Silence::TOLERATED };
    assert!(stops(&decide(&pod, &[told(600)], circumstances(19, silence))).is_empty());
    assert_eq!(stops(&decide(&pod, &[told(600)], circumstances(20, silence))), [(0, 0)]);
}

#[test]
fn the_deadline_ends_the_pod() {
    let mut pod = pod("Always", &[], &["a"]);
    pod.spec.as_mut().unwrap().active_deadline_seconds = Some(10);
    assert_eq!(plan(&pod, &[running()], 9).wake_at, Some(at(10)));
    assert_eq!(stops(&plan(&pod, &[running()], 10)), [(0, 30)]);
    assert!(plan(&pod, &[exited(1)], 10).over);
}

#[test]
fn a_pod_that_starts_nothing_in_time_is_over() {
    let mut pod = pod("Never", &["i"], &["a"]);
    pod.spec.as_mut().unwrap().start_deadline_seconds = Some(10);
    let blocked = Blocked { reason: "ImagePullBackOff".into(), why: "no such image".into(), until: at(60) };
    let waits = Life { blocked: Some(blocked), ..NEW };
    assert_eq!(plan(&pod, &[waits.clone(), NEW], 9).wake_at, Some(at(10)));
    assert!(plan(&pod, &[waits, NEW], 10).over);
    assert!(!plan(&pod, &[running(), NEW], 10).over, "one start is enough");
}

#[test]
fn a_pod_that_the_control_plane_failed_is_stopped() {
    let mut pod = pod("Always", &[], &["a"]);
    pod.status = Some(PodStatus { phase: "Failed".into(), ..PodStatus::default() });
    assert_eq!(stops(&plan(&pod, &[running()], 9)), [(0, 30)]);
    assert!(plan(&pod, &[NEW], 9).over, "a terminal Pod is never started");
}

#[test]
fn an_evicted_pod_has_a_second_and_starts_nothing() {
    let mut pod = pod("Always", &["i"], &["a"]);
    pod.status = Some(PodStatus { phase: "Running".into(), reason: EVICTED.into(), ..PodStatus::default() });
    assert_eq!(stops(&plan(&pod, &[exited(0), running()], 9)), [(1, 1)]);
    assert!(plan(&pod, &[exited(0), exited(137)], 9).over);
}

#[test]
fn nothing_begins_while_the_node_is_silent() {
    let closed = circumstances(9, Silence { may_begin: false, ends_at: Some(at(5)), ..Silence::TOLERATED });
    let held = Plan { held: true, ..Plan::default() };
    assert_eq!(decide(&pod("Never", &[], &["a"]), &[NEW], closed), held);
    assert_eq!(decide(&pod("OnFailure", &[], &["a"]), &[exited(137)], closed), held, "nor does it restart in place");
    assert_eq!(decide(&pod("Never", &["i"], &["a"]), &[exited(0), NEW], closed), held);
    assert!(decide(&pod("Never", &[], &["a"]), &[exited(137)], closed).over, "what ended is told when it can be");
}

#[test]
fn what_outlives_the_silence_is_stopped_at_once() {
    let pod = pod("Always", &["sidecar-s"], &["a"]);
    let plan = |now| {
        let silence = Silence { may_begin: now < 20, ends_at: Some(at(20)), ..Silence::TOLERATED };
        decide(&pod, &[running(), running()], circumstances(now, silence))
    };
    assert_eq!(plan(19), Plan { wake_at: Some(at(20)), ..Plan::default() });
    assert_eq!(stops(&plan(20)), [(0, 0), (1, 0)]);
}

fn frozen(since: i64, is_confirmed: bool) -> Life {
    Life { freezes: Freezes { frozen_at: Some(boot(since)), is_confirmed, ..Freezes::NONE }, ..running() }
}

#[test]
fn the_agent_kills_a_frozen_container_only_if_the_freeze_is_never_confirmed() {
    let pod = pod("Never", &[], &["a"]);
    let silence = Silence { may_begin: false, ends_at: Some(at(22)), ..Silence::TOLERATED };
    let plan = |life: Life, now| decide(&pod, &[life], circumstances(now, silence));
    assert_eq!(plan(frozen(20, true), 900), Plan { wake_at: Some(at(901)), ..Plan::default() });
    assert!(plan(frozen(20, false), 31).steps.is_empty());
    assert_eq!(stops(&plan(frozen(20, false), 32)), [(0, 0)]);
}

#[test]
fn a_frozen_pod_is_thawed_as_a_whole_unless_it_has_to_end() {
    let steps = |pod: &Pod, main: Life, listed_after| {
        let silence = Silence { thaws_before: boot(listed_after), ..Silence::TOLERATED };
        decide(pod, &[frozen(20, true), main], circumstances(60, silence)).steps
    };
    let live = pod("Never", &["sidecar-s"], &["a"]);
    assert_eq!(steps(&live, frozen(22, true), 21), []);
    assert_eq!(steps(&live, frozen(22, true), 23), [Step::Thaw { index: 0 }, Step::Thaw { index: 1 }]);
    assert_eq!(steps(&live, exited(0), 0), [], "killing the sidecar would fail a Pod that has done its work");
    let refused = |since| Life { thawable_since: Some(boot(since)), ..frozen(22, true) };
    assert_eq!(steps(&live, refused(1), 23), [Step::Thaw { index: 0 }, Step::Thaw { index: 1 }]);
    assert_eq!(steps(&live, refused(0), 23), [Step::Stop { index: 1, grace: TimeDelta::zero() }]);
    let changes: [fn(&mut Pod); 4] = [
        |pod| pod.metadata.as_mut().unwrap().deletion_timestamp = Some(proto::meta_v1::Time::default()),
        |pod| pod.status = Some(PodStatus { phase: "Failed".into(), ..PodStatus::default() }),
        |pod| pod.status = Some(PodStatus { reason: EVICTED.into(), ..PodStatus::default() }),
        |pod| pod.spec.as_mut().unwrap().active_deadline_seconds = Some(50),
    ];
    for change in changes {
        let mut ending = live.clone();
        change(&mut ending);
        assert_eq!(steps(&ending, frozen(22, true), 23), [Step::Stop { index: 1, grace: TimeDelta::zero() }]);
    }
}

#[test]
fn a_pod_that_was_given_up_with_its_node_gets_no_grace() {
    let mut pod = pod("Always", &[], &["a"]);
    pod.status = Some(PodStatus { phase: "Failed".into(), reason: NODE_LOST.into(), ..PodStatus::default() });
    assert_eq!(stops(&plan(&pod, &[running()], 9)), [(0, 0)]);
}

/// The last start of each container was before the machine restarted; those that ran have ended by that.
#[test]
fn after_a_restart_of_the_machine_what_goes_on_begins_with_the_init_containers() {
    let next = |policy: &str, mains: [Life; 2]| {
        let pod = pod(policy, &["i", "sidecar-s"], &["a", "b"]);
        let [a, b] = mains;
        let mut lives = [exited(0), exited(255), a, b];
        after_reboot(&pod, &mut lives, |_| true);
        let next = plan(&pod, &lives, 9);
        (starts(&next), next.over)
    };
    assert_eq!(next("OnFailure", [exited(255), exited(0)]), (vec![0], false));
    assert_eq!(next("Always", [exited(255), NEW]), (vec![0], false));
    assert_eq!(next("OnFailure", [exited(0), exited(0)]), (vec![], true), "it was at its end");
    assert_eq!(next("Never", [exited(255), exited(0)]), (vec![], true), "it has failed");

    let pod = pod("OnFailure", &["i"], &["a", "b"]);
    let mut lives = [exited(0), exited(255), exited(0)];
    after_reboot(&pod, &mut lives, |_| true);
    lives[0] = exited(0);
    assert_eq!(starts(&plan(&pod, &lives, 9)), [1], "what had succeeded does not run again");
    after_reboot(&pod, &mut lives, |_| false);
    assert_eq!(starts(&plan(&pod, &lives, 9)), [1]);
}
