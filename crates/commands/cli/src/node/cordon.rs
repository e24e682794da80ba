//! `raftsman node cordon|uncordon`

use exit_code::Failure;
use proto::core_v1::Node;

use crate::report::{ActionArgs, Report};
use crate::select::Target;

pub async fn run(args: ActionArgs<Node>, unschedulable: bool) -> Result<(), Failure> {
    let word = if unschedulable { "cordoned" } else { "uncordoned" };
    let (targets, report) = args.start().await?;
    let act = async |target: &Target<Node>, report: &mut Report<Node>| -> Result<(), Failure> {
        let (node, changed) = set(target, unschedulable, report.is_dry_run).await?;
        // kubectl prints both on stdout.
        report.done(node, &if changed { word.to_owned() } else { format!("already {word}") });
        Ok(())
    };
    report.each(&targets, act).await
}

/// Sets `spec.unschedulable`, and returns the node and whether it changed.
pub async fn set(target: &Target<Node>, unschedulable: bool, dry_run: bool) -> Result<(Node, bool), client::Error> {
    target.session.change(&target.name, dry_run, |node| api::drain::set_cordoned(node, unschedulable)).await
}
