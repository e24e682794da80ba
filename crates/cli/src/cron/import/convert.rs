//! Turns the lines of a crontab into CronJobs, and collects what will behave differently than under cron.

use std::collections::{BTreeMap, BTreeSet};

use api::kind::Kind;
use proto::batch_v1::CronJob;
use serde_json::json;

use super::crontab::{Dialect, Entry, Line, LineError, Numbered};
use super::host;
use super::naming::Names;
use crate::connection::Connection;
use crate::workload::cron_job::{PolicyArgs, Scheduled};
use crate::workload::delivery::Draft;
use crate::workload::template::{Process, TemplateArgs};

/// The label that says which crontab a CronJob was imported from.
pub const SOURCE: &str = "raftsman.io/crontab";
/// Arguments: the input, the shell, the command. They are never parsed by this script's shell.
const FEED_INPUT: &str = r#"printf %s "$1" | "$2" -c "$3""#;
const RANDOM_DELAY_MINUTES_MAX: u32 = 24 * 60;

/// What applies to all entries.
pub struct Settings<'a> {
    pub template: &'a TemplateArgs,
    pub policy: PolicyArgs,
    pub connection: &'a Connection,
    pub dialect: Dialect,
    /// The zone of the machine whose cron ran the file.
    pub time_zone: &'a str,
    pub prefix: Option<&'a str>,
    /// The value of [`SOURCE`].
    pub source: &'a str,
}

#[derive(Debug, thiserror::Error)]
pub enum Problem {
    #[error(transparent)]
    Line(#[from] LineError),
    #[error("CRON_TZ {0:?} is not an IANA time zone, such as Europe/Berlin")]
    Zone(String),
    #[error("RANDOM_DELAY {0:?} is not a number of minutes from 0 to {RANDOM_DELAY_MINUTES_MAX}")]
    Delay(String),
    #[error("{0}")]
    Invalid(String),
}

/// The result, with line numbers.
#[derive(Default)]
pub struct Conversion {
    pub cron_jobs: Vec<Draft<CronJob>>,
    pub warnings: Vec<(usize, String)>,
    pub problems: Vec<(usize, Problem)>,
}

struct Converter<'a> {
    settings: &'a Settings<'a>,
    variables: BTreeMap<String, String>,
    names: Names,
    /// About the current line.
    warnings: Vec<String>,
}

pub fn convert(lines: Vec<Numbered>, settings: &Settings<'_>) -> Conversion {
    let mut converter =
        Converter { settings, variables: BTreeMap::new(), names: Names::default(), warnings: Vec::new() };
    let mut conversion = Conversion::default();
    for (number, line) in lines {
        match line.map_err(Problem::from).and_then(|line| converter.line(line)) {
            Ok(cron_job) => conversion.cron_jobs.extend(cron_job),
            Err(problem) => conversion.problems.push((number, problem)),
        }
        conversion.warnings.extend(converter.warnings.drain(..).map(|warning| (number, warning)));
    }
    conversion
}

impl Converter<'_> {
    fn line(&mut self, line: Line) -> Result<Option<Draft<CronJob>>, Problem> {
        match line {
            Line::Entry(entry) => return self.entry(&entry).map(Some),
            Line::Variable { name, value } => self.set(name, value)?,
            Line::Reboot => {
                self.warnings
                    .push("@reboot is not imported, because a CronJob cannot run at boot; use a systemd unit".into());
            }
        }
        Ok(None)
    }

    fn set(&mut self, name: String, value: String) -> Result<(), Problem> {
        match name.as_str() {
            "MAILTO" if !value.is_empty() => {
                self.warnings
                    .push("MAILTO has no effect: no mail is sent; read the output with `raftsman job logs`".into());
            }
            "TZ" if self.zone().is_ok_and(|zone| zone != value) => {
                self.warnings
                    .push("TZ applies to the commands only; CRON_TZ or --time-zone sets the zone of schedules".into());
            }
            "SHELL" if value != "/bin/sh" => self.warnings.push(format!("the image must contain the shell {value}")),
            "SHELL" | "PATH" => {}
            _ => self.warn_of_host_paths(&value),
        }
        self.variables.insert(name.clone(), value);
        match name.as_str() {
            "CRON_TZ" => self.zone().map(drop),
            "RANDOM_DELAY" => self.jitter_seconds().map(drop),
            _ => Ok(()),
        }
    }

    fn variable(&self, name: &str) -> Option<&str> {
        self.variables.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    fn zone(&self) -> Result<&str, Problem> {
        let zone = self.variable("CRON_TZ").map_or(self.settings.time_zone, |zone| zone.trim_start_matches(':'));
        if host::is_zone(zone) { Ok(zone) } else { Err(Problem::Zone(zone.to_owned())) }
    }

    fn jitter_seconds(&self) -> Result<u32, Problem> {
        let text = self.variable("RANDOM_DELAY").unwrap_or("0");
        let minutes = text.parse().ok().filter(|minutes| *minutes <= RANDOM_DELAY_MINUTES_MAX);
        minutes.map(|minutes: u32| minutes * 60).ok_or_else(|| Problem::Delay(text.to_owned()))
    }

    fn entry(&mut self, entry: &Entry) -> Result<Draft<CronJob>, Problem> {
        let Settings { template, policy, connection, dialect, prefix, source, .. } = *self.settings;
        let (command, input) = entry.command_and_input(dialect);
        self.warn_of_host_paths(&command);
        self.warn_of_syntax(entry, &command, &input);
        let name = self.names.next(prefix, entry, &command);
        let job_spec = template.job_spec(&self.process(entry, &command, &input));
        let scheduled = Scheduled { name: &name, schedule: &entry.schedule, time_zone: Some(self.zone()?), job_spec };
        let mut manifest = scheduled.manifest(template, policy);
        manifest["metadata"]["labels"][SOURCE] = json!(source);
        if let seconds @ 1.. = self.jitter_seconds()? {
            manifest["spec"]["jitterSeconds"] = json!(seconds);
        }
        let draft = Draft::<CronJob>::new(manifest, connection).map_err(|error| Problem::Invalid(error.to_string()))?;
        self.warnings.extend(draft.object.warnings(None));
        Ok(draft)
    }

    fn process(&mut self, entry: &Entry, command: &str, input: &str) -> Process {
        let shell = self.variable("SHELL").unwrap_or("/bin/sh");
        let argv = match input {
            "" => vec![shell, "-c", command],
            input => vec!["/bin/sh", "-c", FEED_INPUT, "sh", input, shell, command],
        };
        let argv = argv.into_iter().map(str::to_owned).collect();
        let mut env = self.variables.clone();
        // Under cron, `date` shows the machine's local time. A container would show UTC.
        if !["UTC", "Etc/UTC"].contains(&self.settings.time_zone) {
            env.entry("TZ".to_owned()).or_insert_with(|| self.settings.time_zone.to_owned());
        }
        let user = entry.user.as_ref().and_then(|name| {
            env.extend(["LOGNAME", "USER"].map(|variable| (variable.to_owned(), name.clone())));
            let account = host::account(name);
            match account {
                Some((0, _)) => {}
                Some((uid, gid)) => {
                    self.warnings.push(format!("runs as UID {uid} and GID {gid}, as {name} does on this machine"))
                }
                None => self
                    .warnings
                    .push(format!("user {name} does not exist on this machine, so it runs as the image's user")),
            }
            account
        });
        let workdir = self.variable("HOME").filter(|home| home.starts_with('/')).map(str::to_owned);
        Process { argv, keep_entrypoint: false, env: env.into_iter().collect(), workdir, user }
    }

    fn warn_of_syntax(&mut self, entry: &Entry, command: &str, input: &str) {
        if entry.command_and_input(Dialect::Debian) != entry.command_and_input(Dialect::Cronie) {
            self.warnings.push(match self.settings.dialect {
                Dialect::Debian => r"\\ becomes \, as in Debian's cron; --dialect cronie keeps it".into(),
                Dialect::Cronie => r"\\ is kept, as in cronie; --dialect debian turns it into \".into(),
            });
        }
        if !input.is_empty() && command.ends_with(['+', '"', '\'']) && command.contains("date") {
            self.warnings
                .push(r"as in cron, % ends the command and the rest is its input; write \% for a percent sign".into());
        }
    }

    fn warn_of_host_paths(&mut self, text: &str) {
        let paths: BTreeSet<&str> = paths(text).filter(|path| !self.settings.template.mounts(path)).collect();
        if !paths.is_empty() {
            let paths = Vec::from_iter(paths).join(", ");
            self.warnings.push(format!(
                "host paths are not visible in the container: {paths}; put them in the image, or use --volume"
            ));
        }
    }
}

/// The words of a command that look like files, except those that every container has.
fn paths(text: &str) -> impl Iterator<Item = &str> {
    const STARTS: [&str; 6] = ["/", "~/", "./", "../", "$HOME/", "${HOME}/"];
    const EVERYWHERE: [&str; 6] =
        ["/dev/null", "/dev/std", "/dev/termination-log", "/proc/", "/bin/sh", "/usr/bin/env"];
    let words = text.split(|c: char| c.is_whitespace() || "\"'`;|&<>()=,".contains(c));
    words.filter(|word| {
        *word != "/"
            && STARTS.iter().any(|start| word.starts_with(start))
            && !EVERYWHERE.iter().any(|it| word.starts_with(it))
    })
}
