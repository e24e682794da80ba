//! From a container's spec to a command line: everything is worked out here, so that a runtime only has to run it.

pub mod downward;
pub mod env;
mod env_file;
pub mod expand;
mod image_files;
pub mod limits;
pub mod security;
pub mod sharing;
pub(crate) mod stop_signal;
pub mod sysctl;
mod user;

use std::collections::BTreeMap;
use std::path::PathBuf;

use api::cause::Diagnosis;
use api::job_changes::defaults;
use downward::Facts;
use env::{BYTES_MAX, Sources, Variables};
use expand::{TEXT_BYTES_MAX, expand};
use images::Image;
use limits::Limits;
use proto::core_v1::Container;
use security::{Security, security};
use sharing::{Circle, Pinned, Sharing, sharing};
pub use user::{User, user as user_of};

use crate::types::{Role, members, spec};

const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Where client libraries look for the API server.
const SERVER: [&str; 2] = ["KUBERNETES_SERVICE_HOST", "KUBERNETES_SERVICE_PORT"];

/// A container as it is to be run.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Launch {
    /// Program and arguments. Without a program it only waits, which no container of a Pod does.
    pub args: Vec<String>,
    pub env: Vec<(String, String)>,
    pub cwd: String,
    /// The folders that its root consists of, the topmost first.
    pub layers: Vec<PathBuf>,
    /// A file of its image. The image stays on the node as long as the container has a link to it.
    pub image_record: Option<PathBuf>,
    pub user: User,
    pub hostname: String,
    /// Files that it finds at these paths, with their text.
    pub files: Vec<(&'static str, String)>,
    pub mounts: Vec<Mount>,
    /// Directories whose file systems are synced before the container's exit is recorded.
    pub sync: Vec<PathBuf>,
    /// The image's `VOLUME` paths. They stay writable under a read-only root.
    pub image_volumes: Vec<String>,
    /// Where it may leave a word about its end.
    pub termination_message_path: String,
    /// What that file starts with.
    pub termination_message: Vec<u8>,
    pub security: Security,
    pub sharing: Sharing,
    /// The container whose PID namespace it joins, instead of the pause container's.
    pub pid_target: Option<String>,
    /// It is the only container of its Pod, and is never restarted.
    pub is_whole_pod: bool,
    pub namespaces: Pinned,
    /// Parameters of the kernel that hold for the container alone.
    pub sysctls: BTreeMap<String, String>,
    pub limits: Limits,
    /// Its own `/dev/shm` grows to its memory limit. See [`defaults`].
    pub has_large_shm: bool,
    /// What tells it to end; `None`: SIGTERM.
    pub stop_signal: Option<i32>,
    /// See [`api::stop_scope`].
    pub stops_session: bool,
    /// Whether it reads what somebody who attaches to it writes.
    pub stdin: bool,
    /// A file that it reads instead.
    pub stdin_file: Option<PathBuf>,
    pub terminal: bool,
    /// Its position among the Pod's containers, if it is a sidecar.
    pub sidecar_index: Option<usize>,
}

/// A file or folder of the node that the container sees.
#[derive(Clone, Debug, PartialEq)]
pub struct Mount {
    pub source: PathBuf,
    /// The path in `source` that is mounted instead of all of it; empty: all of it.
    pub inside: String,
    /// Where in the container.
    pub target: String,
    pub access: Access,
    /// Whether it shows what the node mounts below while the container runs.
    pub follows_node: bool,
    /// Further flags of the bind mount, such as `noexec`.
    pub options: Vec<String>,
}

impl Mount {
    pub fn read_write(source: PathBuf, target: &str) -> Mount {
        let (inside, target) = (String::new(), target.to_owned());
        Mount { source, inside, target, access: Access::ReadWrite, follows_node: false, options: Vec::new() }
    }
}

/// What a container may do with a mount.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Access {
    ReadWrite,
    ReadOnly,
    /// Nor does it write to what is mounted below.
    ReadOnlyThroughout,
}

/// Why a container can't be launched: its waiting reason and message.
#[derive(Debug, PartialEq)]
pub struct CannotLaunch {
    pub reason: &'static str,
    pub why: Diagnosis,
}

pub fn config_error(why: impl Into<Diagnosis>) -> CannotLaunch {
    CannotLaunch { reason: "CreateContainerConfigError", why: why.into() }
}

/// Works a container out.
pub fn launch(container: &Container, sources: &Sources, image: &Image, facts: &Facts) -> Result<Launch, CannotLaunch> {
    let error = |message: String| CannotLaunch { reason: "CreateContainerError", why: message.into() };
    let own = env::variables(container, sources, facts).map_err(config_error)?;
    user::check_non_root(facts.pod, container, image).map_err(config_error)?;
    let args = command(container, image, &own).map_err(config_error)?;
    if args.first().is_none_or(String::is_empty) {
        return Err(error("no command specified".to_owned()));
    }
    let spec = spec(facts.pod);
    let user = user::user(spec, container, image).map_err(error)?;
    let hostname = agent_network::hostname::own_name(facts.pod).map_err(config_error)?;
    let mut env = Variables::default();
    let defaults = [("PATH", PATH), ("HOSTNAME", &hostname), ("HOME", &user.home)];
    let of_image = image.config.env.iter().flatten().filter_map(|text| text.split_once('='));
    let own = own.into_list();
    let own = own.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    let terminal = container.tty.then_some(("TERM", "xterm"));
    let server = sources.server.iter().flat_map(|(host, port)| [(SERVER[0], host.as_str()), (SERVER[1], port)]);
    for (name, value) in defaults.into_iter().chain(terminal).chain(server).chain(of_image).chain(own) {
        env.set(name, value.to_owned()).map_err(config_error)?;
    }
    if env.get("HOME") == Some("") {
        // As with container engines.
        env.set("HOME", user.home.clone()).map_err(config_error)?;
    }
    let cwd = [&container.working_dir, &image.config.working_dir].into_iter().find(|dir| !dir.is_empty());
    let mut sharing = sharing(spec);
    let pid_target = sharing::pid_target(spec, &container.name).map(str::to_owned);
    if pid_target.is_some() {
        sharing.processes = Circle::Pod;
    }
    let mut security = security(spec, container, &facts.node.profiles).map_err(error)?;
    if sources.pod_ip.is_some() {
        security.allow_raw_sockets(container);
    }
    Ok(Launch {
        args,
        env: env.into_list(),
        cwd: cwd.cloned().unwrap_or_else(|| "/".to_owned()),
        layers: image.layers.clone(),
        image_record: image.record.clone(),
        user,
        hostname,
        files: Vec::new(),
        mounts: Vec::new(),
        sync: Vec::new(),
        image_volumes: image.config.volumes.clone(),
        termination_message_path: container.termination_message_path.clone(),
        termination_message: Vec::new(),
        security,
        sharing,
        pid_target,
        is_whole_pod: sharing::runs_once_alone(spec),
        namespaces: Pinned::default(),
        sysctls: sysctl::of_ipc(spec),
        limits: limits::in_pod(spec, container),
        has_large_shm: defaults::are_enabled(facts.pod.metadata.as_ref()) && defaults::needs_shm(container),
        stop_signal: stop_signal::number(&image.config.stop_signal),
        stops_session: api::stop_scope::is_session(facts.pod),
        stdin: container.stdin,
        stdin_file: None,
        terminal: container.tty,
        sidecar_index: members(spec)
            .position(|member| member.role == Role::Sidecar && member.container.name == container.name),
    })
}

/// `command` replaces the image's entry point and its arguments, `args` only the arguments. Variables are expanded in these two,
/// and not in what the image contributes.
fn command(container: &Container, image: &Image, variables: &Variables) -> Result<Vec<String>, String> {
    let entrypoint = image.config.entrypoint.iter().flatten().filter(|_| container.command.is_empty());
    let cmd = image.config.cmd.iter().flatten().filter(|_| container.command.is_empty() && container.args.is_empty());
    let of_image = entrypoint.chain(cmd).map(|text| (text.len() <= TEXT_BYTES_MAX).then(|| text.clone()));
    let of_pod = container.command.iter().chain(&container.args).map(|text| expand(text, |name| variables.get(name)));
    let (mut args, mut bytes) = (Vec::new(), variables.bytes);
    for arg in of_image.chain(of_pod) {
        let arg = arg.ok_or("an argument of the command is longer than 128 KiB")?;
        bytes += arg.len() + 1;
        if bytes > BYTES_MAX {
            return Err("the command and environment variables exceed 2 MiB in total".to_owned());
        }
        args.push(arg);
    }
    Ok(args)
}

#[cfg(test)]
mod tests {
    use images::ImageConfig;
    use proto::core_v1::{EnvVar, Pod};

    use super::*;
    use crate::types::NodeFacts;

    fn strings(list: &[&str]) -> Vec<String> {
        list.iter().map(ToString::to_string).collect()
    }

    fn args(command: &[&str], args: &[&str]) -> Result<Vec<String>, CannotLaunch> {
        let env = vec![EnvVar { name: "A".into(), value: "1".into(), value_from: None }];
        let container = Container { command: strings(command), args: strings(args), env, ..Container::default() };
        let config = ImageConfig {
            entrypoint: Some(strings(&["e$$"])),
            cmd: Some(strings(&["$(A)"])),
            ..ImageConfig::default()
        };
        let pod = Pod::default();
        let facts = Facts { pod: &pod, node: &NodeFacts::default() };
        launch(&container, &Sources::default(), &Image { config, ..Image::default() }, &facts).map(|launch| launch.args)
    }

    #[test]
    fn command_and_args_follow_kubernetes_table() {
        assert_eq!(args(&[], &[]), Ok(strings(&["e$$", "$(A)"])), "the image's own are not expanded");
        assert_eq!(args(&["x"], &[]), Ok(strings(&["x"])));
        assert_eq!(args(&[], &["$(A)"]), Ok(strings(&["e$$", "1"])));
        assert_eq!(args(&["x"], &["y", "$(A)", "$$(A)"]), Ok(strings(&["x", "y", "1", "$(A)"])));
    }

    #[test]
    fn a_command_that_no_program_can_be_given_is_refused() {
        let long = "x".repeat(100_000);
        assert!(args(&["x"], &[long.as_str(); 20]).is_ok());
        let error = args(&["x"], &[long.as_str(); 21]).unwrap_err();
        assert_eq!(error.reason, "CreateContainerConfigError");
        assert_eq!(error.why.message, "the command and environment variables exceed 2 MiB in total");
        let error = args(&["x"], &[&long.repeat(2)]).unwrap_err();
        assert_eq!(error.why.message, "an argument of the command is longer than 128 KiB");
    }

    #[test]
    fn the_containers_variables_win_over_the_images() {
        let config =
            ImageConfig { env: Some(strings(&["PATH=/p", "A=i"])), working_dir: "/w".into(), ..Default::default() };
        let env = vec![EnvVar { name: "A".into(), value: "own".into(), value_from: None }];
        let container = Container { command: strings(&["x"]), env, ..Container::default() };
        let pod = Pod::default();
        let facts = Facts { pod: &pod, node: &NodeFacts::default() };
        let launch = launch(&container, &Sources::default(), &Image { config, ..Image::default() }, &facts).unwrap();
        assert_eq!(launch.cwd, "/w");
        let value = |name: &str| launch.env.iter().find(|(own, _)| own == name).unwrap().1.clone();
        assert_eq!((value("PATH"), value("A")), ("/p".to_owned(), "own".to_owned()));
    }

    #[test]
    fn without_a_command_it_says_so() {
        let pod = Pod::default();
        let facts = Facts { pod: &pod, node: &NodeFacts::default() };
        let error = launch(&Container::default(), &Sources::default(), &Image::default(), &facts).unwrap_err();
        assert_eq!((error.reason, error.why.message.as_str()), ("CreateContainerError", "no command specified"));
    }
}
