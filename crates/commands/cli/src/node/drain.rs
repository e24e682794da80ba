//! `raftsman node drain`: runs [`api::drain`] over gRPC, and waits until the Pods have stopped.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use api::drain::{self, Awaited, Drain, NodeClient, PodRef, Then};
use api::kind::Kind;
use api::maintenance;
use api::status::{self, StatusError};
use clap::Args;
use client::{Group, GroupResult, ListOptions, Write};
use exit_code::Failure;
use pacing::duration;
use proto::batch_v1::Job;
use proto::core_v1::{Node, Pod};
use proto::meta_v1::DeleteOptions;
use tokio::time::Instant;

use super::cordon::CordonArgs;
use crate::failures::Failures;
use crate::report::Report;
use crate::select::Target;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How many Jobs an error names.
const NAMED_MAX: usize = 5;

#[derive(Debug, Args)]
pub struct DrainArgs {
    #[command(flatten)]
    cordon: CordonArgs,
    /// How long to wait for the Pods of each node to finish or terminate, such as 90s or 1h30m; 0 means no limit
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = duration::parse)]
    timeout: Duration,
    /// Seconds that each Pod gets to terminate [default: the Pod's terminationGracePeriodSeconds, also selected by -1]
    #[arg(long, value_name = "SECONDS", allow_negative_numbers = true, value_parser = clap::value_parser!(i64).range(-1..))]
    grace_period: Option<i64>,
    /// Also evict the Pods that would not run again. Their Jobs or tasks fail
    #[arg(long, overrides_with = "force")]
    force: bool,
    /// kubectl needs these flags for what this command always does.
    #[arg(
        long = "ignore-daemonsets",
        alias = "delete-emptydir-data",
        hide = true,
        id = "kubectl",
        overrides_with = "kubectl"
    )]
    _kubectl: bool,
}

pub async fn run(args: DrainArgs) -> Result<(), Failure> {
    let (targets, mut report) = args.cordon.action.start::<Node>().await?;
    let (mut found, mut failures) = (Vec::new(), Failures::default());
    for target in targets {
        found.extend(failures.check(target.get().await)?.map(|_| target));
    }
    let targets = failures.all_or_nothing(found, "No node was drained.")?;
    // All first, so that no replacement Pod lands on a node that is drained next.
    let (mut cordoned, mut drains) = (Vec::new(), HashMap::new());
    let options = drain::Options { grace_period_seconds: args.grace_period, force: args.force };
    for target in targets {
        let remote = Remote { target, args: &args.cordon, is_dry_run: report.is_dry_run, has_changed: false };
        let Some(drain) = report.failures.check(Drain::begin(remote, options).await)? else { continue };
        let Remote { target, has_changed, .. } = drain.client();
        let node = target.get().await?;
        if *has_changed {
            report.progress(&node, &maintenance::describe_cordon(&node).unwrap_or_default());
        }
        cordoned.push(Target::listed(&target.session, node));
        drains.insert(target.name.clone(), drain);
    }
    let act = async |target: &Target<Node>, report: &mut Report<Node>| -> Result<(), Failure> {
        let drain = drains.get_mut(&target.name).expect("each cordoned node has a drain");
        let node = match args.cordon.at.filter(|_| !report.is_dry_run) {
            Some(start) => await_cordon(target, start).await?,
            None => target.get().await?,
        };
        evict_and_wait(drain, &target.name, args.timeout, report).await?;
        report.done(node, "drained");
        Ok(())
    };
    report.each(&cordoned, act).await
}

/// Waits until a planned cordon has started. Meanwhile it may be postponed or cancelled.
async fn await_cordon(Target { session, name, .. }: &Target<Node>, start: api::time::Instant) -> Result<Node, Failure> {
    if let Ok(left) = (start - chrono::Utc::now()).to_std() {
        eprintln!(
            "Waiting until {} to evict. If you interrupt this, only the cordon starts then.",
            api::time::rfc3339(start)
        );
        tokio::time::sleep(left).await;
    }
    loop {
        let node: Node = session.client.get("", name).await?;
        if maintenance::is_cordoned(&node) {
            return Ok(node);
        }
        if maintenance::cordon_start(&node).is_none() {
            return Err(Failure::Failed(uncordoned(name)));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn uncordoned(node: &str) -> String {
    format!("node {node} was not drained, because it has been uncordoned")
}

async fn evict_and_wait(
    drain: &mut Drain<Remote<'_>>,
    name: &str,
    timeout: Duration,
    report: &mut Report<Node>,
) -> Result<(), Failure> {
    let (deadline, suffix) = (Instant::now() + timeout, if report.is_dry_run { " (dry run)" } else { "" });
    let mut named = BTreeSet::new();
    loop {
        let round = drain.round(chrono::Utc::now()).await?;
        round.evicted.iter().for_each(|pod| report.message(&format!("pod/{pod} evicted{suffix}")));
        for awaited in &round.awaited {
            if named.insert(awaited.clone()) {
                eprintln!("Waiting for work that only --force evicts: {awaited}{suffix}");
            }
        }
        round.check(name, Then::Repeat).map_err(|error| client::Error::Api { status: error.into_status().into() })?;
        let Some(first) = round.pods.first().filter(|_| !report.is_dry_run) else { return Ok(()) };
        if !timeout.is_zero() && Instant::now() >= deadline {
            return Err(Failure::Failed(format!(
                "timed out after {timeout:?}: node {name} still has {} Pod(s), {}",
                round.pods.len(),
                remedy(first, &round.awaited)
            )));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// What holds up a drain, and how to go on.
fn remedy(pod: &PodRef, awaited: &BTreeSet<Awaited>) -> String {
    if awaited.is_empty() {
        return format!("including {pod}; run the command again, or set --grace-period");
    }
    let mut names: Vec<String> = awaited.iter().take(NAMED_MAX).map(Awaited::to_string).collect();
    if awaited.len() > NAMED_MAX {
        names.push(format!("and {} more", awaited.len() - NAMED_MAX));
    }
    format!(
        "and stays cordoned: {}. Wait longer with --timeout (0 means no limit), or end that work with --force",
        names.join("; ")
    )
}

/// A node behind the gRPC API. That has no Eviction, so a Pod is deleted with the condition that an eviction sets.
struct Remote<'a> {
    args: &'a CordonArgs,
    /// After the cordon, it has the node as that left it.
    target: Target<Node>,
    is_dry_run: bool,
    /// The node was not cordoned before.
    has_changed: bool,
}

impl NodeClient for Remote<'_> {
    type Error = client::Error;

    async fn cordon(&mut self) -> Result<(), client::Error> {
        let (node, has_changed) = self.args.apply(&self.target, self.is_dry_run).await?;
        (self.target.listed, self.has_changed) = (Some(node), has_changed);
        Ok(())
    }

    async fn pods(&self) -> Result<Vec<Pod>, client::Error> {
        let options = ListOptions { field_selector: drain::pod_selector(&self.target.name), ..ListOptions::default() };
        let (client, name) = (&self.target.session.client, &self.target.name);
        let pods = client.list::<Pod>(options).await?.items;
        // It is read after the Pods, so none that was scheduled since an uncordon is evicted.
        match client.get::<Node>("", name).await {
            Ok(node) if !self.is_dry_run && !maintenance::is_cordoned(&node) => {
                let status = status::failure(409, "Conflict", uncordoned(name)).into_status().into();
                Err(client::Error::Api { status })
            }
            Err(error) if !error.is_not_found() => Err(error),
            _ => Ok(pods),
        }
    }

    async fn jobs(&self, names: &[(&str, &str)]) -> Vec<Result<Job, StatusError>> {
        let client = &self.target.session.client;
        let reads = names.iter().map(|(namespace, name)| client.get::<Job>(namespace, name));
        let as_status = |error: client::Error| match error {
            client::Error::Api { status } => StatusError::from_status(*status),
            error => status::timeout(error, 0),
        };
        futures::future::join_all(reads).await.into_iter().map(|job| job.map_err(as_status)).collect()
    }

    async fn evict(
        &self,
        evictions: Vec<(&PodRef, DeleteOptions)>,
    ) -> Result<Vec<Result<(), StatusError>>, client::Error> {
        if self.is_dry_run {
            return Ok(evictions.iter().map(|_| Ok(())).collect());
        }
        let group = |(pod, options): (&PodRef, DeleteOptions)| {
            let delete = Write::delete(Pod::INFO, &pod.namespace, &pod.name, options);
            let writes = vec![delete.because(api::drain::EVICTION, "raftsman node drain: evicting")];
            Group { writes, ..Group::default() }
        };
        let result = |result| match result {
            GroupResult::Committed { .. } => Ok(()),
            GroupResult::Refused { status, .. } => Err(StatusError::from_status(*status)),
            GroupResult::Unknown { error } => Err(status::timeout(error, 0)),
        };
        let groups = evictions.into_iter().map(group).collect();
        Ok(self.target.session.client.commit(groups).await?.into_iter().map(result).collect())
    }
}
