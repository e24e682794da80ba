//! Recorded usage never exceeds the requests of the Pods times the time for which they held a node. Without faults it equals
//! that, in each queue.

use std::collections::BTreeMap;
use std::time::Duration;

use prost::Message;
use proto::raftsman_v1::UsageRecord;

use super::replay::{clock_errors, replay};
use crate::object::Object;
use crate::record::{Event, Findings, Record};

/// After a Pod's end.
pub const RECORDED_WITHIN: Duration = Duration::from_secs(10);
const RECORDS: &str = "/raftsman.io/usage/days/";

/// In CPU-seconds.
#[derive(Default)]
struct Account {
    used: f64,
    recorded: f64,
    tolerance: f64,
}

pub fn check(record: &Record, findings: &mut Findings) {
    // A restore undoes records, and brings back Pods that have ended.
    let Some(branch) = record.branches.first() else { return };
    record.branches.iter().skip(1).for_each(|_| findings.exempt("whole branch: restore"));
    let has_faults = record.journal.iter().any(|entry| matches!(entry.event, Event::Fault { .. }));
    let group = |namespace: &str, queue: &str| format!("{namespace}/{}", if has_faults { "*" } else { queue });
    let (behind, ahead) = clock_errors(record, branch.ended);
    // The leader sees a Pod start and end a little later than the observer does.
    let seconds_per_pod = if has_faults { (3 + behind + ahead) as f64 } else { 0.1 };

    let mut pods = BTreeMap::new();
    replay(branch, |step| {
        for pod in step.writes("Pod") {
            if pod.old.node().is_empty() && !pod.new.node().is_empty() {
                let queue = step.job_of(pod.new).map_or("", |job| job.text("status.queue.admission.clusterQueue"));
                pods.insert(pod.new.uid(), (group(pod.new.namespace(), queue), pod.new.cpus(), step.at..branch.ended));
            } else if pod.old.is_live() && (pod.new.is_null() || !pod.new.is_live()) {
                pods.entry(pod.old.uid()).and_modify(|(_, _, held)| held.end = step.at);
            }
        }
    });
    let is_complete = !has_faults && pods.values().all(|(_, _, held)| held.end + RECORDED_WITHIN <= branch.ended);
    let mut accounts = BTreeMap::<String, Account>::new();
    for (group, cpus, held) in pods.into_values() {
        let account = accounts.entry(group).or_default();
        account.used += cpus as f64 * (held.end - held.start).as_secs_f64();
        account.tolerance += cpus as f64 * seconds_per_pod;
    }
    for (_, stored) in branch.last.iter().filter(|(key, _)| key.starts_with(RECORDS)) {
        let day = UsageRecord::decode(&*stored.bytes).expect("a record can be decoded");
        for row in day.rows {
            accounts.entry(group(&day.namespace, &row.queue)).or_default().recorded += row.cpu_seconds;
        }
    }
    for (group, Account { used, recorded, tolerance }) in accounts {
        let may_be_low = findings.exempts(!is_complete, "lower bound: faults or recent Pods");
        let holds = recorded <= used + tolerance && (may_be_low || recorded >= used - tolerance);
        findings.require(holds, branch.ended, &group, || {
            format!("used {used:.1} CPU-seconds, but {recorded:.1} are recorded")
        });
    }
}

#[cfg(test)]
mod tests {
    use proto::raftsman_v1::UsageRow;
    use serde_json::json;

    use super::*;
    use crate::checkers::replay::fixtures::object;
    use crate::checkers::test_records::{history, violations};
    use crate::record::{Entry, Stored};

    #[test]
    fn only_a_fault_may_lose_usage_and_nothing_may_add_any() {
        for (cpu_seconds, has_fault, expected) in [(20.0, false, 0), (19.0, false, 1), (9.0, true, 0), (40.0, true, 1)]
        {
            let (mut record, at) = (history("", &[]), Duration::from_secs);
            let spec = json!({"nodeName": "n", "containers": [{"resources": {"requests": {"cpu": "2"}}}]});
            let day = UsageRecord { rows: vec![UsageRow { cpu_seconds, ..Default::default() }], ..Default::default() };
            let day = (RECORDS.to_owned(), Some(Stored::new(&day.encode_to_vec())));
            record.branches[0].push(at(0), [object("Pod", "p", "", json!({"spec": spec}))]);
            record.branches[0].push(at(10), [("p".to_owned(), None), day]);
            let event = Event::Fault { kind: "kill", detail: String::new() };
            record.journal.extend(has_fault.then_some(Entry { at: at(5), event }));
            assert_eq!(violations(check, &record), expected);
        }
    }
}
