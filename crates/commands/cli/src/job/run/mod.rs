//! `raftsman job run`: creates a Job from flags, streams its logs and exits with its command's exit code.

mod attach;
mod deleted_pod;
mod node_warnings;
pub(super) mod outcome;
mod recoveries;
mod repeats;
mod results;
mod streams;
mod terminal;
pub mod waiting;

use api::kinds::job::generated;
use exit_code::Failure;
use proto::batch_v1::Job;
use serde_json::json;

use crate::connection::{Connection, Session};
use crate::files::flags::{Extra, FileArgs};
use crate::job::interactive::ports::{Listeners, Ports};
use crate::job::interactive::{forward, time_limit};
use crate::workload::delivery::{self, DeliveryArgs, Draft, DryRun, Format};
use crate::workload::template::without_unset;
use crate::workload::{BareName, WorkloadArgs, heading, slug};
pub use attach::{Attachment, attach};
use streams::{StreamArgs, Streams};

/// Leaves room for the random suffix and an array index in a hostname of 63 bytes.
const NAME_STEM_MAX: usize = 40;

/// How many generated names are tried.
const NAMES_MAX: usize = 8;

/// `-h` shows the examples up to the blank line. `manual::reading_order` runs them all.
const AFTER_HELP: &str = "\
Exits with the command's exit code (128+N after signal N, 137 if out of memory), or with:
  120  the Job failed for another reason   124  a timeout expired
  121  logs could not be printed           125  the container could not start
  122  it was cancelled or deleted         126  the command is not executable
  123  a dependency failed                 127  the command was not found
A failure handler that is not needed exits with 0.
Ctrl-C detaches and leaves the Job running; with -it, it goes to the command,
and Ctrl-P Ctrl-Q detaches.

Examples:
  echo 'date > results/date' > stamp.sh
  raftsman job run --name stamp --upload stamp.sh --collect results/ \\
    --image busybox -- sh stamp.sh
  raftsman job download stamp
  echo 'print(6 * 7)' > answer.py
  raftsman job run --python 3.13 --upload answer.py -- answer.py

  raftsman job run --image busybox --after stamp -- ls /inputs/stamp/results
  raftsman job run --image busybox --array 4 --parallel 2 \\
    -- sh -c 'echo $JOB_COMPLETION_INDEX'
  raftsman job run --image busybox --each LR=0.1,0.01 --each SEED=1..2 \\
    -- echo '$(LR)' '$(SEED)'
  raftsman job run --image busybox --array 2 --gang --detach -- echo together
  raftsman job run --image busybox --memory 1Gi --dry-run -o yaml -- date
  raftsman job run --image busybox --rm -it -- sh";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub struct RunArgs {
    /// The Job's name [default: the program's name with a random suffix]
    #[arg(long, value_parser = crate::name::job)]
    name: Option<String>,
    /// Let the Job be retired like one without --name. For callers that generate the name, so that they can repeat the request
    #[arg(long, hide = true, requires = "name")]
    generated_name: bool,
    #[command(flatten)]
    workload: WorkloadArgs,
    #[command(flatten)]
    files: FileArgs,
    #[command(flatten)]
    streams: StreamArgs,
    /// Forward a port of 127.0.0.1 to the Job while attached, like `job forward`. Repeatable
    #[arg(long, value_name = "[LOCAL:]PORT", help_heading = heading::STREAMS)]
    #[arg(conflicts_with_all = ["detach", "array", "each", "each-line", "each-row"])]
    forward: Vec<Ports>,
    /// Print the Job's name and exit without waiting
    #[arg(short, long)]
    detach: bool,
    /// Delete the Job when it has finished and its logs have been printed. Its archived logs, its results and its record
    /// in `job history`, including the values of --env, stay; pass passwords with --secret
    #[arg(long, conflicts_with = "detach")]
    rm: bool,
    #[command(flatten)]
    delivery: DeliveryArgs,
    #[command(flatten)]
    connection: Connection,
}

pub async fn run(args: RunArgs) -> Result<(), Failure> {
    let RunArgs { workload, connection, delivery, .. } = &args;
    if delivery.output.is_some() && !args.detach && delivery.dry_run == DryRun::None {
        return Err(Failure::Usage("-o needs --detach or --dry-run, because the logs go to stdout".to_owned()));
    }
    let sweep = &workload.read_sweep(args.streams.uploads_stdin())?;
    // kubectl apply does not accept `generateName`, so the name is generated here.
    let generate = || api::meta::generate_name(&name_stem(workload), rand::random());
    let name = args.name.clone().unwrap_or_else(generate);
    let mut metadata = workload.job_metadata(sweep);
    metadata["name"] = json!(name);
    if args.generated_name {
        metadata["annotations"][generated::GENERATED_NAME] = json!(name);
    }
    let manifest = json!({
        "apiVersion": "batch/v1",
        "kind": "Job",
        "metadata": metadata,
        "spec": args.streams.apply(workload.job_spec(sweep, BareName::Job)),
    });
    let draft = Draft::<Job>::new(without_unset(manifest), connection)?;
    workload.check(sweep, draft.object.spec.as_ref())?;
    let draft = workload.python.adapt(draft, workload.template.image.is_some(), delivery.dry_run, connection).await?;
    let extra = Extra { with_stdin: args.streams.uploads_stdin(), may_exist: args.name.is_none() };
    let with_files = args.files.attach(draft, sweep, extra, delivery.dry_run, connection);
    if delivery.dry_run != DryRun::None {
        return with_files.await?.dry_run(*delivery, connection).await;
    }
    let session = connection.open()?;
    let listeners = Listeners::bind(&args.forward).await?;
    args.streams.check(args.detach)?;
    let draft = with_files.await?;
    session.client.require_baseline_for(&draft.object).await?;
    let job = match args.name {
        Some(_) => draft.create(&session, false).await?,
        None => create_unnamed(&session, draft, generate).await?,
    };
    if !sweep.is_stdin_taken {
        args.streams.warn_of_ignored_input();
    }
    workload.warn_of_mistakes(&session, !args.detach).await;
    if !args.detach {
        let attached = attach(&session, connection, &job, Attachment { remove: args.rm, streams: args.streams.mode() });
        return forward::during(attached, listeners, &session, connection, &job).await;
    }
    if args.streams.mode() == Streams::Terminal {
        time_limit::warn_if_missing(&session, &job).await;
    }
    workload.warn_of_missing_dependencies(&session, BareName::Job).await;
    delivery::print(&[delivery::to_value(&job)], delivery.output.unwrap_or(Format::Name))
}

/// Marks the name as generated, and generates another if a Job or a record has it.
async fn create_unnamed(
    session: &Session,
    mut draft: Draft<Job>,
    generate: impl Fn() -> String,
) -> Result<Job, Failure> {
    let mut tried = 1;
    loop {
        generated::mark(&mut draft.object);
        match session.client.create_with_warnings(draft.in_namespace(&session.namespace), false).await {
            Err(error) if error.is_already_exists() && tried < NAMES_MAX => tried += 1,
            response => return draft.conclude(response, false),
        }
        let name = generate();
        draft.manifest["metadata"]["name"] = json!(name);
        draft.object.metadata.get_or_insert_default().name = name;
    }
}

/// `echo-` for `/bin/echo`, or `busybox-` for the default command of `docker.io/busybox:1`.
fn name_stem(workload: &WorkloadArgs) -> String {
    let stem = |path: &String| {
        slug(path.rsplit('/').next().and_then(|file| file.split([':', '@']).next()).unwrap_or(""), NAME_STEM_MAX)
    };
    let stem =
        workload.command.first().into_iter().chain(&workload.template.image).map(stem).find(|stem| !stem.is_empty());
    format!("{}-", stem.as_deref().unwrap_or("job"))
}
