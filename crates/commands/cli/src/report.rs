//! The output of a command that changes objects: a line for each, or what `-o` asks for.

use api::meta::Object;
use clap::{Args, ValueEnum};
use client::Resource;
use exit_code::Failure;

use super::failures::Failures;
use super::name;
use super::print::{self, Format};
use super::select::{Selection, Target};

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ObjectFormat {
    Json,
    Yaml,
    Name,
}

/// kubectl's values of `--dry-run`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum DryRun {
    #[value(alias = "false")]
    None,
    #[value(alias = "true")]
    Client,
    Server,
}

impl DryRun {
    /// What kubectl prints after an object's name.
    pub fn outcome(self) -> &'static str {
        match self {
            DryRun::None => "created",
            DryRun::Client => "created (dry run)",
            DryRun::Server => "created (server dry run)",
        }
    }
}

/// The flags of every command that changes objects.
#[derive(Clone, Copy, Debug, Args)]
pub struct ChangeArgs {
    /// Print the resulting objects in this format instead of messages
    #[arg(short, long, value_enum, value_name = "FORMAT")]
    output: Option<ObjectFormat>,
    /// Show what would happen without changing anything; kubectl's modes `client` and `server` are equivalent here
    #[arg(long, value_enum, value_name = "MODE", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "client")]
    dry_run: Option<DryRun>,
}

impl ChangeArgs {
    pub fn is_dry_run(self) -> bool {
        matches!(self.dry_run, Some(DryRun::Client | DryRun::Server))
    }

    /// `S` is the kind that the user selects, and `K` the kind that the command prints.
    pub fn report<K: Resource, S: Resource>(self, selection: &Selection<S>) -> Report<K> {
        Report { is_dry_run: self.is_dry_run(), ..Report::new(self.output, selection) }
    }
}

/// The arguments of a command that changes the selected objects.
#[derive(Debug, Args)]
pub struct ActionArgs<K: Resource> {
    #[command(flatten)]
    pub selection: Selection<K>,
    #[command(flatten)]
    pub change: ChangeArgs,
}

impl<S: Resource> ActionArgs<S> {
    /// The selected objects, and the report for the results.
    pub async fn start<K: Resource>(&self) -> Result<(Vec<Target<S>>, Report<K>), Failure> {
        let targets = self.selection.targets().await?;
        if targets.is_empty() {
            eprintln!("No {}s found.", S::INFO.kind);
        }
        Ok((targets, self.change.report(&self.selection)))
    }
}

pub struct Report<K> {
    pub failures: Failures,
    pub is_dry_run: bool,
    format: Option<ObjectFormat>,
    /// JSON and YAML have no `List` around the object.
    is_single: bool,
    shows_namespace: bool,
    objects: Vec<K>,
}

impl<K: Resource> Report<K> {
    pub fn new<S: Resource>(format: Option<ObjectFormat>, selection: &Selection<S>) -> Self {
        Report {
            failures: Failures::default(),
            is_dry_run: false,
            format,
            is_single: selection.is_single_name(),
            shows_namespace: selection.filter.spans_namespaces(),
            objects: Vec::new(),
        }
    }

    /// For a command in which one name can result in any number of objects.
    pub fn always_list(self) -> Self {
        Report { is_single: false, ..self }
    }

    pub fn with_namespaces(self) -> Self {
        Report { shows_namespace: true, ..self }
    }

    /// Runs `act` on each target and finishes. A listed object that has been deleted in the meantime is not an error.
    pub async fn each<S: Resource>(
        mut self,
        targets: &[Target<S>],
        mut act: impl AsyncFnMut(&Target<S>, &mut Self) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        for (index, target) in targets.iter().enumerate() {
            let result = act(target, &mut self).await;
            if matches!(result, Err(Failure::Failed(_))) && is_gone(target).await {
                continue;
            }
            if let Err(fatal) = self.failures.check(result) {
                if index + 1 < targets.len() {
                    let (left, all, kind) = (targets.len() - index - 1, targets.len(), S::INFO.kind);
                    eprintln!("raftsman: stopped at {}; {left} of {all} {kind}s were not attempted", target.name);
                }
                return self.finish(Err(fatal));
            }
        }
        self.finish(Ok(()))
    }

    /// Reports a result, such as `job.batch/pi suspended`.
    pub fn done(&mut self, object: K, what: &str) {
        self.progress(&object, what);
        self.add(object);
    }

    /// Reports an intermediate step, which `-o` omits.
    pub fn progress(&mut self, object: &K, what: &str) {
        let dry_run = if self.is_dry_run { " (dry run)" } else { "" };
        self.message(&format!("{}{dry_run}", self.describe(object, what)));
    }

    /// Reports an object that was already in the requested state.
    pub fn unchanged(&mut self, object: K, why: &str) {
        eprintln!("{}", self.describe(&object, why));
        self.add(object);
    }

    pub fn describe(&self, object: &K, what: &str) -> String {
        let text = format!("{} {what}", name::reference::<K>(object.name()));
        if self.shows_namespace { format!("{text} in namespace {}", object.namespace()) } else { text }
    }

    /// Prints a line unless `-o` was given.
    pub fn message(&mut self, line: &str) {
        if self.format.is_none() {
            println!("{line}");
        }
    }

    /// Adds an object to the output of `-o`.
    pub fn add(&mut self, mut object: K) {
        print::hide_managed_fields(&mut object);
        match self.format {
            Some(ObjectFormat::Name) => println!("{}", name::reference::<K>(object.name())),
            Some(ObjectFormat::Json | ObjectFormat::Yaml) => self.objects.push(object),
            None => {}
        }
    }

    /// Prints the collected objects, even if `end` says that the command stopped early.
    pub fn finish(self, end: Result<(), Failure>) -> Result<(), Failure> {
        let format = match self.format {
            Some(ObjectFormat::Json) => Some(Format::Json),
            Some(ObjectFormat::Yaml) => Some(Format::Yaml),
            Some(ObjectFormat::Name) | None => None,
        };
        match (format, self.objects.as_slice()) {
            (None, _) => {}
            (_, []) if end.is_err() || !self.failures.is_empty() => {}
            (Some(format), [object]) if self.is_single => print::object(object, format)?,
            (Some(format), objects) => print::list(objects, format)?,
        }
        end?;
        self.failures.finish()
    }
}

async fn is_gone<S: Resource>(target: &Target<S>) -> bool {
    let Target { session, name, listed } = target;
    listed.is_some() && session.client.get::<S>(&session.namespace, name).await.is_err_and(|error| error.is_not_found())
}
