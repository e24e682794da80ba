//! The `kube_cronjob_*` series, and the results of runs, which outlive their Jobs in the CronJob's status.

use std::sync::Arc;

use api::meta::Object;
use api::proto::batch_v1::CronJob;
use api::schedule::{self, Schedule};
use api::verdict::Verdict;
use api::{cron_health, cron_records};

use super::family::{Family, Sample, label, time, value, verdict};
use super::quota::{self, Class, Selection};
use crate::cache::packed::PackedCronJob;

const CLASS_MAX: usize = 1000;

/// Decodes none of them, because there may be very many.
pub fn select(cron_jobs: &[Arc<PackedCronJob>]) -> Selection<'_, PackedCronJob> {
    let [mut failing, mut others] = ["failing_cronjobs", "other_cronjobs"].map(|name| Class::new(name, CLASS_MAX));
    for cron_job in cron_jobs {
        let class = if cron_job.last_run_failed { &mut failing } else { &mut others };
        class.add(&cron_job.view.namespace, cron_job.view.name.as_str(), &**cron_job);
    }
    quota::select([failing, others])
}

pub const FAMILIES: &[Family<CronJob>] = &[
    Family { name: "kube_cronjob_info", help: "One series for each CronJob; the value is always 1.", samples: info },
    Family {
        name: "kube_cronjob_created",
        help: "Unix time at which the CronJob was created.",
        samples: |cron_job| time(cron_job.meta().creation_timestamp.as_ref()),
    },
    Family {
        name: "kube_cronjob_metadata_resource_version",
        help: "The CronJob's resourceVersion.",
        samples: |cron_job| value(cron_job.resource_version().parse::<i64>().ok()),
    },
    Family {
        name: "kube_cronjob_spec_suspend",
        help: "1 if the CronJob is suspended, otherwise 0.",
        samples: |cron_job| value(cron_job.spec.as_ref().map(|spec| spec.suspend == Some(true))),
    },
    Family {
        name: "kube_cronjob_spec_starting_deadline_seconds",
        help: "The CronJob's startingDeadlineSeconds.",
        samples: |cron_job| value(cron_job.spec.as_ref().and_then(|spec| spec.starting_deadline_seconds)),
    },
    Family {
        name: "kube_cronjob_spec_successful_job_history_limit",
        help: "The number of complete Jobs that the CronJob keeps.",
        samples: |cron_job| value(cron_job.spec.as_ref().and_then(|spec| spec.successful_jobs_history_limit)),
    },
    Family {
        name: "kube_cronjob_spec_failed_job_history_limit",
        help: "The number of failed Jobs that the CronJob keeps.",
        samples: |cron_job| value(cron_job.spec.as_ref().and_then(|spec| spec.failed_jobs_history_limit)),
    },
    Family {
        name: "kube_cronjob_status_active",
        help: "The CronJob's active Jobs.",
        samples: |cron_job| value(Some(cron_job.status.as_ref().map_or(0, |status| status.active.len() as i64))),
    },
    Family {
        name: "kube_cronjob_status_last_schedule_time",
        help: "Unix time for which the latest started run was scheduled.",
        samples: |cron_job| time(cron_job.status.as_ref().and_then(|status| status.last_schedule_time.as_ref())),
    },
    Family {
        name: "kube_cronjob_status_last_successful_time",
        help: "Unix time at which a run last completed successfully.",
        samples: |cron_job| time(cron_job.status.as_ref().and_then(|status| status.last_successful_time.as_ref())),
    },
    Family {
        name: "kube_cronjob_next_schedule_time",
        help: "Unix time at which the next run is due, including jitter. It is in the past while a run is late, and absent \
               while the CronJob is suspended.",
        samples: |cron_job| value(next_due(cron_job)),
    },
    Family {
        name: "raftsman_cronjob_last_run_failed",
        help: "1 if the verdict that decides the CronJob's health is Failed, Blocked, Replaced or Rejected, otherwise 0. It \
               outlives the Job.",
        samples: |cron_job| value(cron_health::verdict(cron_job).map(Verdict::is_failure)),
    },
    Family {
        name: "raftsman_cronjob_verdict",
        help: "The verdict that decides the CronJob's health: that of its latest scheduled time with a final one. For \
               Blocked and Skipped, the labels name the root cause. The value is always 1.",
        samples: |cron_job| verdict(cron_health::verdict(cron_job), cron_health::root_cause(cron_job)),
    },
    Family {
        name: "raftsman_cronjob_last_failure_timestamp_seconds",
        help: "Unix time of the latest failure among the runs in the CronJob's status.runs.",
        samples: |cron_job| {
            let mut runs = cron_job.status.iter().flat_map(|status| &status.runs);
            time(runs.rfind(|run| cron_records::kind(run).is_failure()).and_then(|run| run.finish_time.as_ref()))
        },
    },
    Family {
        name: "raftsman_cronjob_scheduled_runs_total",
        help: "Scheduled runs, by outcome: started, missed, or skipped (because earlier runs were still active).",
        samples: outcomes,
    },
];

fn info(cron_job: &CronJob) -> Vec<Sample<'_>> {
    let Some(spec) = &cron_job.spec else { return Vec::new() };
    let labels = vec![
        ("schedule", label(&spec.schedule)),
        ("concurrency_policy", spec.concurrency_policy.as_str()),
        ("timezone", label(spec.time_zone.as_deref().unwrap_or("local"))),
    ];
    vec![(labels, 1)]
}

/// The first scheduled time that has been neither started nor given up. Times before a resume do not count as late.
fn next_due(cron_job: &CronJob) -> Option<i64> {
    let spec = cron_job.spec.as_ref().filter(|spec| spec.suspend != Some(true))?;
    let resumed = cron_job.status.as_ref().and_then(|status| api::time::opt(&status.resumed_time));
    let next = Schedule::of(cron_job).ok()?.next_after(schedule::settled(cron_job).max(resumed)?)?;
    let is_scheduled = api::time::opt(&spec.stop_after).is_none_or(|stop| next <= stop);
    is_scheduled.then(|| next.timestamp() + schedule::jitter(cron_job).num_seconds())
}

fn outcomes(cron_job: &CronJob) -> Vec<Sample<'_>> {
    let counts = cron_job.status.as_ref().and_then(|status| status.counts.as_ref());
    let counts = counts.map_or([0; 3], |counts| [counts.started, counts.missed, counts.skipped]);
    let outcomes = ["started", "missed", "skipped"].into_iter().zip(counts);
    outcomes.map(|(outcome, count)| (vec![("outcome", outcome)], count)).collect()
}

#[cfg(test)]
mod tests {
    use api::proto::batch_v1::{CronJobSpec, CronJobStatus};
    use api::proto::meta_v1::Time;

    use super::*;

    #[test]
    fn the_next_time_follows_the_last_run_unless_the_cron_job_was_paused_or_has_ended() {
        let hour = |hours: i64| Some(Time { seconds: Some(hours * 3600), nanos: None });
        let next = |suspend, stop_after, resumed_time| {
            let spec = CronJobSpec { schedule: "@hourly".into(), suspend, stop_after, ..CronJobSpec::default() };
            let status = CronJobStatus { last_schedule_time: hour(1), resumed_time, ..CronJobStatus::default() };
            let cron_job = CronJob { metadata: Some(Default::default()), spec: Some(spec), status: Some(status) };
            next_due(&cron_job).map(|seconds| seconds / 3600)
        };
        assert_eq!([next(None, None, None), next(Some(false), None, hour(7))], [Some(2), Some(8)]);
        assert_eq!([next(Some(true), None, None), next(None, hour(1), None)], [None, None]);
    }
}
