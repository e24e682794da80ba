//! Which daemons to check for, and their effective settings: flags over variables over the file over defaults.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

use exit_code::Failure;
use server::needs::{Needs, TokenError};

use super::DoctorArgs;
use super::report::Check;

/// Where the systemd units read `server.toml` and `agent.toml`.
const INSTALLED: &str = "/etc/raftsman";
/// Where `systemctl enable` links the units.
const ENABLED: &str = "/etc/systemd/system/multi-user.target.wants";

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Role {
    Dev,
    Server,
    Agent,
}

impl Role {
    pub fn name(self) -> &'static str {
        match self {
            Role::Dev => "dev",
            Role::Server => "server",
            Role::Agent => "agent",
        }
    }
}

pub struct Target {
    pub role: Role,
    pub config: Option<PathBuf>,
    pub needs: Needs,
    /// Set if the daemon is running.
    pub pid: Option<i32>,
    /// What the daemon would log about its configuration file.
    warnings: Vec<String>,
}

/// The flags that are passed on to the daemon's own parser.
type Flags<'a> = [(&'static str, &'a OsStr)];

/// Parses a daemon's command line as the daemon would. Returns what it needs, and its warnings about its configuration file.
pub type Parse<'a> = &'a dyn Fn(Vec<OsString>) -> Result<(Needs, Vec<String>), Failure>;

impl Target {
    fn load(role: Role, config: Option<&Path>, flags: &Flags, parse: Parse) -> Result<Target, Failure> {
        let file = config.map(|path| ("--config", path.as_os_str()));
        // Joined by `=`, so that a value may begin with a dash.
        let flags = flags.iter().chain(&file).map(|(flag, value)| match *flag {
            "--init" => OsString::from(flag),
            _ => [OsStr::new(flag), value].join(OsStr::new("=")),
        });
        let (needs, warnings) =
            parse(["raftsman", role.name()].map(OsString::from).into_iter().chain(flags).collect())?;
        Ok(Target { role, config: config.map(Path::to_owned), needs, pid: None, warnings })
    }

    pub(super) fn running(role: Role, pid: i32, command_line: Vec<OsString>, parse: Parse) -> Result<Target, Failure> {
        let config = config_flag(&command_line).or_else(|| std::env::var_os("RAFTSMAN_CONFIG").map(PathBuf::from));
        let (needs, warnings) = parse(command_line)?;
        Ok(Target { role, config, needs, pid: Some(pid), warnings })
    }

    pub fn ignored_settings(&self) -> impl Iterator<Item = Check> {
        let fix = "remove the setting, unless another daemon reads the same file";
        self.warnings.iter().map(move |warning| Check::warning("config", warning, fix))
    }
}

fn config_flag(command_line: &[OsString]) -> Option<PathBuf> {
    let separate = command_line.iter().skip_while(|word| *word != "--config").nth(1).map(PathBuf::from);
    separate
        .or_else(|| command_line.iter().find_map(|word| word.to_str()?.strip_prefix("--config=")).map(PathBuf::from))
}

fn flags(args: &DoctorArgs) -> Vec<(&'static str, &OsStr)> {
    let flags = [
        ("--data-dir", args.data_dir.as_deref().map(Path::as_os_str)),
        ("--listen-api", args.listen_api.as_deref().map(OsStr::new)),
        ("--listen-client", args.listen_client.as_deref().map(OsStr::new)),
        ("--listen-peer", args.listen_peer.as_deref().map(OsStr::new)),
        ("--listen-metrics", args.listen_metrics.as_deref().map(OsStr::new)),
        ("--init", args.init.then_some(OsStr::new(""))),
        ("--join", args.join.as_deref().map(OsStr::new)),
        ("--token", args.token.as_deref().map(OsStr::new)),
        ("--token-file", args.token_file.as_deref().map(Path::as_os_str)),
        ("--advertise-address", args.advertise_address.as_deref().map(OsStr::new)),
    ];
    flags.into_iter().filter_map(|(flag, value)| Some((flag, value?))).collect()
}

/// Whether the caller describes a daemon, instead of asking about those on this machine.
pub fn has_settings(args: &DoctorArgs) -> bool {
    args.config_file.is_some() || !flags(args).is_empty() || std::env::var_os("RAFTSMAN_DATA_DIR").is_some()
}

/// The daemons to check in addition to the `running` ones.
pub fn choose(args: &DoctorArgs, is_root: bool, running: &[Role], parse: Parse) -> Result<Vec<Target>, Failure> {
    if !running.is_empty() && (args.role.is_some() || !is_root) {
        return Ok(Vec::new());
    }
    let flags = flags(args);
    let config = args.config_file.as_deref();
    if let Some(role) = args.role {
        if let Some(flag) = foreign_flag(role, &flags) {
            return Err(Failure::Usage(format!(
                "`raftsman {}` has no {flag}; remove it or change --role",
                role.name()
            )));
        }
        return Ok(vec![Target::load(role, config, &flags, parse)?]);
    }
    if is_root && config.is_none() && flags.is_empty() {
        let mut installed = installed(Path::new(INSTALLED), Path::new(ENABLED), parse)?;
        installed.retain(|target| !running.contains(&target.role));
        if !installed.is_empty() || !running.is_empty() {
            return Ok(installed);
        }
    }
    Ok(vec![infer(config, &flags, parse)?])
}

/// A flag that this daemon does not have.
fn foreign_flag(role: Role, flags: &Flags) -> Option<&'static str> {
    let lacks: &[&str] = match role {
        Role::Dev => &["--listen-peer", "--init", "--join", "--token", "--token-file", "--advertise-address"],
        Role::Server => &[],
        Role::Agent => &["--listen-api", "--listen-client", "--listen-peer", "--init", "--advertise-address"],
    };
    flags.iter().map(|(flag, _)| *flag).find(|flag| lacks.contains(flag))
}

/// The daemons that have a configuration file in `directory` and a unit in `enabled`. The file alone says nothing,
/// because the package installs both files everywhere.
pub fn installed(directory: &Path, enabled: &Path, parse: Parse) -> Result<Vec<Target>, Failure> {
    let is_enabled = |role: &Role| enabled.join(format!("raftsman-{}.service", role.name())).exists();
    let roles = [Role::Server, Role::Agent].into_iter().filter(is_enabled);
    let files = roles.map(|role| (role, directory.join(format!("{}.toml", role.name()))));
    files.filter(|(_, file)| file.exists()).map(|(role, file)| Target::load(role, Some(&file), &[], parse)).collect()
}

/// The first daemon that uses every flag and every setting of the file, and that the join token is for.
pub fn infer(config: Option<&Path>, flags: &Flags, parse: Parse) -> Result<Target, Failure> {
    let mut mismatched = None;
    for role in [Role::Dev, Role::Server, Role::Agent] {
        if foreign_flag(role, flags).is_none() {
            let target = Target::load(role, config, flags, parse)?;
            match target.needs.join.as_ref().map(|join| &join.token) {
                _ if !target.warnings.is_empty() => {}
                Some(Err(TokenError::WrongKind { .. })) => mismatched = Some(target),
                _ => return Ok(target),
            }
        }
    }
    if let Some(target) = mismatched {
        return Ok(target);
    }
    Err(Failure::Usage("the settings are for more than one daemon; choose one with --role dev, server or agent".into()))
}
