//! `raftsman node drain`: as `kubectl drain` does it, before a machine is serviced.
//!
//! Cordon first, so that nothing new comes. Then all Pods are deleted, each with its own grace period and marked as disrupted, so
//! that people and controllers can tell it from a failure of its own. Then wait until the agent has ended them all.

use std::time::Duration;

use api::kind::Kind;
use clap::Args;
use client::{Client, Group, GroupResult, ListOptions, Write};
use exit_code::Failure;
use pacing::duration;
use proto::core_v1::{Node, Pod};
use proto::meta_v1::{DeleteOptions, ObjectMeta, Preconditions};
use tokio::time::Instant;

use super::cordon;
use crate::failures::Failures;
use crate::report::{ActionArgs, Report};
use crate::select::Target;

const LOOK_EVERY: Duration = Duration::from_millis(500);

#[derive(Debug, Args)]
pub struct DrainArgs {
    #[command(flatten)]
    action: ActionArgs<Node>,
    /// How long to wait for the Pods of each node to terminate, such as 90s or 1h30m; 0 means no limit
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = duration::parse)]
    timeout: Duration,
    /// Seconds that each Pod gets to terminate [default: the Pod's terminationGracePeriodSeconds, also selected by -1]
    #[arg(long, value_name = "SECONDS", allow_negative_numbers = true, value_parser = clap::value_parser!(i64).range(-1..))]
    grace_period: Option<i64>,
    /// kubectl needs these flags for what this command always does.
    #[arg(long = "force", aliases = ["ignore-daemonsets", "delete-emptydir-data"], hide = true, id = "force", overrides_with = "force")]
    _force: bool,
}

pub async fn run(args: DrainArgs) -> Result<(), Failure> {
    let (targets, mut report) = args.action.start::<Node>().await?;
    let (mut found, mut failures) = (Vec::new(), Failures::default());
    for target in targets {
        found.extend(failures.check(target.get().await)?.map(|_| target));
    }
    let targets = failures.all_or_nothing(found, "No node was drained.")?;
    // All first, so that no replacement Pod lands on a node that is drained next.
    let mut cordoned = Vec::new();
    for target in targets {
        let Some((node, changed)) = report.failures.check(cordon::set(&target, true, report.is_dry_run).await)? else {
            continue;
        };
        if changed {
            report.progress(&node, "cordoned");
        }
        cordoned.push(Target::listed(&target.session, node));
    }
    report.each(&cordoned, async |target, report| drain(target, &args, report).await).await
}

async fn drain(target: &Target<Node>, args: &DrainArgs, report: &mut Report<Node>) -> Result<(), Failure> {
    let (client, name) = (&target.session.client, &target.name);
    let deadline = Instant::now() + args.timeout;
    loop {
        let pods = pods(client, name).await?;
        let Some(first) = pods.first() else { break };
        let alive: Vec<&ObjectMeta> = pods.iter().map(meta).filter(|pod| pod.deletion_timestamp.is_none()).collect();
        if report.is_dry_run {
            alive.iter().for_each(|pod| report.message(&format!("pod/{} evicted (dry run)", shown(pod))));
            break;
        }
        if !args.timeout.is_zero() && Instant::now() >= deadline {
            return Err(Failure::Failed(format!(
                "timed out after {:?}: node {name} still has {} Pod(s), including {}; run the command again, or set \
                 --grace-period",
                args.timeout,
                pods.len(),
                shown(meta(first))
            )));
        }
        evict(client, alive, args.grace_period.filter(|seconds| *seconds >= 0), report).await?;
        tokio::time::sleep(LOOK_EVERY).await;
    }
    report.done(target.get().await?, "drained");
    Ok(())
}

/// The Pods of a node that have not ended.
async fn pods(client: &Client, node: &str) -> Result<Vec<Pod>, Failure> {
    let field_selector = format!("spec.nodeName={node},status.phase!=Succeeded,status.phase!=Failed");
    let options = ListOptions { field_selector, ..ListOptions::default() };
    Ok(client.list::<Pod>(options).await?.items)
}

/// Ends Pods; one that is gone or can't be reached is looked at again in the next round.
async fn evict(
    client: &Client,
    pods: Vec<&ObjectMeta>,
    grace_period_seconds: Option<i64>,
    report: &mut Report<Node>,
) -> Result<(), Failure> {
    let group = |pod: &&ObjectMeta| {
        let preconditions = Some(Preconditions { uid: Some(pod.uid.clone()), ..Preconditions::default() });
        let options = DeleteOptions { grace_period_seconds, preconditions, ..DeleteOptions::default() };
        let delete = Write::delete(Pod::INFO, &pod.namespace, &pod.name, options);
        let writes = vec![delete.because("EvictionByEvictionAPI", "raftsman node drain: evicting")];
        Group { writes, ..Group::default() }
    };
    let results = client.commit(pods.iter().map(group).collect()).await?;
    for (pod, result) in pods.into_iter().zip(results) {
        match result {
            GroupResult::Committed { .. } => report.message(&format!("pod/{} evicted", shown(pod))),
            GroupResult::Refused { status, .. } if !["Conflict", "NotFound"].contains(&status.reason.as_str()) => {
                return Err(client::Error::Api { status }.into());
            }
            GroupResult::Refused { .. } | GroupResult::Unknown { .. } => {}
        }
    }
    Ok(())
}

fn meta(pod: &Pod) -> &ObjectMeta {
    static NONE: std::sync::LazyLock<ObjectMeta> = std::sync::LazyLock::new(ObjectMeta::default);
    pod.metadata.as_ref().unwrap_or(&NONE)
}

fn shown(metadata: &ObjectMeta) -> String {
    format!("{}/{}", metadata.namespace, metadata.name)
}
