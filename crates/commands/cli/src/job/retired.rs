//! Finds retired Jobs. Each is as its record has it, without the Pod template.

use std::collections::HashSet;

use api::meta::Object;
use client::Client;
use exit_code::Failure;
use proto::batch_v1::Job;
use proto::raftsman_v1::HistoryListRequest;

use super::tries;
use crate::select::{Selection, Target};

const PAGE: u32 = 1000;

/// The retired Job of this name and its retries, newest first.
pub async fn attempts(client: &Client, namespace: &str, name: &str) -> Result<Vec<Job>, client::Error> {
    let request = HistoryListRequest { namespace: namespace.into(), name: name.into(), ..Default::default() };
    let records = tries::if_recorded(client.job_history(request).await)?.unwrap_or_default().records;
    Ok(records.into_iter().take_while(|record| record.retired).filter_map(|record| record.job).collect())
}

/// Adds retired Jobs to what `-l` and `--all` select. Otherwise a sweep would succeed once its failures are retired.
pub async fn targets(selection: &Selection<Job>) -> Result<Vec<Target<Job>>, Failure> {
    // First, so that a Job that is retired in between is found twice instead of not at all.
    let (mut targets, filter) = (selection.targets().await?, &selection.filter);
    if !filter.names.is_empty() {
        return Ok(targets);
    }
    let session = filter.connection.open()?;
    let live: HashSet<String> = targets.iter().flat_map(|it| &it.listed).map(|job| job.uid().to_owned()).collect();
    let mut request = HistoryListRequest {
        namespace: session.namespace.clone(),
        all_namespaces: filter.spans_namespaces(),
        label_selector: filter.selector.clone().unwrap_or_default(),
        limit: PAGE,
        ..HistoryListRequest::default()
    };
    while let Some(page) = tries::if_recorded(session.client.job_history(request.clone()).await)? {
        let jobs = page.records.into_iter().filter(|record| record.retired).filter_map(|record| record.job);
        targets.extend(jobs.filter(|job| !live.contains(job.uid())).map(|job| Target::listed(&session, job)));
        request.r#continue = page.r#continue;
        if request.r#continue.is_empty() {
            break;
        }
    }
    if targets.len() > live.len() {
        eprintln!("raftsman: selected Jobs that were retired: {}; using their records", targets.len() - live.len());
        targets.sort_by(|a, b| (&a.session.namespace, &a.name).cmp(&(&b.session.namespace, &b.name)));
    }
    Ok(targets)
}
