//! The attempts of a Job that have files: `job download --list`, and what `--attempt` selects.

use std::collections::HashSet;

use api::indexes::Indexes;
use api::meta::Object;
use api::runs::Run;
use chrono::Utc;
use exit_code::Failure;
use proto::meta_v1::Time;
use proto::raftsman_v1::{ListResultsRequest, PodDirectories, TaskResult};
use transfer::Transfer;

use super::item::{Item, Kind};
use super::progress::{count, size};
use super::{from_node, parameters, remote};
use crate::connection::Session;
use crate::print::Table;
use crate::runs;
use crate::workload::delivery::report;

pub fn item(result: &TaskResult, is_attempt: bool) -> Item {
    let kind = match result {
        TaskResult { checkpoint: Some(_), .. } => Kind::Checkpoint,
        TaskResult { partial: true, .. } => Kind::Partial,
        _ => Kind::Result,
    };
    Item { kind, index: result.index, pod: result.pod.clone(), digest: result.digest.clone(), is_attempt }
}

pub fn is_selected(selected: &Indexes, index: Option<u32>) -> bool {
    selected.is_empty() || index.is_some_and(|index| selected.contains(index.cast_signed()))
}

/// Takes what `--attempt` names, or without it the first attempt that it sees of each index.
pub struct Choice<'a> {
    attempt: Option<&'a str>,
    seen: HashSet<Option<u32>>,
}

impl Choice<'_> {
    pub fn new(attempt: Option<&str>) -> Choice<'_> {
        Choice { attempt, seen: HashSet::new() }
    }

    pub fn takes(&mut self, job: &str, pod: &str, index: Option<u32>) -> bool {
        self.attempt.map_or_else(|| self.seen.insert(index), |name| ["all", job, pod].contains(&name))
    }
}

pub fn warn_of_unlisted(listed: &PodDirectories) {
    if listed.unlisted_nodes > 0 {
        let nodes = count(listed.unlisted_nodes as usize, "node");
        report("Warning", &format!("{nodes} did not respond, and may have more directories"));
    }
}

/// Whether partial results of the selected tasks wait on a node.
pub async fn has_unsent(session: &Session, request: &ListResultsRequest, selected: &Indexes) -> bool {
    let listed = from_node::list(session, &request.job, &request.uid).await.unwrap_or_default();
    let mut unsent = listed.directories.iter().filter(|directory| directory.unsent);
    unsent.any(|directory| is_selected(selected, directory.source.as_ref().and_then(|source| source.index)))
}

/// The run of this Job. It only adds hints, so errors are ignored.
pub async fn run_of(session: &Session, name: &str, uid: &str) -> Option<Run> {
    let job = parameters::find_job(session, name, uid).await.ok()?;
    runs::of_job(session, &job).await.ok()
}

pub async fn list(
    session: &Session,
    transfer: &Transfer,
    request: ListResultsRequest,
    selected: &Indexes,
) -> Result<(), Failure> {
    let (mut rows, mut warnings) = (Vec::new(), HashSet::new());
    let mut add = |item: Item, note: Option<&str>, job: &str, size: String, time: &Option<Time>| {
        let age = api::time::opt(time).map(|time| api::duration::human(Utc::now() - time)).unwrap_or_default();
        let index = item.index.map_or("-".to_owned(), |index| index.to_string());
        let kind = Vec::from_iter([item.kind.name()].into_iter().chain(note)).join(",");
        rows.push((item.index, [index, kind, item.pod, job.to_owned(), size, age]));
    };
    let run = run_of(session, &request.job, &request.uid).await;
    let of_kind = |checkpoints: bool| ListResultsRequest { attempts: !checkpoints, checkpoints, ..request.clone() };
    let mut requests = vec![of_kind(false), of_kind(true)];
    if let Some(success) = run.as_ref().and_then(Run::earlier_success) {
        requests.push(ListResultsRequest {
            job: success.name().to_owned(),
            uid: success.uid().to_owned(),
            ..of_kind(false)
        });
    }
    let mut listed_ids = HashSet::new();
    for request in requests {
        let checkpoints = request.checkpoints;
        let listed = match transfer.results(request).await {
            // The Job does not store this kind.
            Err(transfer::Error::Api(error))
                if error.reason() == "BadRequest" || checkpoints && error.is_not_found() =>
            {
                continue;
            }
            listed => listed.map_err(remote::failure)?,
        };
        if !listed_ids.insert((checkpoints, listed.results_id)) {
            continue;
        }
        listed.warnings.into_iter().filter(|it| warnings.insert(it.clone())).for_each(|it| report("Warning", &it));
        for result in &listed.results {
            let note = result.unmatched.then_some("unmatched");
            add(item(result, true), note, &result.job, size(result.bytes), &result.time);
        }
    }
    let on_nodes = from_node::list(session, &request.job, &request.uid).await;
    let on_nodes = on_nodes.inspect_err(|error| report("Warning", &format!("cannot list the files on nodes: {error}")));
    let on_nodes = on_nodes.unwrap_or_default();
    warn_of_unlisted(&on_nodes);
    for directory in on_nodes.directories.iter().rev().filter(|it| it.unavailable.is_empty()) {
        if let Some(source) = directory.source.as_ref().filter(|source| is_selected(selected, source.index)) {
            let note = directory.unsent.then_some("unsent");
            add(from_node::item(directory, &[], true), note, &source.job, "-".to_owned(), &directory.time);
        }
    }
    if let Some(note) = run.as_ref().and_then(runs::earlier_success_note) {
        report("raftsman", &note);
    }
    if rows.is_empty() {
        eprintln!("Job {} has no files.", request.job);
        return Ok(());
    }
    rows.sort_by_key(|(index, _)| *index);
    let mut table = Table::new(&["INDEX", "KIND", "POD", "JOB", "SIZE", "AGE"]);
    for (_, row) in rows {
        table.row(row);
    }
    print!("{}", table.render());
    Ok(())
}
