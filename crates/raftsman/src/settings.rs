//! Where a setting comes from: flag over environment variable over file over default.
//!
//! clap knows flags, `RAFTSMAN_*` variables and defaults. The file comes in between by becoming the
//! defaults of this run:
//!
//! ```toml
//! log-format = "json"          # at the top: for whichever daemon is started
//! [agent]                      # for `raftsman agent` alone; over what stands at the top
//! server = ["https://10.0.0.1:6443"]
//! max-pods = 500
//! ```
//!
//! A key is a flag's name without its dashes. No key is ignored silently: one that no daemon knows is an error, and one
//! that is for another daemon is logged as a warning.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::builder::StyledStr;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command, FromArgMatches};
use cli::connection::Connection;
use exit_code::Failure;

use crate::commands::{self, Cli};
use crate::{help, hints};
use file::{Error, File, Setting};

mod file;
mod leading;
mod path;
#[cfg(test)]
#[cfg(feature = "full")]
mod tests;

/// The file that the packaged systemd unit passes to the server.
const INSTALLED_SERVER_FILE: &str = "/etc/raftsman/server.toml";

/// Parses the command line over the environment, the file of `--config` and the defaults.
pub fn parse(args: impl IntoIterator<Item = OsString>) -> Result<Cli, Failure> {
    let args: Vec<OsString> = args.into_iter().collect();
    let mut command = path::expand_in(hide_environment(commands::command_for(&args)));
    let args = leading::move_behind_verb(&command, &args).map_err(|error| Failure::Usage(error.to_string()))?;
    let mut warnings = Vec::new();
    // This parse only looks for the file. The real one reports the errors. Clients must skip it, because it would consume an
    // --env-file that is a pipe.
    let may_have_file = args.iter().skip(1).find_map(|word| command.find_subcommand(word)).is_some_and(reads_file);
    let given = may_have_file.then(|| command.clone().ignore_errors(true).try_get_matches_from(&args).ok()).flatten();
    if let Some((daemon, given)) = given.as_ref().and_then(ArgMatches::subcommand)
        && let Ok(Some(path)) = given.try_get_one::<PathBuf>("config")
    {
        (command, warnings) = with_file(command, daemon, given, path)?;
    }
    if matches!(&args[..], [_, noun, verb, ..] if noun == "snapshot" && verb == "restore") {
        command = with_server_file(command, &args, Path::new(INSTALLED_SERVER_FILE))?;
    }
    let matches = command.try_get_matches_from_mut(&args).map_err(|error| help::respond(error, &mut command, &args));
    let usage = |error| Failure::Clap(Box::new(hints::add(error, &command, &args)));
    let matches = matches.map_err(usage)?;
    hints::reject_trailing_words(&command, &args, &matches)?;
    if takes_connection(&command, subcommands(&matches)) {
        exit_code::output::set_scope(Connection::scope(&matches), |words| {
            takes_connection(&commands::command(), words.iter().copied())
        });
    }
    Ok(Cli { warnings, ..Cli::from_arg_matches(&matches).map_err(usage)? })
}

fn subcommands(matches: &ArgMatches) -> impl Iterator<Item = &str> {
    std::iter::successors(matches.subcommand(), |(_, inner)| inner.subcommand()).map(|(name, _)| name)
}

/// Whether the command that `words` begin with has the global options.
fn takes_connection<'a>(mut command: &Command, mut words: impl Iterator<Item = &'a str>) -> bool {
    while let Some(inner) = words.next().and_then(|word| command.find_subcommand(word)) {
        command = inner;
    }
    !command.has_subcommands() && Connection::is_used_by(command)
}

fn reads_file(subcommand: &Command) -> bool {
    subcommand.get_arguments().any(|arg| arg.get_id() == "config")
}

/// Makes `--help` name environment variables without their values, which may hold credentials.
///
/// clap's `hide_env_values` would also drop the `=`, which scripts that read the help look for.
fn hide_environment(command: Command) -> Command {
    let hide = |arg: Arg| {
        let Some(name) = arg.get_env().map(|name| name.display().to_string()) else { return arg };
        let with_name = |help: &StyledStr| StyledStr::from(format!("{help} [env: {name}=]"));
        let help = with_name(&arg.get_help().cloned().unwrap_or_default());
        match arg.get_long_help().map(with_name) {
            Some(long_help) => arg.hide_env(true).help(help).long_help(long_help),
            None => arg.hide_env(true).help(help),
        }
    };
    command.mut_args(hide).mut_subcommands(hide_environment)
}

/// Makes the file's values the defaults of `daemon`'s flags. Also returns warnings about the keys that it does not use.
fn with_file(
    command: Command,
    daemon: &str,
    given: &ArgMatches,
    path: &Path,
) -> Result<(Command, Vec<String>), Failure> {
    let shown = path.display();
    let (used, ignored) = load(&command, daemon, path)?;
    let flags = command.find_subcommand(daemon).expect("the command line names this subcommand");
    let defaults = defaults(flags, given, &used).map_err(|error| Failure::Usage(format!("{shown} {error}")))?;
    let command = command.mut_subcommand(daemon, |flags| with_defaults(flags, defaults));
    Ok((command, ignored.iter().map(|warning| format!("{shown} {warning}")).collect()))
}

/// Gives `snapshot restore` the settings that it shares with the server, so that it restores to where the server will look.
fn with_server_file(command: Command, args: &[OsString], installed: &Path) -> Result<Command, Failure> {
    let matches = command.clone().ignore_errors(true).try_get_matches_from(args).ok();
    let given = matches.as_ref().and_then(ArgMatches::subcommand).and_then(|(_, noun)| noun.subcommand());
    let flags = command.find_subcommand("snapshot").and_then(|noun| noun.find_subcommand("restore"));
    let Some(((_, given), flags)) = given.zip(flags) else { return Ok(command) };
    let is_installed = given.value_source("data_dir") == Some(ValueSource::DefaultValue) && installed.exists();
    let named = given.try_get_one::<PathBuf>("config").ok().flatten().map(PathBuf::as_path);
    let Some(path) = named.or(is_installed.then_some(installed)) else { return Ok(command) };
    let shown = path.display().to_string();
    let (used, _) = load(&command, "server", path)?;
    let mut defaults = defaults(flags, given, &used).map_err(|error| Failure::Usage(format!("{shown} {error}")))?;
    defaults.push(("config".to_owned(), vec![shown]));
    Ok(command
        .mut_subcommand("snapshot", |noun| noun.mut_subcommand("restore", |flags| with_defaults(flags, defaults))))
}

/// Reads a file, and [selects](select) the settings of `daemon`.
fn load(command: &Command, daemon: &str, path: &Path) -> Result<(Vec<Setting>, Vec<Error>), Failure> {
    let shown = path.display();
    let bytes = file::read(path).map_err(|error| {
        Failure::Failed(format!("cannot read {shown}: {error}; --config must be the path of a TOML file"))
    })?;
    let file = file::parse(&bytes).map_err(|error| Failure::Failed(format!("{shown} {error}")))?;
    select(command, daemon, file).map_err(|error| Failure::Failed(format!("{shown} {error}")))
}

/// `defaults` has the values by the id of their flag.
fn with_defaults(flags: Command, defaults: Vec<(String, Vec<String>)>) -> Command {
    let set = |flags: Command, (id, values)| flags.mut_arg(id, |arg| arg.required(false).default_values(values));
    defaults.into_iter().fold(flags, set)
}

/// Splits the settings into those for `daemon` and warnings about the others.
fn select(command: &Command, daemon: &str, file: File) -> Result<(Vec<Setting>, Vec<Error>), Error> {
    let daemons = || command.get_subcommands().filter(|sub| reads_file(sub));
    let names = || daemons().map(Command::get_name);
    if let Some((name, line)) = file.sections.iter().find(|(name, _)| !names().any(|known| known == name)) {
        let message = format!("unknown section [{name}]; the sections are {}", names().collect::<Vec<_>>().join(", "));
        return Err(Error { line: *line, message });
    }
    let (mut used, mut ignored) = (Vec::<Setting>::new(), Vec::new());
    for setting in file.settings {
        let Setting { section, key, line, .. } = &setting;
        let in_scope = daemons().filter(|sub| section.as_deref().is_none_or(|section| section == sub.get_name()));
        let readers: Vec<&str> = in_scope.filter(|sub| flag(sub, key).is_some()).map(Command::get_name).collect();
        if readers.is_empty() {
            let owner = section.as_deref().unwrap_or(daemon);
            let message = format!("unknown setting {key:?}; use the name of a flag from `raftsman {owner} --help`");
            return Err(Error { line: *line, message });
        }
        if readers.contains(&daemon) {
            // A section wins over the top of the file.
            match used.iter_mut().find(|earlier| earlier.key == *key) {
                Some(earlier) if section.is_some() => *earlier = setting,
                Some(_) => {}
                None => used.push(setting),
            }
            continue;
        }
        let reason = match section {
            Some(section) => format!("[{section}] applies only to `raftsman {section}`, not to `raftsman {daemon}`"),
            None => format!("it is a setting of {}, not of `raftsman {daemon}`", readers.join(", ")),
        };
        ignored.push(Error { line: *line, message: format!("{key} is ignored: {reason}") });
    }
    // Agents of release 0.1.0 had no such flag. In a file that they share with a server, it is the server's port.
    let is_shared = daemon == "agent" && !ignored.is_empty();
    let servers_port =
        |setting: &mut Setting| is_shared && setting.section.is_none() && setting.key == "listen-metrics";
    ignored.extend(used.extract_if(.., servers_port).map(|Setting { key, line, .. }| Error {
        line,
        message: format!(
            "{key} is ignored: this file also configures another daemon, so set the agent's under [agent]"
        ),
    }));
    Ok((used, ignored))
}

/// The flag of a daemon that a file sets with `key`.
fn flag<'a>(daemon: &'a Command, key: &str) -> Option<&'a Arg> {
    daemon.get_arguments().find(|arg| arg.get_long() == Some(key) && key != "config")
}

/// The id and the checked values of each flag that only the file sets.
fn defaults(daemon: &Command, given: &ArgMatches, used: &[Setting]) -> Result<Vec<(String, Vec<String>)>, Error> {
    let overridden = |arg: &Arg| {
        matches!(given.value_source(arg.get_id().as_str()), Some(ValueSource::CommandLine | ValueSource::EnvVariable))
    };
    let flags = used.iter().filter_map(|setting| Some((flag(daemon, &setting.key)?, setting)));
    let effective = flags.filter(|(arg, _)| !overridden(arg));
    effective.map(|(arg, setting)| Ok((arg.get_id().to_string(), checked(arg, setting)?))).collect()
}

/// Runs the flag's own parser on each value, so that an error can name the line.
fn checked(arg: &Arg, setting: &Setting) -> Result<Vec<String>, Error> {
    let Setting { key, values, line, .. } = setting;
    let fail = |message: String| Error { line: *line, message };
    let takes_list = matches!(arg.get_action(), ArgAction::Append);
    if values.len() != 1 && !takes_list {
        return Err(fail(format!("{key} takes one value, not a list of {}", values.len())));
    }
    let parser = match arg.get_action() {
        ArgAction::SetTrue | ArgAction::SetFalse => clap::builder::ValueParser::bool(),
        _ => arg.get_value_parser().clone(),
    };
    let probe = Arg::new("value").long(key).value_parser(parser).value_delimiter(arg.get_value_delimiter());
    let mut probe = Command::new("probe").no_binary_name(true).arg(probe);
    let names_directory = arg.get_value_names().is_some_and(|names| names.iter().any(|name| name.ends_with("=DIR")));
    let check = |value: &String| {
        let invalid = |reason: &dyn std::fmt::Display| fail(format!("invalid value {value:?} for {key}: {reason}"));
        probe.try_get_matches_from_mut([format!("--{key}={value}")]).map_err(|error| invalid(&reason(&error)))?;
        match value.split_once('=').filter(|_| names_directory) {
            Some((name, directory)) => {
                Ok(format!("{name}={}", path::expand(directory.into()).map_err(|error| invalid(&error))?.display()))
            }
            None => Ok(value.clone()),
        }
    };
    values.iter().map(check).collect()
}

/// Why a value parser failed, without clap's text about the command line.
fn reason(error: &clap::Error) -> String {
    let choices = error.get(clap::error::ContextKind::ValidValue).map(ToString::to_string);
    match (std::error::Error::source(error), choices.filter(|choices| !choices.is_empty())) {
        (Some(source), _) => source.to_string(),
        (None, Some(choices)) => format!("expected one of {choices}"),
        (None, None) => "a value is required".to_owned(),
    }
}
