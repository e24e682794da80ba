//! `raftsman node cordon|uncordon`

use api::meta::Object;
use api::time::{self, Instant};
use api::{drain, maintenance};
use chrono::{SubsecRound, TimeDelta, Utc};
use clap::Args;
use client::ListOptions;
use exit_code::Failure;
use proto::core_v1::{Node, Pod};

use crate::report::{ActionArgs, Report};
use crate::select::Target;

#[derive(Debug, Args)]
pub struct CordonArgs {
    #[command(flatten)]
    pub action: ActionArgs<Node>,
    /// Why, in one line of at most 256 bytes; `node list` and `job why` show it
    #[arg(long, value_name = "TEXT", value_parser = reason)]
    reason: Option<String>,
    /// Start later: at an RFC 3339 time, or after a duration such as 2h; at most a year ahead. Until then, only Pods that end in
    /// time start on the node
    #[arg(long, value_name = "TIME", value_parser = |text: &str| start(text, Utc::now()))]
    pub at: Option<Instant>,
}

fn reason(text: &str) -> Result<String, &'static str> {
    maintenance::is_valid_reason(text).then(|| text.to_owned()).ok_or("expected one line of at most 256 bytes")
}

fn start(text: &str, now: Instant) -> Result<Instant, &'static str> {
    // Without a unit, 1800 could mean a time of day.
    let delay = pacing::duration::parse(text).ok().filter(|_| text.ends_with(char::is_alphabetic));
    let start = time::parse_rfc3339(text).or(delay.map(|delay| now + delay));
    let start = start.ok_or("expected a time such as 2027-01-04T08:00:00+01:00, or a duration such as 2h")?;
    let is_ahead = now <= start && start - now <= TimeDelta::days(366);
    is_ahead.then(|| start.trunc_subsecs(0)).ok_or("must be within the next year; omit --at to start now")
}

pub async fn run(args: CordonArgs) -> Result<(), Failure> {
    let (targets, report) = args.action.start().await?;
    let act = async |target: &Target<Node>, report: &mut Report<Node>| -> Result<(), Failure> {
        let (node, changed) = args.apply(target, report.is_dry_run).await?;
        let state = maintenance::describe_cordon(&node).unwrap_or_default();
        // kubectl prints both on stdout.
        report.done(node, &if changed { state } else { format!("already {state}") });
        Ok(())
    };
    report.each(&targets, act).await
}

pub async fn uncordon(args: ActionArgs<Node>) -> Result<(), Failure> {
    let (targets, report) = args.start().await?;
    let act = async |target: &Target<Node>, report: &mut Report<Node>| -> Result<(), Failure> {
        let lift = |node: &mut Node| drain::set_cordoned(node, false);
        let (node, changed) = target.session.change(&target.name, report.is_dry_run, lift).await?;
        report.done(node, if changed { "uncordoned" } else { "already uncordoned" });
        Ok(())
    };
    report.each(&targets, act).await
}

impl CordonArgs {
    /// Returns the node and whether it changed.
    pub async fn apply(&self, target: &Target<Node>, dry_run: bool) -> Result<(Node, bool), client::Error> {
        let session = &target.session;
        if self.reason.is_some() || self.at.is_some() {
            session.client.require_baseline().await?;
        }
        let cordon = |node: &mut Node| maintenance::cordon(node, self.reason.as_deref(), self.at);
        let result = session.change(&target.name, dry_run, cordon).await?;
        if let Some(start) = self.at {
            warn_of_late_pods(target, start).await;
        }
        Ok(result)
    }
}

async fn warn_of_late_pods(Target { session, name, .. }: &Target<Node>, start: Instant) {
    let options = ListOptions { field_selector: drain::pod_selector(name), ..ListOptions::default() };
    let pods = match session.client.list::<Pod>(options).await {
        Ok(pods) => pods.items,
        Err(error) => return eprintln!("Warning: cannot check whether the Pods on node {name} end in time: {error}"),
    };
    for pod in pods.iter().filter(|pod| time::opt(&pod.meta().deletion_timestamp).is_none_or(|end| end > start)) {
        let Some(spec) = &pod.spec else { continue };
        let started = pod.status.as_ref().and_then(|status| time::opt(&status.start_time)).unwrap_or_else(Utc::now);
        let own = spec.active_deadline_seconds.map(|seconds| time::later(started, seconds));
        let (limit, grace) =
            (own.into_iter().chain(time::opt(&spec.job_deadline)).min(), spec.termination_grace_period_seconds());
        if !maintenance::ends_in_time(limit, grace, start) {
            let until = |limit| format!("can run until {}", time::rfc3339(time::later(limit, grace)));
            let why = limit.map_or_else(|| "has no deadline".to_owned(), until);
            eprintln!("Warning: pod/{}/{} on node {name} may not end in time: it {why}", pod.namespace(), pod.name());
        }
    }
}
