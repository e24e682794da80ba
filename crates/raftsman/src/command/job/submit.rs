//! `raftsman job submit`: read and check all objects, then create them in order.

use std::io::Write;
use std::path::PathBuf;

use clap::Args;
use client::Client;

use super::manifest;
use crate::command::connection::Connection;
use crate::failure::Failure;
use plan::{Plan, Step, Validation};

mod object;
mod plan;

/// How many of the objects that were not created an error lists.
const LISTED_MAX: usize = 10;

#[derive(Debug, Args)]
pub struct SubmitArgs {
    #[command(flatten)]
    connection: Connection,
    /// Manifest files (YAML or JSON) or directories of them; `-` is stdin
    #[arg(value_name = "FILE", required_unless_present = "filename")]
    files: Vec<PathBuf>,
    /// The same, as kubectl writes it
    #[arg(short = 'f', long, value_name = "FILE")]
    filename: Vec<PathBuf>,
    /// Also read the subdirectories of each directory
    #[arg(short = 'R', long)]
    recursive: bool,
    /// Whether an unknown field is an error, a warning, or ignored
    #[arg(long, value_enum, value_name = "MODE", default_value = "strict")]
    validate: Validation,
}

pub async fn run(args: SubmitArgs) -> Result<(), Failure> {
    let manifests = manifest::read(&[args.files, args.filename].concat(), args.recursive).map_err(Failure::failed)?;
    let mut plan = Plan::decode(manifests, args.validate).map_err(Failure::failed)?;
    let session = args.connection.open()?;
    plan.resolve(&session.namespace, args.connection.names_namespace()).map_err(Failure::failed)?;
    warn(&plan.warnings);
    // Creating a single object is its own check.
    if plan.steps.len() > 1 {
        for step in &plan.steps {
            check(&session.client, step).await.map_err(|failure| locate(failure, step, "; nothing was created"))?;
        }
    }
    create(&session.client, &plan.steps).await
}

async fn check(client: &Client, step: &Step) -> Result<(), Failure> {
    if step.needs_earlier_step {
        return step.object.validate_locally().map_err(|error| Failure::failed(error.message()));
    }
    step.object.create(client, true).await?;
    Ok(())
}

/// Stops at the first failure, because later objects may need the one that failed.
async fn create(client: &Client, steps: &[Step]) -> Result<(), Failure> {
    // A closed stdout must not leave half of the objects uncreated.
    let mut printed = Ok(());
    for (index, step) in steps.iter().enumerate() {
        let created = step.object.create(client, false).await.map_err(|error| {
            let outcome = outcome(steps, index, error.may_have_been_stored());
            locate(error.into(), step, &outcome)
        })?;
        warn(&created.warnings);
        printed = printed.and(writeln!(std::io::stdout(), "{} created", step.reference(&created.name)));
    }
    printed.map_err(|error| Failure::Failed(format!("all objects were created, but stdout failed: {error}")))
}

/// What exists after step `failed` failed.
fn outcome(steps: &[Step], failed: usize, uncertain: bool) -> String {
    let mut text = String::new();
    if uncertain {
        text += &format!("; {} may have been created", steps[failed].planned_reference());
    }
    if steps.len() > 1 {
        text += &format!("; created {failed} of {} objects", steps.len());
        let missing = &steps[failed + usize::from(uncertain)..];
        let mut names: Vec<String> = missing.iter().take(LISTED_MAX).map(Step::planned_reference).collect();
        if missing.len() > LISTED_MAX {
            names.push(format!("and {} more", missing.len() - LISTED_MAX));
        }
        if !names.is_empty() {
            text += &format!("; not created: {}", names.join(", "));
        }
    }
    text
}

/// Adds the object's origin and the outcome to a failure, keeping its exit code.
fn locate(mut failure: Failure, step: &Step, outcome: &str) -> Failure {
    if let Failure::Failed(message) | Failure::Denied(message) | Failure::Unreachable(message) = &mut failure {
        *message = format!("{}: {message}{outcome}", step.origin);
    }
    failure
}

fn warn(warnings: &[String]) {
    for warning in warnings {
        // A warning can quote the manifest, which must not control the terminal. A closed stderr stops nothing.
        writeln!(std::io::stderr(), "Warning: {}", warning.replace(char::is_control, " ")).ok();
    }
}
