//! `raftsman job submit`: read and check all objects, then create them in order.

use std::path::PathBuf;

use api::warnings::Defined;
use clap::Args;
use client::Client;
use exit_code::Failure;

use super::manifest;
use crate::connection::Connection;
use crate::workload::delivery::{self, DeliveryArgs, DryRun, Format, warn};
use object::Created;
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
    /// A manifest file or directory, as with kubectl
    #[arg(short = 'f', long, value_name = "FILE")]
    filename: Vec<PathBuf>,
    /// Also read the subdirectories of each directory
    #[arg(short = 'R', long)]
    recursive: bool,
    /// Whether an unknown field is an error, a warning, or ignored
    #[arg(long, value_enum, value_name = "MODE", default_value = "strict")]
    validate: Validation,
    #[command(flatten)]
    delivery: DeliveryArgs,
}

pub async fn run(args: SubmitArgs) -> Result<(), Failure> {
    let paths = [args.files, args.filename].concat();
    let manifests = manifest::read(&paths, args.recursive).map_err(|error| unreadable(error, &paths))?;
    let mut plan = Plan::decode(manifests, args.validate).map_err(|error| unreadable(error, &paths))?;
    let session = (args.delivery.dry_run != DryRun::Client).then(|| args.connection.open()).transpose()?;
    let flag = args.connection.namespace_flag();
    let namespace = session.as_ref().map_or(flag.unwrap_or("default"), |session| &session.namespace);
    let unplaced: Vec<bool> = plan.steps.iter().map(|step| step.object.object_meta().namespace.is_empty()).collect();
    plan.resolve(namespace, flag.is_some()).map_err(Failure::failed)?;
    warn(&plan.warnings);
    let (client, is_dry_run) = (session.as_ref().map(|session| &session.client), args.delivery.dry_run != DryRun::None);
    let mut checked = Vec::new();
    // Creating a single object is its own check.
    if plan.steps.len() > 1 || is_dry_run {
        for step in &plan.steps {
            checked.push(check(client, step).await.map_err(|failure| locate(failure, step, "; nothing was created"))?);
        }
    }
    let mut report = Report { args: args.delivery, defined: plan.defined(), objects: Vec::new() };
    if let Some(client) = client.filter(|_| !is_dry_run) {
        let created = create(client, &plan.steps, &mut report).await;
        return created.and(report.finish());
    }
    for ((mut created, was_unplaced), step) in checked.into_iter().zip(unplaced).zip(&plan.steps) {
        // Without a kubeconfig, the namespace that the object would get is not known.
        if was_unplaced && client.is_none() && flag.is_none() {
            created.object["metadata"].as_object_mut().map(|metadata| metadata.remove("namespace"));
        }
        report.add(step, created);
    }
    report.finish()
}

/// Users of sbatch submit scripts.
fn unreadable(error: impl std::fmt::Display, paths: &[PathBuf]) -> Failure {
    let is_script = |path: &PathBuf| {
        path.extension().is_some_and(|extension| ["sh", "py", "sbatch", "slurm"].iter().any(|it| extension == *it))
            || (path.is_file() && manifest::content(path, 2).is_ok_and(|start| start.starts_with(b"#!")))
    };
    let hint =
        "this command takes manifests; for a script, use `raftsman job run --upload . --image IMAGE -- ./SCRIPT`";
    if paths.iter().any(is_script) { Failure::failed(error).and(hint) } else { Failure::failed(error) }
}

/// A dry run on the server, or in this process if there is no server or it would lack an earlier object.
async fn check(client: Option<&Client>, step: &Step) -> Result<Created, Failure> {
    if let Some(client) = client.filter(|_| !step.needs_earlier_step) {
        return Ok(step.object.create(client, true).await?);
    }
    step.object.validate_locally().map_err(|error| Failure::failed(error.message()))?;
    Ok(step.object.preview())
}

/// Stops at the first failure, because later objects may need the one that failed.
async fn create(client: &Client, steps: &[Step], report: &mut Report) -> Result<(), Failure> {
    for (index, step) in steps.iter().enumerate() {
        report.add(
            step,
            step.object.create(client, false).await.map_err(|error| {
                let outcome = outcome(steps, index, error.may_have_been_stored());
                locate(error.into(), step, &outcome)
            })?,
        );
    }
    Ok(())
}

/// Prints a line for each object at once, and JSON or YAML at the end.
struct Report {
    args: DeliveryArgs,
    defined: Defined,
    objects: Vec<serde_json::Value>,
}

impl Report {
    fn add(&mut self, step: &Step, mut created: Created) {
        self.defined.filter(&mut created.warnings);
        warn(&created.warnings);
        let name = created.object["metadata"]["name"].as_str();
        let reference = name.map_or_else(|| step.planned_reference(), |name| step.reference(name));
        let line = match self.args.output {
            None => format!("{reference} {}", self.args.dry_run.outcome()),
            Some(Format::Name) => reference,
            Some(_) => return self.objects.push(created.object),
        };
        println!("{line}");
    }

    fn finish(self) -> Result<(), Failure> {
        if let Some(format) = self.args.output.filter(|_| !self.objects.is_empty()) {
            delivery::print(&self.objects, format)?;
        }
        Ok(())
    }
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
