//! Each Job that finishes or is deleted gets one history record with its result, in the same revision.

use prost::Message;
use proto::raftsman_v1::JobRecord;

use super::replay::{may_have_expired, replay};
use crate::object::Object;
use crate::record::{Findings, Record, Stored};

const HISTORY: &str = "/raftsman.io/history/";

pub fn check(record: &Record, findings: &mut Findings) {
    for branch in &record.branches {
        replay(branch, |step| {
            let namespaces = || step.all("Namespace").filter(|namespace| !namespace.is_deleting());
            for job in
                step.writes("Job").filter(|job| job.finishes_job() || (job.new.is_null() && job.old.result().is_none()))
            {
                if let Some(namespace) = namespaces().find(|it| it.name() == job.old.namespace()) {
                    let recorded =
                        step.raw(&format!("{HISTORY}{}/jobs/{}", namespace.uid(), job.old.uid())).map(result);
                    let expected = job.new.result().filter(|_| !job.new.is_cancelled()).unwrap_or("Cancelled");
                    let holds = recorded.as_deref() == Some(expected);
                    findings.require(holds, step.at, job.key, || format!("{expected}, but recorded as {recorded:?}"));
                } else {
                    findings.exempt("namespace deleted");
                }
            }
            for change in step.changes {
                let Some((namespace, uid)) = change.key.strip_prefix(HISTORY).and_then(|it| it.split_once("/jobs/"))
                else {
                    continue;
                };
                let [old, new] = [&change.before, &change.after].map(|stored| stored.as_deref().map(result));
                let holds = match (&old, &new) {
                    (None, _) => {
                        step.writes("Job").any(|job| job.old.uid() == uid && (job.finishes_job() || job.new.is_null()))
                    }
                    (_, None) if findings.exempts(may_have_expired(record), "clock jump beyond the retention") => {
                        continue;
                    }
                    (_, None) => namespaces().all(|it| it.uid() != namespace),
                    _ => old == new,
                };
                findings
                    .require(holds, step.at, &change.key, || format!("went from {old:?} to {new:?} without a cause"));
            }
        });
    }
}

fn result(stored: &Stored) -> String {
    JobRecord::decode(&*stored.bytes).expect("a record can be decoded").result
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::checkers::replay::fixtures::*;

    #[test]
    fn a_finished_job_must_have_a_record() {
        let writes = [object("Namespace", "", "", json!({})), job("j", "Admitted"), job("j", "Complete")];
        assert_last_violates(super::check, writes, "recorded as None");
    }
}
