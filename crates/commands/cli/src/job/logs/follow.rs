//! `job logs --follow`: reads every run of every Pod that the Job has or gets, until the Job has ended.

use std::collections::HashSet;
use std::convert::Infallible;
use std::pin::pin;

use api::job_state::JobState;
use api::meta::Object;
use client::watch::{Event, WatchOptions};
use exit_code::Failure;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use proto::batch_v1::Job;
use proto::core_v1::Pod;
use tokio::sync::mpsc;

use super::console::Console;
use super::read::{Outage, Outcome, RETRY_AFTER, read};
use super::schedule::Schedule;
use super::{Labels, Options, Tally, archive, earlier, list_pods, print_parts, select};
use crate::connection::Session;
use crate::job::{obstacles, tries};
use crate::workload::delivery::report;

/// A Pod, and whether it has been deleted.
type Change = (Pod, bool);

pub async fn follow(session: &Session, args: &Options, job: Job, console: &Console) -> Result<(), Failure> {
    let at_once = job.spec.as_ref().and_then(|spec| spec.completions.or(spec.parallelism));
    let has_several_pods = at_once > Some(1) && args.index.is_none();
    let known = inventory(session, &job, args).await?;
    let mut tally = Tally::new(args, &known);
    let kept = earlier::kept_tasks(session, args, &job, &known).await?;
    print_parts(session, args, &kept, has_several_pods, console, &mut tally).await?;
    let (mut schedule, notes) = Schedule::new(args.filter(), !has_several_pods, known, args.tail());
    notes.iter().for_each(|note| report("raftsman", note));
    let (sender, mut changes) = mpsc::unbounded_channel();
    let mut tracking = pin!(track(session, args, &job, sender));
    let (mut reading, mut end) = (FuturesUnordered::new(), None);
    let mut is_inventory_final = JobState::of(&job).is_finished();
    let (mut incomplete, mut lost) = (Vec::new(), HashSet::new());
    let mut labels = Labels::new(session, &job);
    let end = loop {
        while let Ok((pod, is_deleted)) = changes.try_recv() {
            lost.extend(name_if_lost(&pod));
            schedule.update(pod, is_deleted);
        }
        let due = schedule.due();
        due.notes.iter().for_each(|note| report("raftsman", note));
        for (key, request, run) in due.reads {
            let request = args.complete(request);
            let prefix = labels.prefix(args.source(has_several_pods, &request), run.as_ref().and_then(|run| run.index));
            let mut writer = console.writer(prefix.await);
            writer.pod = args.separate_streams.then(|| request.pod.clone());
            reading.push(async move { (key, request.pod.clone(), read(&session.client, request, run, writer).await) });
        }
        if let Some(End::Finished(finished)) = &end
            && reading.is_empty()
            && !std::mem::replace(&mut is_inventory_final, true)
            && may_have_missed_pods(&schedule, finished)
        {
            let known = inventory(session, finished, args).await?;
            tally.is_doubtful |= known.is_doubtful;
            known.pods.into_iter().for_each(|pod| schedule.update(pod, false));
            continue;
        }
        if let Some(end) = end.take_if(|_| reading.is_empty()) {
            break end;
        }
        tokio::select! {
            ended = &mut tracking, if end.is_none() => end = Some(ended?),
            Some((pod, is_deleted)) = changes.recv() => {
                lost.extend(name_if_lost(&pod));
                schedule.update(pod, is_deleted);
            }
            Some((key, pod, outcome)) = reading.next() => {
                schedule.finish(&key);
                incomplete.extend(matches!(outcome, Ok(Outcome::Incomplete)).then_some(pod));
                tally.add(outcome?);
            }
        }
    };
    tally.incomplete -= incomplete.iter().filter(|pod| console.excuses_lost_attempts && lost.contains(*pod)).count();
    tally.pods = schedule.pods_seen();
    // A Job with a TTL may finish and be deleted between two polls, and have no record.
    let has_ttl = job.spec.as_ref().is_some_and(|spec| spec.ttl_seconds_after_finished.is_some());
    match end {
        End::Finished(finished) => tally.conclude(&finished),
        End::Deleted if JobState::of(&job).is_finished() => tally.conclude(&job),
        End::Deleted if has_ttl => {
            report("raftsman", &format!("Job {} was deleted", job.name()));
            tally.conclude(&job)
        }
        End::Deleted => Err(Failure::Failed(format!("Job {} was deleted before it finished", job.name()))),
    }
}

/// Waits out an outage, like every other step of following.
async fn inventory(session: &Session, job: &Job, args: &Options) -> Result<archive::Inventory, client::Error> {
    let mut outage = Outage::default();
    loop {
        match archive::inventory(session, job, args.index).await {
            Err(error) if outage.tolerates(&error) => tokio::time::sleep(RETRY_AFTER).await,
            listed => return listed,
        }
    }
}

/// The name of a Pod that has failed with its node.
fn name_if_lost(pod: &Pod) -> Option<String> {
    api::requeue::node_failure(pod.spec.as_ref()?, pod.status.as_ref()?).map(|_| pod.name().to_owned())
}

/// Pods can finish and be deleted while the watch is interrupted, as it is when stdout blocks for long.
fn may_have_missed_pods(schedule: &Schedule, job: &Job) -> bool {
    let Some(status) = &job.status else { return false };
    let counted = usize::try_from(status.succeeded).unwrap_or(0) + api::log_run::failed_pods(job);
    // The Pods that a suspension has stopped were seen, but are not counted.
    schedule.has_open_pods() || schedule.pods_seen() < counted || status.earlier_run_seconds > 0
}

enum End {
    Finished(Box<Job>),
    Deleted,
}

/// Sends the changes of the Job's Pods until the Job has ended, and then their final state.
async fn track(
    session: &Session,
    args: &Options,
    job: &Job,
    changes: mpsc::UnboundedSender<Change>,
) -> Result<End, client::Error> {
    let (end, pods) = tokio::select! {
        ended = wait_for_end(session, args, job) => ended?,
        never = watch_pods(session, job, &changes) => match never {},
    };
    // The receiver outlives this function.
    pods.into_iter().for_each(|pod| drop(changes.send((pod, false))));
    Ok(end)
}

async fn wait_for_end(session: &Session, args: &Options, job: &Job) -> Result<(End, Vec<Pod>), client::Error> {
    let recorded = async || {
        let end = tries::recorded_end(&session.client, job).await;
        end.map(|end| end.map_or(End::Deleted, |finished| End::Finished(Box::new(finished))))
    };
    let mut warnings = obstacles::Warnings::default();
    let mut poll = async || {
        let end = match session.client.get::<Job>(&session.namespace, job.name()).await {
            Ok(current) if current.uid() != job.uid() => recorded().await?,
            Ok(current) if JobState::of(&current).is_finished() => End::Finished(Box::new(current)),
            Ok(current) => {
                if !args.omits_obstacles {
                    warnings.check(&current, job.name());
                }
                return Ok(None);
            }
            Err(error) if error.is_not_found() => recorded().await?,
            Err(error) => return Err(error),
        };
        // The order matters: a list that is made after the Job has ended misses no Pod.
        Ok(Some((end, list_pods(session, job).await?)))
    };
    let mut outage = Outage::default();
    loop {
        match poll().await {
            Ok(Some(ended)) => return Ok(ended),
            Ok(None) => outage.end(),
            Err(error) if outage.tolerates(&error) => {}
            Err(error) => return Err(error),
        }
        tokio::time::sleep(RETRY_AFTER).await;
    }
}

/// A watch also shows a run that lives for only a moment. It never fails, because [`wait_for_end`] reports an outage.
async fn watch_pods(session: &Session, job: &Job, changes: &mpsc::UnboundedSender<Change>) -> Infallible {
    let send = |pod: Pod, is_deleted| {
        if select::is_owned(&pod, job) {
            drop(changes.send((pod, is_deleted)));
        }
    };
    let (namespace, label_selector) = (session.namespace.clone(), select::selector(job));
    let options = WatchOptions { namespace, label_selector, ..WatchOptions::default() };
    loop {
        if let Ok(mut watch) = session.client.watch::<Pod>(options.clone()).await {
            while let Ok(Some(batch)) = watch.next().await {
                for event in batch.events {
                    match event {
                        Event::Added(pod) | Event::Modified(pod) => send(*pod, false),
                        Event::Deleted(pod) => send(*pod, true),
                        Event::Bookmark { .. } => {}
                    }
                }
            }
        }
        tokio::time::sleep(RETRY_AFTER).await;
    }
}
