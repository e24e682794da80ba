//! `raftsman node drain`: as `kubectl drain` does it, before a machine is serviced.
//!
//! Cordon first, so that nothing new comes. Then all Pods are deleted, each with its own grace period and marked as disrupted, so
//! that people and controllers can tell it from a failure of its own. Then wait until the agent has ended them all.

use std::time::Duration;

use api::kind::Kind;
use clap::Args;
use client::{Client, Group, GroupResult, ListOptions, Write};
use proto::core_v1::{Node, Pod};
use proto::meta_v1::{DeleteOptions, ObjectMeta, Preconditions};
use tokio::time::Instant;

use crate::command::connection::{Connection, change};
use crate::failure::Failure;

const LOOK_EVERY: Duration = Duration::from_millis(500);

#[derive(Debug, Args)]
pub struct DrainArgs {
    #[command(flatten)]
    connection: Connection,
    /// The node
    #[arg(value_parser = crate::command::name::node)]
    name: String,
    /// Seconds to wait for the Pods to end, up to a year
    #[arg(long, value_name = "SECONDS", default_value_t = 600, value_parser = clap::value_parser!(u64).range(..=31_536_000))]
    timeout: u64,
    /// Seconds that a Pod has to end [default: its terminationGracePeriodSeconds]
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(i64).range(0..))]
    grace_period: Option<i64>,
}

pub async fn run(args: DrainArgs) -> Result<(), Failure> {
    let client = args.connection.open()?.client;
    cordon(&client, &args.name).await?;
    let deadline = Instant::now() + Duration::from_secs(args.timeout);
    loop {
        let pods = pods(&client, &args.name).await?;
        let Some(first) = pods.first() else { break };
        if Instant::now() >= deadline {
            return Err(Failure::Failed(format!(
                "{} Pods still run on {} after {} s, {} among them; run the command again, or give --grace-period",
                pods.len(),
                args.name,
                args.timeout,
                shown(meta(first))
            )));
        }
        let alive = pods.iter().map(meta).filter(|pod| pod.deletion_timestamp.is_none());
        evict(&client, alive.collect(), args.grace_period).await?;
        tokio::time::sleep(LOOK_EVERY).await;
    }
    println!("node/{} drained", args.name);
    Ok(())
}

/// Sets `spec.unschedulable`.
async fn cordon(client: &Client, name: &str) -> Result<(), Failure> {
    let set = |node: &mut Node| !std::mem::replace(&mut node.spec.get_or_insert_default().unschedulable, true);
    if change(client, "", name, set).await? {
        println!("node/{name} cordoned");
    }
    Ok(())
}

/// The Pods of a node that have not ended.
async fn pods(client: &Client, node: &str) -> Result<Vec<Pod>, Failure> {
    let field_selector = format!("spec.nodeName={node},status.phase!=Succeeded,status.phase!=Failed");
    let options = ListOptions { field_selector, ..ListOptions::default() };
    Ok(client.list::<Pod>(options).await?.items)
}

/// Ends Pods; one that is gone or can't be reached is looked at again in the next round.
async fn evict(client: &Client, pods: Vec<&ObjectMeta>, grace_period_seconds: Option<i64>) -> Result<(), Failure> {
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
            GroupResult::Committed { .. } => println!("pod/{} evicted", shown(pod)),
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
