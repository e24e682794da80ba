//! The `kube_job_*` series.

use std::collections::HashMap;
use std::sync::Arc;

use api::condition;
use api::job_state::JobState;
use api::meta::Object;
use api::proto::batch_v1::{Job, JobCondition};
use api::time::Instant;
use api::verdict::{Verdict, root_cause};

use super::family::{Family, Sample, label, time, value, verdict};
use super::quota::{self, Class, Selection};
use crate::cache::job_view::JobView;

const CLASS_MAX: usize = 1000;
const OTHER_COMPLETE_MAX: usize = 500;
const OWNERS_MAX: usize = 4;

/// Each class has a limit of its own, so that no flood of one kind of Job hides another.
pub fn select(jobs: &[Arc<JobView>]) -> Selection<'_, JobView> {
    let [mut failed, mut unfinished, mut latest] =
        ["failed_jobs", "unfinished_jobs", "latest_cronjob_runs"].map(|name| Class::new(name, CLASS_MAX));
    let mut complete = Class::new("other_complete_jobs", OTHER_COMPLETE_MAX);
    let mut runs: HashMap<&str, &JobView> = HashMap::new();
    for job in jobs.iter().map(|job| &**job) {
        if job.state == JobState::Failed {
            failed.add(&job.namespace, (false, -seconds(job.ended), job.name.as_str()), job);
        } else if job.state != JobState::Complete {
            // The oldest that have Pods are the ones that may be stuck.
            unfinished.add(&job.namespace, (!job.has_active_pods, seconds(job.created), job.name.as_str()), job);
        } else {
            let mut other = Some(job);
            if let Some(owner) =
                job.owners.iter().find(|owner| owner.controller == Some(true) && owner.kind == "CronJob")
            {
                let is_newer = runs.get(&*owner.uid).is_none_or(|known| newest_first(job) < newest_first(known));
                other = if is_newer { runs.insert(&owner.uid, job) } else { other };
            }
            if let Some(other) = other {
                complete.add(&other.namespace, newest_first(other), other);
            }
        }
    }
    runs.into_values().for_each(|job| latest.add(&job.namespace, newest_first(job), job));
    quota::select([failed, unfinished, latest, complete])
}

fn seconds(at: Option<Instant>) -> i64 {
    at.map_or(0, |at| at.timestamp())
}

fn newest_first(job: &JobView) -> (bool, i64, &str) {
    (false, -seconds(job.created), &job.name)
}

fn condition<'a>(job: &'a Job, kind: &str) -> Option<&'a JobCondition> {
    condition::find(&job.status.as_ref()?.conditions, kind)
}

pub const FAMILIES: &[Family<Job>] = &[
    Family {
        name: "kube_job_info",
        help: "One series for each Job; the value is always 1.",
        samples: |_| value(Some(1)),
    },
    Family {
        name: "kube_job_created",
        help: "Unix time at which the Job was created.",
        samples: |job| time(job.meta().creation_timestamp.as_ref()),
    },
    Family { name: "kube_job_owner", help: "The Job's owners; the labels are empty if it has none.", samples: owners },
    Family {
        name: "kube_job_spec_parallelism",
        help: "The Job's parallelism.",
        samples: |job| value(job.spec.as_ref().and_then(|spec| spec.parallelism)),
    },
    Family {
        name: "kube_job_spec_completions",
        help: "The number of Pods that must succeed.",
        samples: |job| value(job.spec.as_ref().and_then(|spec| spec.completions)),
    },
    Family {
        name: "kube_job_spec_active_deadline_seconds",
        help: "The Job's activeDeadlineSeconds.",
        samples: |job| value(job.spec.as_ref().and_then(|spec| spec.active_deadline_seconds)),
    },
    Family {
        name: "kube_job_status_active",
        help: "The Job's pending and running Pods.",
        samples: |job| value(Some(job.status.as_ref().map_or(0, |status| status.active))),
    },
    Family {
        name: "kube_job_status_ready",
        help: "The Job's ready Pods.",
        samples: |job| value(Some(job.status.as_ref().and_then(|status| status.ready).unwrap_or(0))),
    },
    Family {
        name: "kube_job_status_succeeded",
        help: "The Job's succeeded Pods.",
        samples: |job| value(Some(job.status.as_ref().map_or(0, |status| status.succeeded))),
    },
    Family {
        name: "kube_job_status_failed",
        help: "The Job's failed Pods. Once a Job with failed Pods has failed for one of the reasons BackoffLimitExceeded, \
               DeadlineExceeded and Evicted: 1 for that reason, and 0 for the others.",
        samples: failures,
    },
    Family {
        name: "kube_job_status_start_time",
        help: "Unix time at which the Job started.",
        samples: |job| time(job.status.as_ref().and_then(|status| status.start_time.as_ref())),
    },
    Family {
        name: "kube_job_status_completion_time",
        help: "Unix time at which the Job completed successfully.",
        samples: |job| time(job.status.as_ref().and_then(|status| status.completion_time.as_ref())),
    },
    Family {
        name: "kube_job_status_suspended",
        help: "1 if the Job is suspended, and 0 if it was resumed.",
        samples: |job| value(condition(job, "Suspended").map(|condition| condition.status == "True")),
    },
    Family {
        name: "kube_job_complete",
        help: "1 for the status of the Job's condition Complete, if it has one.",
        samples: |job| statuses(job, "Complete"),
    },
    Family {
        name: "kube_job_failed",
        help: "1 for the status of the Job's condition Failed, if it has one.",
        samples: |job| statuses(job, "Failed"),
    },
    Family {
        name: "raftsman_job_verdict",
        help: "The verdict of a Job that has ended. For Blocked and Skipped, the labels name the root cause. The value is \
               always 1.",
        samples: |job| verdict(Verdict::ended(job), root_cause(job)),
    },
];

fn statuses<'a>(job: &'a Job, kind: &str) -> Vec<Sample<'a>> {
    let Some(condition) = condition(job, kind) else { return Vec::new() };
    let sample = |status| (vec![("condition", status)], condition.status.eq_ignore_ascii_case(status).into());
    ["true", "false", "unknown"].map(sample).into()
}

fn failures(job: &Job) -> Vec<Sample<'_>> {
    const REASONS: [&str; 3] = ["BackoffLimitExceeded", "DeadlineExceeded", "Evicted"];
    let pods = job.status.as_ref().map_or(0, |status| status.failed);
    if pods == 0 {
        return value(Some(0));
    }
    let reason = condition(job, "Failed").map(|condition| condition.reason.as_str());
    let flags = reason.map(|reason| REASONS.map(|known| (vec![("reason", known)], i64::from(known == reason))));
    let is_known = reason.is_some_and(|reason| REASONS.contains(&reason));
    flags.into_iter().flatten().chain((!is_known).then(|| (vec![("reason", "")], pods.into()))).collect()
}

fn owners(job: &Job) -> Vec<Sample<'_>> {
    let references = job.meta().owner_references.iter().take(OWNERS_MAX);
    let is_controller = |flag| if flag == Some(true) { "true" } else { "false" };
    let mut owners: Vec<[&str; 3]> =
        references.map(|owner| [label(&owner.kind), label(&owner.name), is_controller(owner.controller)]).collect();
    // Two references may differ only in their UIDs, and a scrape must not repeat a series.
    owners.sort_unstable();
    owners.dedup();
    if owners.is_empty() {
        owners.push([""; 3]);
    }
    let keys = ["owner_kind", "owner_name", "owner_is_controller"];
    owners.into_iter().map(|values| (keys.into_iter().zip(values).collect(), 1)).collect()
}

#[cfg(test)]
mod tests {
    use api::proto::batch_v1::JobStatus;
    use api::proto::meta_v1::{ObjectMeta, OwnerReference, Time};

    use super::*;

    fn job(name: &str, seconds: i64, result: &str, cron_job: Option<&str>) -> Arc<JobView> {
        let owner = |name: &str| OwnerReference {
            kind: "CronJob".into(),
            name: name.into(),
            uid: name.into(),
            controller: Some(true),
            ..OwnerReference::default()
        };
        let metadata = ObjectMeta {
            name: name.into(),
            creation_timestamp: Some(Time { seconds: Some(seconds), nanos: None }),
            owner_references: cron_job.map(owner).into_iter().collect(),
            ..ObjectMeta::default()
        };
        let conditions = vec![condition::job(result, true, "PodFailurePolicy", "", Default::default())];
        let status = JobStatus { conditions, failed: 2, ..JobStatus::default() };
        Arc::new(JobView::of(Job { metadata: Some(metadata), spec: None, status: Some(status) }))
    }

    #[test]
    fn a_flood_of_complete_jobs_hides_nothing_that_an_alert_needs() {
        let mut jobs = vec![job("failed", 1, "Failed", None), job("stuck", 1, "Suspended", None)];
        jobs.extend(
            [("earlier", 2), ("latest", 3), ("earliest", 1)].map(|(name, at)| job(name, at, "Complete", Some("c"))),
        );
        jobs.extend((0..2000).map(|number| job(&number.to_string(), 10 + number, "Complete", None)));
        let selection = select(&jobs);
        let names: Vec<&str> = selection.objects.iter().map(|job| job.name.as_str()).collect();
        assert_eq!((&names[..4], names.len()), (&["failed", "stuck", "latest", "1999"][..], 503));
        assert_eq!(selection.omitted[3], ("other_complete_jobs", 1502));
    }

    #[test]
    fn another_reason_has_the_number_of_failed_pods_and_equal_owners_are_one_series() {
        let mut failed = (*job("failed", 1, "Failed", Some("c")).read()).clone();
        let values: Vec<(&str, i64)> =
            failures(&failed).into_iter().map(|(labels, value)| (labels[0].1, value)).collect();
        assert_eq!(values, [("BackoffLimitExceeded", 0), ("DeadlineExceeded", 0), ("Evicted", 0), ("", 2)]);
        failed.metadata.as_mut().unwrap().owner_references.extend_from_within(..);
        assert_eq!(owners(&failed).len(), 1);
    }
}
