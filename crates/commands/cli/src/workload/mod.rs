//! Builds Jobs from flags, for `job run`, `cron create` and `cron import`.
//!
//! Manifests are built as JSON, so that `--dry-run` prints only the fields that were asked for.

mod after;
pub mod changes;
pub mod cron_job;
pub mod delivery;
mod env_file;
pub mod heading;
pub mod mistakes;
pub mod plan;
pub mod python;
mod secret;
mod spelling;
pub mod status_line;
pub mod sweep;
pub mod template;
pub mod user;
pub mod values;

use api::indexes::INDEXED;
use exit_code::Failure;
use proto::batch_v1::JobSpec;
use serde_json::{Value, json};

pub use after::BareName;
use after::Dependency;
use sweep::{Sweep, SweepArgs, TASKS};
use template::{Process, TemplateArgs};
use values::ARRAY_MAX;

use super::connection::Session;

/// Keeps a large array from filling the scheduler's queue.
const DEFAULT_PARALLEL_MAX: i32 = 1_000;

/// The flags that `job run` and `cron create` share.
#[derive(Debug, clap::Args)]
pub struct WorkloadArgs {
    #[command(flatten)]
    pub template: TemplateArgs,
    #[command(flatten)]
    pub python: python::PythonArgs,
    /// Run the command N times, with JOB_COMPLETION_INDEX from 0 to N-1. JOB_COMPLETIONS is set to N. In an argument,
    /// '$(JOB_COMPLETION_INDEX)' is replaced with the index
    #[arg(long, value_name = "N", group = TASKS, value_parser = values::array, help_heading = heading::ARRAYS)]
    array: Option<i32>,
    #[command(flatten)]
    each: SweepArgs,
    /// How many indexes of the array run at once [default: all, but without --gang at most 1000]
    #[arg(long, value_name = "N", requires = TASKS, value_parser = clap::value_parser!(i32).range(1..=ARRAY_MAX))]
    #[arg(help_heading = heading::ARRAYS)]
    parallel: Option<i32>,
    /// Start the indexes that run at once all together, or none of them. An index that fails for good stops the others.
    /// If all run at once, they get MASTER_ADDR, MASTER_PORT and the variables that torchrun needs
    #[arg(long, requires = TASKS, help_heading = heading::ARRAYS)]
    gang: bool,
    /// When one index of the gang fails, stop all and start them again together. Each restart uses one of the --retries.
    /// This is the default if all indexes run at once
    #[arg(long, requires = "gang", help_heading = heading::ARRAYS)]
    restart_all: bool,
    /// Replace a failed index of the gang alone. The others keep running, and do not learn the address of a new index 0
    #[arg(long, requires = "gang", conflicts_with = "restart_all", help_heading = heading::ARRAYS)]
    no_restart_all: bool,
    /// Run a task again if its node crashes, reboots or is lost, without using a retry or its time limit, up to N times (10
    /// without =N, at most 1000). Drains and preemptions then use no retry either. Queued Jobs and --checkpoint do
    /// this by default, which --requeue=0 turns off
    #[arg(long, value_name = "N", num_args = 0..=1, require_equals = true, default_missing_value = "10")]
    #[arg(value_parser = clap::value_parser!(i32).range(0..=i64::from(api::requeue::LIMIT_MAX)))]
    #[arg(help_heading = heading::LIMITS)]
    requeue: Option<i32>,
    /// After an OOM kill, run the task again with twice the memory, up to this much. That uses no retry. The current limit is in
    /// JOB_MEMORY_MIB
    #[arg(long, value_name = "QUANTITY", requires = "memory", value_parser = values::memory)]
    #[arg(help_heading = heading::RESOURCES)]
    max_memory: Option<String>,
    /// Wait for another Job, or in `cron create` a CronJob. Get its output as $OUTPUT_<NAME>. CONDITION is Complete (default),
    /// Failed, Finished or IndexComplete. Repeatable
    #[arg(long, value_name = "NAME[=CONDITION]", value_delimiter = ',', value_parser = after::parse)]
    #[arg(help_heading = heading::PLACEMENT)]
    after: Vec<Dependency>,
    /// Pass COMMAND as arguments to the image's entrypoint instead of replacing it
    #[arg(long, help_heading = heading::CONTAINER)]
    keep_entrypoint: bool,
    /// The program and its arguments, passed unchanged and without a shell [default: the image's command]
    #[arg(last = true, value_name = "COMMAND")]
    pub command: Vec<String>,
}

impl WorkloadArgs {
    /// Reads the values, lines and rows of the `--each` flags.
    pub fn read_sweep(&self, is_stdin_taken: bool) -> Result<Sweep, Failure> {
        Sweep::read(&self.each, &self.command, is_stdin_taken)
    }

    fn array_size(&self, sweep: &Sweep) -> Option<i32> {
        self.array.or(sweep.size().map(|size| i32::try_from(size).expect("a sweep has at most 100,000 tasks")))
    }

    /// Whether this is a gang whose tasks all run at once.
    fn has_rendezvous(&self, sweep: &Sweep) -> bool {
        self.gang && self.parallel.is_none_or(|parallel| Some(parallel) >= self.array_size(sweep))
    }

    /// The `spec` of the Job.
    pub fn job_spec(&self, sweep: &Sweep, bare: BareName) -> Value {
        let process = Process {
            argv: self.command.clone(),
            keep_entrypoint: self.keep_entrypoint,
            image: self.python.image(),
            expanded: sweep.columns(),
            completions: self.array_size(sweep),
            has_memory_variable: self.max_memory.is_some(),
            ..Process::default()
        };
        let mut spec = self.template.job_spec(&process);
        if let Some(size) = process.completions {
            spec["completionMode"] = json!(INDEXED);
            spec["completions"] = json!(size);
            let default = if self.gang { size } else { size.min(DEFAULT_PARALLEL_MAX) };
            let parallelism = self.parallel.unwrap_or(default);
            // A gang that restarts whole must have one Pod for each task.
            spec["parallelism"] = json!(if self.gang { parallelism.min(size) } else { parallelism });
        }
        let has_rendezvous = self.has_rendezvous(sweep);
        if has_rendezvous {
            spec["template"]["metadata"]["annotations"][api::rendezvous::ANNOTATION] = json!("true");
        }
        // A new rank 0 has a new address.
        let restarts_all = self.restart_all || (has_rendezvous && !self.no_restart_all);
        if process.completions.is_some() && !restarts_all {
            // A failed index must not stop the others.
            spec["backoffLimitPerIndex"] = spec["backoffLimit"].take();
        }
        if self.gang {
            // Without minCount, the gang follows later changes of parallelism.
            spec["scheduling"] = json!({"schedulingPolicy": {"gang": {}}});
        }
        if restarts_all {
            spec["scheduling"]["restart"] = json!("All");
        } else if self.gang {
            // Its peers would wait for a failed index forever.
            spec["maxFailedIndexes"] = json!(0);
        }
        spec["requeueLimit"] = json!(self.requeue);
        spec["memoryRetry"] = json!({"max": self.max_memory});
        spec["dependsOn"] = self.after.iter().map(|dependency| dependency.manifest(bare)).collect();
        if sweep.size().is_some() {
            spec["template"]["metadata"]["annotations"][api::parameters::ANNOTATION] = json!(sweep.columns().join(","));
        }
        self.python.apply(&mut spec);
        template::without_unset(spec)
    }

    /// The `metadata` of the Job, without its name. In a queue, the tasks of an array take quota one by one.
    pub fn job_metadata(&self, sweep: &Sweep) -> Value {
        let minimum = (!self.gang && self.array_size(sweep) > Some(1) && self.parallel != Some(1)).then_some("1");
        json!({"labels": self.template.job_labels(), "annotations": {api::queue::MIN_PARALLELISM: minimum}})
    }

    /// The checks and warnings that come before any upload.
    pub fn check(&self, sweep: &Sweep, spec: Option<&JobSpec>) -> Result<(), Failure> {
        let typed = self.template.job_spec(&Process::default());
        let variables = typed["template"]["spec"]["containers"][0]["env"].as_array();
        python::check_variables(spec, variables.into_iter().flatten().filter_map(|it| it["name"].as_str()))?;
        python::check_variables(spec, sweep.columns())?;
        spec.map_or(Ok(()), |spec| sweep.check(&self.command, spec))?;
        delivery::warn(&mistakes::in_command(&self.command));
        delivery::warn(mistakes::signal_to_shell(&self.template, &self.command).as_slice());
        let variable = api::job_memory::VARIABLE;
        if self.max_memory.is_none() && self.command.iter().any(|word| word.contains(variable)) {
            delivery::warn(&[format!("the command uses {variable}, which is set only with --max-memory")]);
        }
        Ok(())
    }

    /// Warns of what is valid, but probably not meant. An attached command hears of missing host paths from the node.
    pub async fn warn_of_mistakes(&self, session: &Session, is_attached: bool) {
        delivery::warn(&mistakes::missing_claims(&self.template, session).await);
        if self.gang && session.client.cluster_version().await.is_ok_and(|version| version < api::rendezvous::SINCE) {
            let warning =
                "until every server is upgraded, the ranks get no MASTER_ADDR, and torchrun needs its own flags";
            delivery::report("Warning", warning);
        }
        if !is_attached {
            delivery::warn(&mistakes::missing_host_paths(&self.template));
        }
    }

    /// A misspelled dependency is valid, because it may be created later, so the Job would wait forever.
    pub async fn warn_of_missing_dependencies(&self, session: &Session, bare: BareName) {
        for dependency in &self.after {
            delivery::warn(dependency.missing(session, bare).await.as_slice());
        }
    }
}

/// `text` as a part of an object name: lowercase letters and digits joined by `-`, at most `max` bytes. May be empty.
pub fn slug(text: &str, max: usize) -> String {
    let words: Vec<&str> = text.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty()).collect();
    api::meta::cut(&words.join("-"), max).trim_end_matches('-').to_ascii_lowercase()
}
