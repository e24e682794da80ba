//! `raftsman cron import`: converts a crontab into CronJobs.
//!
//! ```text
//! bytes --crontab, schedule--> lines --convert, naming, shell, host--> CronJobs --> YAML, or apply
//! ```

mod apply;
mod container_log;
mod convert;
mod crontab;
mod host;
mod naming;
pub mod schedule;
mod shell;
#[cfg(test)]
mod tests;

use std::path::PathBuf;

use exit_code::Failure;

use crate::connection::Connection;
use crate::job::manifest;
use crate::workload::cron_job::{CatchUp, PolicyArgs};
use crate::workload::delivery::{self, Format};
use crate::workload::heading;
use crate::workload::template::TemplateArgs;
use crate::workload::{mistakes, slug};
use convert::{Conversion, Settings};
use crontab::{Dialect, Line, Numbered};

const AFTER_HELP: &str = "\
Lines that cannot be converted are reported, and the exit code is 1. --apply then changes nothing.

With --user or a user column, entries get that user's groups, HOME and LOGNAME, and start in the home directory.

Examples:
  crontab -l | raftsman cron import - --image debian:12 --user $USER --volume $HOME > cronjobs.yaml
  raftsman cron import /etc/cron.d/backup --image debian:12 --volume /srv --apply";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub struct ImportArgs {
    /// The crontab; `-` is stdin
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Create or update the CronJobs instead of printing them
    #[arg(long)]
    apply: bool,
    /// Delete imported CronJobs whose line was edited or removed. This applies to earlier imports of this file name (or
    /// --prefix); with stdin it needs --prefix
    #[arg(long, requires = "apply")]
    prune: bool,
    /// With --apply, only say what would change: what would be created, updated and pruned
    #[arg(long)]
    dry_run: bool,
    /// The file has a user column [default: true for /etc/crontab and files in cron.d]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    system: Option<bool>,
    /// The time zone of entries without CRON_TZ [default: this machine's]
    #[arg(long, alias = "timezone", value_name = "ZONE", help_heading = heading::SCHEDULE)]
    time_zone: Option<String>,
    /// Start all names with this, to keep several crontabs apart
    #[arg(long, value_name = "NAME")]
    prefix: Option<String>,
    /// Which cron ran the file [default: that of this machine's distribution]
    #[arg(long, value_enum)]
    dialect: Option<Dialect>,
    #[command(flatten)]
    policy: PolicyArgs,
    #[command(flatten)]
    template: TemplateArgs,
    /// Print the CronJobs in this format [default: yaml, unless --apply is given]
    #[arg(short, long, value_enum, value_name = "FORMAT")]
    output: Option<Format>,
    #[command(flatten)]
    connection: Connection,
}

pub async fn run(args: ImportArgs) -> Result<(), Failure> {
    let (file, source, time_zone) = (manifest::shown(&args.file), args.source()?, args.time_zone()?);
    // All crontabs from pipes have the same name, so one would prune the others.
    let is_identified = args.prefix.is_some()
        || !["-", "/dev/stdin", "/dev/fd", "/proc"].iter().any(|pipe| args.file.starts_with(pipe));
    if args.prune && !is_identified {
        return Err(Failure::Usage(
            "--prune needs --prefix to tell this crontab from others that came from stdin".into(),
        ));
    }
    if args.prune {
        args.connection.reject_empty_namespace().map_err(Failure::Usage)?;
    }
    let bytes = manifest::content(&args.file, crontab::FILE_BYTES_MAX)
        .map_err(|error| Failure::Failed(format!("cannot read {file}: {error}")))?;
    let has_users = args.system.unwrap_or_else(|| host::is_system_crontab(&args.file));
    let lines = crontab::read(&bytes, has_users).map_err(|error| Failure::Failed(format!("{file}: {error}")))?;
    let dialect = args.dialect.unwrap_or_else(|| host::dialect(&args.file));
    for warning in args.file_warnings(&bytes, &lines, dialect) {
        delivery::report("Warning", &format!("{file}: {warning}"));
    }
    let mut policy = args.policy;
    // Cron does not make up for missed times.
    policy.catch_up.get_or_insert(CatchUp::None);
    let settings = Settings {
        template: &args.template,
        policy,
        connection: &args.connection,
        dialect,
        is_dialect_given: args.dialect.is_some(),
        may_have_users: args.system.is_none() && !has_users,
        time_zone: &time_zone,
        prefix: args.prefix.as_deref(),
        source: &source,
    };
    let Conversion { cron_jobs, warnings, problems } = convert::convert(lines, &settings);
    warnings.iter().for_each(|(line, warning)| delivery::report("Warning", &format!("{file}: line {line}: {warning}")));
    problems.iter().for_each(|(line, problem)| delivery::report("Error", &format!("{file}: line {line}: {problem}")));
    if !args.apply {
        let manifests: Vec<_> = cron_jobs.iter().map(|draft| draft.manifest.clone()).collect();
        delivery::print(&manifests, args.output.unwrap_or(Format::Yaml))?;
    }
    if !problems.is_empty() {
        let effect = if args.apply { "nothing was applied" } else { "the output is incomplete" };
        let count = problems.len();
        return Err(Failure::Failed(format!(
            "{count} line(s) could not be converted, so {effect}; fix them or comment them out"
        )));
    }
    // An empty input is more often a failed `crontab -l` than the wish to prune everything.
    if cron_jobs.is_empty() {
        return Err(Failure::Failed(format!("{file} has no entries to import")));
    }
    if args.apply {
        let options = apply::Options {
            source: &source,
            is_identified,
            prune: args.prune,
            dry_run: args.dry_run,
            output: args.output,
        };
        let session = args.connection.open()?;
        apply::apply(&session, &cron_jobs, &options).await?;
        delivery::warn(&mistakes::missing_claims(&args.template, &session).await);
    }
    Ok(())
}

impl ImportArgs {
    /// The warnings that concern all entries.
    fn file_warnings(&self, bytes: &[u8], lines: &[Numbered], dialect: Dialect) -> Vec<String> {
        let ignored = host::why_ignored(&self.file, bytes, dialect);
        let mut warnings =
            Vec::from_iter(ignored.map(|why| format!("cron ignores this file {why}, but its CronJobs will run")));
        let is_personal = lines.iter().any(|(_, line)| matches!(line, Ok(Line::Entry(entry)) if entry.user.is_none()));
        if is_personal && self.system.is_none() && seems_to_have_users(lines) {
            warnings.push("commands start with a user name; if this is a system crontab, pass --system".to_owned());
        }
        // The owner is not the default, because a rootless node can run containers only as root.
        if is_personal && self.template.user.is_none() {
            warnings.push(format!(
                "entries run as the image's user, usually root, without the owner's HOME, LOGNAME and working directory; \
                 to run them as cron does, pass --user {} (not on a rootless node, whose root is its own user)",
                host::owner(&self.file)
            ));
        }
        let variables = host::pam_variables().join(", ");
        if !variables.is_empty() && dialect != Dialect::Busybox {
            warnings.push(format!(
                "cron also sets {variables} from /etc/environment; pass those that are needed with --env"
            ));
        }
        warnings.extend(mistakes::missing_host_paths(&self.template));
        warnings
    }

    /// What identifies this crontab from one import to the next.
    fn source(&self) -> Result<String, Failure> {
        let Some(prefix) = &self.prefix else {
            let shown = manifest::shown(&self.file);
            let name = slug(shown.rsplit('/').next().unwrap_or_default(), api::names::LABEL_MAX);
            return Ok(if name.is_empty() { "crontab".to_owned() } else { name });
        };
        if prefix.is_empty() || *prefix != slug(prefix, naming::PREFIX_MAX) {
            let max = naming::PREFIX_MAX;
            return Err(Failure::Usage(format!(
                "--prefix must be 1 to {max} lowercase letters, digits and inner dashes"
            )));
        }
        Ok(prefix.clone())
    }

    fn time_zone(&self) -> Result<String, Failure> {
        match &self.time_zone {
            Some(zone) if host::is_zone(zone) => Ok(zone.clone()),
            Some(zone) => {
                Err(Failure::Usage(format!("--time-zone {zone:?} is not an IANA time zone, such as Europe/Berlin")))
            }
            None => host::time_zone().map_err(Failure::failed),
        }
    }
}

/// Some programs share their name with a user, such as `mail`, so one match is not enough unless it is `root`.
fn seems_to_have_users(lines: &[Numbered]) -> bool {
    let first_word = |(_, line): &Numbered| match line {
        Ok(Line::Entry(entry)) => Some(entry.text.split_once([' ', '\t']).map_or("", |(first, _)| first).to_owned()),
        _ => None,
    };
    let words: Vec<String> = lines.iter().filter_map(first_word).collect();
    words.iter().any(|word| word == "root")
        || (!words.is_empty() && words.iter().all(|word| host::account(word).is_some()))
}
