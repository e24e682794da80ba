use std::time::Duration;

use serde_json::{Value, json};

use super::{NO_WINDOW, check};
use crate::checkers::replay::fixtures::object;
use crate::probe::{Attempt, NAMESPACE, NODE_LABEL, Probe, Verb};
use crate::record::{Branch, ContainerRun, Entry, Event, Findings, Health, Record};

fn at(second: u64) -> Duration {
    Duration::from_secs(second)
}

/// 200 seconds of the servers a, b and c, and the node n.
struct Script(Record);

impl Script {
    fn new() -> Script {
        let branch = Branch { started: at(1), ended: at(200), ..Branch::default() };
        let script = Script(Record { branches: vec![branch], ..Record::default() });
        ["a", "b", "c", "n"].iter().fold(script, |script, machine| script.health(0, machine, true, ""))
    }

    fn note(mut self, second: u64, event: Event) -> Script {
        self.0.journal.push(Entry { at: at(second), event });
        self
    }

    /// `blocked` has one letter for each machine.
    fn health(self, second: u64, machine: &str, is_healthy: bool, blocked: &str) -> Script {
        let health =
            Health { is_member: machine != "n", is_healthy, blocked: blocked.chars().map(String::from).collect() };
        self.note(second, Event::Health { machine: machine.to_owned(), health })
    }

    fn write(mut self, second: u64, [kind, name, owner]: [&str; 3], mut fields: Value) -> Script {
        fields["metadata"]["namespace"] = json!(NAMESPACE);
        self.0.branches[0].push(at(second), [object(kind, name, owner, fields)]);
        self
    }

    fn job(self, second: u64, condition: &str) -> Script {
        let spec = json!({"template": {"spec": {"nodeSelector": {NODE_LABEL: "n"}}}});
        let status = json!({"conditions": [{"type": condition, "status": "True"}]});
        self.write(second, ["Job", "j", ""], json!({"spec": spec, "status": status}))
    }

    /// The Job is created at second 10.
    fn run(mut self, started: u64, ended: Option<u64>) -> Script {
        let (started, ended) = (at(started), ended.map(at));
        self.0.runs.push(ContainerRun { pod_uid: "p".to_owned(), started, ended, ..ContainerRun::default() });
        self.job(10, "").write(10, ["Pod", "p", "j"], json!({}))
    }

    fn remove(mut self, second: u64, name: &str) -> Script {
        self.0.branches[0].push(at(second), [(name.to_owned(), None)]);
        self
    }

    fn command(self, verb: Verb, [started, ended]: [u64; 2], is_done: bool, has_failure: bool) -> Script {
        let failure = Attempt { during: at(started)..at(ended), error: String::new() };
        let (jobs, failures) = (vec!["j".to_owned()], Vec::from_iter(has_failure.then_some(failure)));
        self.note(ended, Event::Probe(Probe { verb, jobs, started: at(started), failures, is_done }))
    }

    fn findings(&self) -> Findings {
        let mut findings = Findings::default();
        check(&self.0, &mut findings);
        findings
    }

    #[track_caller]
    fn passes(self, judged: u64) {
        let findings = self.findings();
        assert_eq!((findings.violations, findings.checked), (Vec::new(), judged));
    }

    #[track_caller]
    fn fails(self, text: &str) {
        let findings = self.findings();
        assert!(matches!(&findings.violations[..], [only] if only.message.contains(text)), "{findings:?}");
    }

    #[track_caller]
    fn assert_exempt(self, reason: &str) {
        let findings = self.findings();
        assert!(findings.violations.is_empty() && findings.exempted.contains_key(reason), "{findings:?}");
    }
}

/// The server a is cut off from its peers at second 5.
fn cut_off() -> Script {
    Script::new().health(5, "a", true, "bc")
}

#[test]
fn a_job_starts_finishes_and_is_cancelled_in_time() {
    cut_off().run(30, Some(36)).job(56, "Complete").passes(2);
    cut_off().run(31, None).fails("its start on n");
    cut_off().job(10, "").fails("never came");
    cut_off().run(30, Some(36)).job(57, "Complete").fails("its result");
    cut_off().run(11, Some(40)).remove(20, "j").remove(40, "p").passes(2);
    cut_off().run(11, Some(41)).remove(20, "j").remove(41, "p").fails("cancelled Pod");
    cut_off().run(11, None).remove(20, "j").fails("cancelled Pod");
    cut_off().job(10, "").remove(30, "j").assert_exempt("withdrawn before it was due");
    cut_off().job(10, "").remove(31, "j").fails("its start on n");
}

#[test]
fn a_healthy_node_must_reach_a_healthy_and_connected_majority() {
    let late = |machine, is_healthy, blocked| cut_off().health(6, machine, is_healthy, blocked).run(100, None);
    for (machine, is_healthy, blocked) in [("b", false, ""), ("b", true, "c"), ("n", false, ""), ("n", true, "bc")] {
        late(machine, is_healthy, blocked).assert_exempt(NO_WINDOW);
    }
    for (machine, is_healthy, blocked) in [("a", false, ""), ("a", true, "b"), ("b", true, "n"), ("n", true, "ab")] {
        late(machine, is_healthy, blocked).fails("its start on n");
    }
}

#[test]
fn only_a_rebooted_node_may_wait_for_its_lease() {
    let restart = |script: Script| script.health(6, "n", false, "").health(7, "n", true, "");
    let reboot = || restart(cut_off().note(6, Event::PoweredOff { machine: "n".to_owned() }));
    let outage = |script: Script, at| script.health(at, "b", false, "").health(at + 5, "b", true, "");
    restart(cut_off()).run(31, None).fails("its start on n");
    reboot().run(42, None).passes(1);
    reboot().run(43, None).fails("its start on n");
    outage(reboot(), 20).run(60, None).passes(1);
    outage(reboot(), 20).run(61, None).fails("its start on n");
    let recovered = outage(reboot().run(30, Some(44)), 45);
    recovered.job(71, "Complete").fails("its result");
    reboot().job(28, "").job(31, "Failed").fails("has failed on the healthy node");
}

#[test]
fn only_an_outage_of_the_majority_restarts_the_limit() {
    let outage = |server| cut_off().health(25, server, false, "").health(40, server, true, "");
    outage("b").run(60, None).passes(1);
    outage("b").run(61, None).fails("its start on n");
    outage("a").run(31, None).fails("its start on n");
}

#[test]
fn only_an_outage_may_fail_a_job() {
    let failed =
        |script: Script| script.run(11, Some(12)).job(13, "Failed").command(Verb::Watch, [10, 13], false, true);
    failed(cut_off()).fails("has failed on the healthy node");
    failed(cut_off().health(12, "n", false, "")).assert_exempt("an awaited job failed");
}

#[test]
fn a_cron_job_fires_until_it_is_suspended() {
    let ticks = |script: Script, run, suspended| {
        let script = script.write(10, ["CronJob", "c", ""], json!({})).write(run, ["Job", "run", "c"], json!({}));
        script.write(suspended, ["CronJob", "c", ""], json!({"spec": {"suspend": true}}))
    };
    let offset = |millis| cut_off().note(6, Event::ClockOffset { machine: "b".to_owned(), millis });
    ticks(cut_off(), 45, 80).passes(1);
    ticks(cut_off(), 46, 80).fails("its next run");
    ticks(cut_off(), 45, 81).fails("never came");
    ticks(offset(-2_000), 47, 80).passes(1);
    ticks(offset(-2_000), 48, 80).fails("its next run");
    ticks(offset(-60_000), 90, 100).assert_exempt("a clock has jumped");
}

#[test]
fn a_waiting_command_survives_a_fault_and_ends_with_its_job() {
    let finished = || Script::new().health(12, "a", false, "").run(11, Some(50)).job(50, "Complete");
    for verb in [Verb::Watch, Verb::Follow] {
        finished().command(verb, [10, 70], true, false).passes(4);
        finished().command(verb, [10, 71], true, false).fails("took 21");
        finished().command(verb, [10, 100], false, false).fails("never came");
        finished().command(verb, [10, 20], true, false).fails("without doing its work");
        finished().command(verb, [10, 20], false, true).fails("has failed");
        finished().health(15, "b", false, "").command(verb, [10, 20], false, true).assert_exempt(NO_WINDOW);
    }
    finished().health(15, "n", false, "").command(Verb::Follow, [10, 20], false, true).assert_exempt(NO_WINDOW);
    finished().health(15, "n", false, "").command(Verb::Watch, [10, 20], false, true).fails("has failed");
}

#[test]
fn a_write_may_need_repeating_only_soon_after_a_fault() {
    let submit = |during| cut_off().run(11, None).command(Verb::Submit, during, true, true);
    submit([6, 26]).assert_exempt("a write was repeated after a new fault");
    submit([6, 27]).fails("the end of `job submit`");
    submit([26, 27]).fails("has failed");
    cut_off().command(Verb::Submit, [6, 7], true, false).fails("without doing its work");
    cut_off().run(11, None).command(Verb::Cancel, [12, 13], true, false).fails("without doing its work");
}

#[test]
fn all_work_settles_during_an_endless_fault() {
    cut_off().note(100, Event::Settled { is_at_rest: true }).passes(1);
    cut_off().note(100, Event::Settled { is_at_rest: false }).fails("has not come to rest");
}
