//! Turns the lines of a crontab into CronJobs, and collects what will behave differently than under cron.

use std::collections::{BTreeMap, BTreeSet};

use api::kind::Kind;
use nix::unistd::User;
use proto::batch_v1::CronJob;
use serde_json::json;

use super::crontab::{Dialect, Entry, Line, LineError, Numbered};
use super::naming::Names;
use super::{container_log, host, schedule, shell};
use crate::connection::Connection;
use crate::workload::cron_job::{PolicyArgs, Scheduled};
use crate::workload::delivery::Draft;
use crate::workload::template::{Process, TemplateArgs};

/// The label that says which crontab a CronJob was imported from.
pub const SOURCE: &str = "raftsman.io/crontab";
/// Arguments: the input, the shell, the command. They are never parsed by this script's shell.
const FEED_INPUT: &str = r#"printf %s "$1" | "$2" -c "$3""#;
/// The same, but it also waits for background processes, which the end of the container would kill. They inherit
/// descriptor 7, and the command substitution reads until the last of them has closed it.
const AWAIT_BACKGROUND: &str = r#"exec 6>&1; exit "$(printf %s "$1" | "$2" -c "$3" 7>&1 >&6 6>&-; echo $?)""#;
const RANDOM_DELAY_MINUTES_MAX: u32 = 24 * 60;

/// What applies to all entries.
pub struct Settings<'a> {
    pub template: &'a TemplateArgs,
    pub policy: PolicyArgs,
    pub connection: &'a Connection,
    pub dialect: Dialect,
    /// Otherwise it is this machine's, and the file may come from another.
    pub is_dialect_given: bool,
    /// The file is read without a user column only because of its location.
    pub may_have_users: bool,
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
    /// The unmounted home directories that have had their warning.
    homes: BTreeSet<String>,
}

pub fn convert(lines: Vec<Numbered>, settings: &Settings<'_>) -> Conversion {
    let mut converter = Converter {
        settings,
        variables: BTreeMap::new(),
        names: Names::default(),
        warnings: Vec::new(),
        homes: BTreeSet::new(),
    };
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
                    .push("MAILTO has no effect: no mail is sent; read the output with `raftsman cron logs`".into());
            }
            "CRON_TZ" | "RANDOM_DELAY" if self.settings.dialect != Dialect::Cronie && !value.is_empty() => {
                let (cron, dialect) = match self.settings.dialect {
                    Dialect::Busybox => ("BusyBox", "busybox"),
                    _ => ("Debian's cron", "debian"),
                };
                self.warnings.push(match self.settings.is_dialect_given {
                    true => format!("{name} does not change the times, as in {cron}; --dialect cronie applies it"),
                    false => format!(
                        "{name} is applied as in cronie, but {cron} ignores it; --dialect {dialect} keeps its times"
                    ),
                });
            }
            "TZ" if self.zone().is_ok_and(|zone| zone != value) => {
                self.warnings
                    .push("TZ applies to the commands only; CRON_TZ or --time-zone sets the zone of schedules".into());
            }
            "SHELL" if value != "/bin/sh" => self.warnings.push(format!("the image must contain the shell {value}")),
            "SHELL" | "PATH" => {}
            _ => {
                self.warn_of_host_paths(&value, None);
                self.warnings.extend(shell::loopback(&value));
                self.warnings.extend(container_log::warnings(&value));
            }
        }
        if self.settings.dialect == Dialect::Busybox && !["MAILTO", "SHELL", "PATH"].contains(&name.as_str()) {
            self.warnings.push(format!("the commands get the variable {name}, which BusyBox does not set"));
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

    /// A variable that only cronie interprets.
    fn cronie_setting(&self, name: &str) -> Option<&str> {
        self.variable(name).filter(|_| self.settings.dialect == Dialect::Cronie || !self.settings.is_dialect_given)
    }

    fn zone(&self) -> Result<&str, Problem> {
        let zone = self.cronie_setting("CRON_TZ").map_or(self.settings.time_zone, |zone| zone.trim_start_matches(':'));
        if host::is_zone(zone) { Ok(zone) } else { Err(Problem::Zone(zone.to_owned())) }
    }

    fn jitter_seconds(&self) -> Result<u32, Problem> {
        let text = self.cronie_setting("RANDOM_DELAY").unwrap_or("0");
        let minutes = text.parse().ok().filter(|minutes| *minutes <= RANDOM_DELAY_MINUTES_MAX);
        minutes.map(|minutes: u32| minutes * 60).ok_or_else(|| Problem::Delay(text.to_owned()))
    }

    fn entry(&mut self, entry: &Entry) -> Result<Draft<CronJob>, Problem> {
        let Settings { template, policy, connection, dialect, prefix, source, .. } = *self.settings;
        let (command, input) = entry.command_and_input(dialect);
        self.warn_of_columns(entry);
        self.warn_of_times(entry);
        self.warn_of_syntax(entry, &command, &input);
        self.warnings.extend(shell::host_dependencies(&command));
        self.warnings.extend(container_log::warnings(&command));
        let (name, account) = (self.names.next(prefix, entry, &command), self.account(entry));
        let process = Process { argv: self.argv(&command, &input), ..self.environment(entry, account.as_ref()) };
        self.warnings.extend(crate::workload::mistakes::signal_to_shell(template, &process.argv));
        let mut job_spec = template.job_spec(&process);
        let pod = &mut job_spec["template"]["spec"];
        pod["securityContext"]["supplementalGroups"] = json!(account.as_ref().map(host::supplementary_groups));
        self.warn_of_host_paths(&command, process.workdir.as_deref());
        let busybox_times = if dialect == Dialect::Busybox { schedule::of_busybox(&entry.times) } else { None };
        let schedule = busybox_times.as_ref().unwrap_or(&entry.schedule);
        let scheduled = Scheduled { name: &name, schedule, time_zone: Some(self.zone()?), job_spec };
        let mut manifest = scheduled.manifest(template, policy);
        manifest["metadata"]["labels"][SOURCE] = json!(source);
        if let seconds @ 1.. = self.jitter_seconds()? {
            manifest["spec"]["jitterSeconds"] = json!(seconds);
        }
        if dialect == Dialect::Busybox {
            // BusyBox follows the local clock, and skips an entry whose previous run is still active.
            manifest["spec"]["clockChange"] = json!("Kubernetes");
            if manifest["spec"]["concurrencyPolicy"].is_null() {
                manifest["spec"]["concurrencyPolicy"] = json!("Forbid");
            }
        }
        let draft = Draft::<CronJob>::new(manifest, connection).map_err(|error| Problem::Invalid(error.to_string()))?;
        self.warnings.extend(draft.object.warnings(None));
        Ok(draft)
    }

    fn shell(&self) -> &str {
        self.variable("SHELL").unwrap_or("/bin/sh")
    }

    fn argv(&self, command: &str, input: &str) -> Vec<String> {
        let (shell, redirected) = (self.shell(), container_log::redirected(command));
        let needs_copies =
            redirected.is_some() || self.variables.values().any(|it| container_log::redirected(it).is_some());
        let prefix = if needs_copies { container_log::COPY_STREAMS } else { "" };
        let command = &*format!("{prefix}{}", redirected.as_deref().unwrap_or(command));
        let wrapped = |script| vec!["/bin/sh", "-c", script, "sh", input, shell, command];
        let argv = match input {
            _ if shell::has_background(command, shell) => wrapped(AWAIT_BACKGROUND),
            "" => vec![shell, "-c", command],
            _ => wrapped(FEED_INPUT),
        };
        argv.into_iter().map(str::to_owned).collect()
    }

    /// The account of `--user`, or else of the user column.
    fn account(&mut self, entry: &Entry) -> Option<User> {
        let flag = self.settings.template.user.map(|user| user.uid);
        let account = flag.map_or_else(|| host::account(entry.user.as_ref()?), host::account_of);
        self.warnings.extend(match (flag, &entry.user, &account) {
            (Some(uid), _, None) => Some(format!(
                "UID {uid} has no account on this machine, so HOME and the working directory are not its own"
            )),
            (Some(_), Some(name), Some(user)) if user.name != *name => {
                Some(format!("runs as {} instead of {name}, because of --user", user.name))
            }
            (None, Some(name), None) => {
                Some(format!("user {name} does not exist on this machine, so it runs as the image's user"))
            }
            (None, Some(name), Some(User { uid, gid, .. })) if !uid.is_root() => {
                Some(format!("runs as UID {uid} and GID {gid}, as {name} does on this machine"))
            }
            _ => None,
        });
        account
    }

    /// The variables, the user and the working directory that cron would give the entry.
    fn environment(&mut self, entry: &Entry, account: Option<&User>) -> Process {
        let mut env = self.variables.clone();
        for value in env.values_mut() {
            if let Some(redirected) = container_log::redirected(value) {
                *value = redirected;
            }
        }
        // Under cron, `date` shows the machine's local time. A container would show UTC.
        if !["UTC", "Etc/UTC"].contains(&self.settings.time_zone) {
            env.entry("TZ".to_owned()).or_insert_with(|| self.settings.time_zone.to_owned());
        }
        if let Some(name) = account.map(|user| &user.name).or(entry.user.as_ref()) {
            env.insert("LOGNAME".to_owned(), name.clone());
            env.insert("SHELL".to_owned(), self.shell().to_owned());
            env.entry("USER".to_owned()).or_insert_with(|| name.clone());
        }
        let mut workdir = self.variable("HOME").map(str::to_owned);
        if let Some(user) = account.filter(|_| workdir.is_none()) {
            env.insert("HOME".to_owned(), user.dir.display().to_string());
            workdir = self.usable_home(user);
        }
        let workdir = workdir.filter(|home| home.starts_with('/'));
        let user = account.map(|user| (user.uid.as_raw(), user.gid.as_raw()));
        Process { env: env.into_iter().collect(), workdir, user, ..Process::default() }
    }

    /// `None` for a placeholder such as `/nonexistent`, which the node would create.
    fn usable_home(&mut self, User { name, dir, .. }: &User) -> Option<String> {
        let home = dir.display().to_string();
        let is_mounted = self.settings.template.mounts(&home);
        if !is_mounted && self.homes.insert(home.clone()) {
            let problem = match dir.is_dir() {
                true => format!("is not mounted; if the command reads or writes files there, pass --volume {home}"),
                false => "does not exist, so the working directory is that of --workdir or the image".to_owned(),
            };
            self.warnings.push(format!("the home directory of {name} {problem}"));
        }
        (is_mounted || dir.is_dir()).then_some(home)
    }

    /// A line with one column too many is valid, but runs the wrong program.
    fn warn_of_columns(&mut self, entry: &Entry) {
        let mut words = entry.user.as_deref().into_iter().chain(entry.text.split_whitespace());
        let (Some(first), Some(second)) = (words.next(), words.next()) else { return };
        let is_name = first.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
            && first.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
        let may_be_user =
            self.settings.may_have_users && is_name && !second.starts_with(['-', '>', '<', '|', '&', '#']);
        if schedule::is_sixth_field(first) {
            let role = if entry.user.is_some() { "user" } else { "command" };
            self.warnings
                .push(format!("{first} is read as the {role}: cron has five time fields, without seconds or years"));
        } else if may_be_user && !shell::is_well_known(first) && !host::has_program(first) {
            self.warnings.push(format!(
                "{first} is read as the command, but this machine has no such program; if it is a user name, pass --system"
            ));
        }
    }

    /// Time fields that are imported as they were meant, but that the dialect reads differently.
    fn warn_of_times(&mut self, Entry { times, schedule, .. }: &Entry) {
        let sevens = |text: &str| text.rsplit(' ').next().unwrap_or_default().matches('7').count();
        let warning = match self.settings.dialect {
            Dialect::Cronie => return,
            _ if times.contains('~') => "~ picks a value from the range, which only cronie does",
            Dialect::Debian if sevens(schedule) > sevens(times) => {
                "the range that ends with Sunday will run, although Debian's cron may skip it"
            }
            Dialect::Busybox if sevens(times) > 0 => {
                "day of week 7 is read as Sunday, although BusyBox knows only 0 to 6"
            }
            _ => return,
        };
        self.warnings.push(warning.to_owned());
    }

    fn warn_of_syntax(&mut self, entry: &Entry, command: &str, input: &str) {
        let dialect = self.settings.dialect;
        let (debian, cronie) = (entry.command_and_input(Dialect::Debian), entry.command_and_input(Dialect::Cronie));
        let has_percent = !input.is_empty() || command.matches('%').count() < entry.text.matches('%').count();
        let findings = [
            (
                debian != cronie && dialect == Dialect::Debian,
                r"\\ becomes \, as in Debian's cron; --dialect cronie keeps it",
            ),
            (
                debian != cronie && dialect == Dialect::Cronie,
                r"\\ is kept, as in cronie; --dialect debian turns it into \",
            ),
            (
                has_percent && dialect != Dialect::Busybox,
                r"% ends the command and the rest is its input; for a percent sign write \%, or pass --dialect busybox",
            ),
            (
                entry.text.contains('#') && dialect == Dialect::Busybox,
                "as in BusyBox, # ends the command, even in quotes",
            ),
            (entry.text.ends_with('\\'), "a backslash does not continue the line; join the lines"),
            (
                shell::has_background(command, self.shell()),
                "& (in /bin/sh also &>) starts a background process: the run waits for it, but does not fail if it fails",
            ),
        ];
        self.warnings
            .extend(findings.into_iter().filter(|(applies, _)| *applies).map(|(_, warning)| warning.to_owned()));
    }

    fn warn_of_host_paths(&mut self, text: &str, home: Option<&str>) {
        let is_mounted = |path: &str| match (path.split_once('/'), home) {
            (Some(("~" | "." | "$HOME" | "${HOME}", rest)), Some(home)) => {
                self.settings.template.mounts(&format!("{home}/{rest}"))
            }
            _ => self.settings.template.mounts(path),
        };
        let paths: BTreeSet<&str> = shell::paths(text).filter(|path| !is_mounted(path)).collect();
        if !paths.is_empty() {
            let paths = Vec::from_iter(paths).join(", ");
            self.warnings.push(format!(
                "host paths are not visible in the container: {paths}; put them in the image, or use --volume"
            ));
        }
    }
}
