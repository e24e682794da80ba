//! Which cluster a command talks to, and how its errors become exit codes.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use api::advice::Scope;
use api::meta::Object;
use chrono::Utc;
use clap::parser::ValueSource;
use client::kubeconfig::KubeconfigError;
use client::{Client, Config, Resource};
use data_dir::credentials::Credentials;
use data_dir::default_data_dir;
use exit_code::Failure;
use proto::meta_v1::{DeleteOptions, Preconditions};
use sha2::{Digest, Sha256};

/// Agents and controllers write the same objects: so often is a change tried again.
const CONFLICTS_MAX: u32 = 20;
/// Where a managed server with the default data directory keeps it.
const SERVER_KUBECONFIG: &str = "/var/lib/raftsman/admin.kubeconfig";
/// What to do about a kubeconfig that can no longer authenticate.
pub const AFTER_EXPIRY: &str = "replace the file with admin.kubeconfig from a server's data directory";

/// The flags by which a command finds its cluster.
#[derive(Clone, Debug, clap::Args)]
pub struct Connection {
    /// Path to the kubeconfig file [default: the files in $KUBECONFIG, else the dev cluster's, else ~/.kube/config, else
    /// /var/lib/raftsman/admin.kubeconfig, else the Pod's ServiceAccount]
    #[arg(long, value_name = "FILE", env = "RAFTSMAN_KUBECONFIG", overrides_with = "kubeconfig")]
    #[arg(help_heading = Connection::HEADING)]
    kubeconfig: Option<PathBuf>,
    /// Name of the kubeconfig context to use [default: the current context]
    #[arg(long, value_name = "NAME", overrides_with = "context", help_heading = Connection::HEADING)]
    context: Option<String>,
    /// Namespace to use [default: the context's namespace, else "default"]
    #[arg(short, long, value_name = "NAME", overrides_with = "namespace", help_heading = Connection::HEADING)]
    namespace: Option<String>,
}

/// A client, and the namespace that a command means when none is written.
#[derive(Clone)]
pub struct Session {
    pub client: Client,
    pub namespace: String,
}

impl Session {
    pub fn in_namespace(&self, namespace: &str) -> Session {
        Session { client: self.client.clone(), namespace: namespace.to_owned() }
    }

    /// Deletes exactly this object, and never a newer one of the same name.
    pub async fn delete<K: Resource>(&self, object: &K, propagation: &str) -> Result<(), client::Error> {
        let options = DeleteOptions {
            propagation_policy: Some(propagation.to_owned()),
            preconditions: Some(Preconditions { uid: Some(object.uid().to_owned()), resource_version: None }),
            ..DeleteOptions::default()
        };
        self.client.delete::<K>(object.namespace(), object.name(), options).await.map(drop)
    }

    /// Reads an object, changes it and, unless this is a dry run, writes it back. `change` returns whether it changed
    /// anything. This function returns the resulting object and the same flag.
    pub async fn change<K: Resource>(
        &self,
        name: &str,
        dry_run: bool,
        change: impl Fn(&mut K) -> bool,
    ) -> Result<(K, bool), client::Error> {
        let mut conflicts = 0;
        loop {
            let mut object: K = self.client.get(&self.namespace, name).await?;
            let changed = change(&mut object);
            if !changed || dry_run {
                return Ok((object, changed));
            }
            match self.client.update(object).await {
                Err(error) if error.is_conflict() && conflicts < CONFLICTS_MAX => conflicts += 1,
                updated => return Ok((updated?, true)),
            }
        }
    }
}

impl Connection {
    /// The heading of the three flags in `--help`.
    pub const HEADING: &str = "Global options";

    /// The definitions of the three flags.
    pub fn flags() -> Vec<clap::Arg> {
        <Connection as clap::Args>::augment_args(clap::Command::new("flags")).get_arguments().cloned().collect()
    }

    /// Whether a command has these flags. A daemon has only a `--kubeconfig` of its own.
    pub fn is_used_by(command: &clap::Command) -> bool {
        command.get_arguments().any(|arg| arg.get_id() == "context")
    }

    /// The flags that the user has typed. A variable also applies to the next command, and so is left out.
    pub fn scope(matches: &clap::ArgMatches) -> Scope {
        if let Some((_, inner)) = matches.subcommand() {
            return Connection::scope(inner);
        }
        let typed = |id: &str| {
            let value = matches.try_get_raw(id).ok()??.next_back()?.to_string_lossy().into_owned();
            Some(value).filter(|it| !it.is_empty() && matches.value_source(id) == Some(ValueSource::CommandLine))
        };
        // As in `with_data_dir`. An agent's directory has no such file.
        let of_server =
            typed("data_dir").map(|dir| format!("{dir}/admin.kubeconfig")).filter(|it| Path::new(it).exists());
        Scope {
            kubeconfig: of_server.or_else(|| typed("kubeconfig")),
            context: typed("context"),
            namespace: typed("namespace"),
        }
    }

    /// For commands that delete or change many objects: an unset shell variable must not mean the default namespace.
    pub(crate) fn reject_empty_namespace(&self) -> Result<(), String> {
        if self.namespace.as_deref() == Some("") {
            return Err("--namespace is empty; name a namespace, or omit the flag to use the default".to_owned());
        }
        Ok(())
    }

    /// Whether a flag or a variable names the kubeconfig.
    pub fn is_named(&self) -> bool {
        self.kubeconfig.is_some() || variable("KUBECONFIG").is_some()
    }

    /// For commands with a `--data-dir`: if it is given, that server's admin kubeconfig is used.
    pub fn with_data_dir(&self, data_dir: Option<&Path>) -> Connection {
        let kubeconfig = data_dir.map(|dir| dir.join("admin.kubeconfig")).or_else(|| self.kubeconfig.clone());
        Connection { kubeconfig, ..self.clone() }
    }

    pub fn open(&self) -> Result<Session, Failure> {
        let config = self.config()?;
        warn_if_expiring(&config);
        let namespace = non_empty(&self.namespace).or(config.namespace.as_deref()).unwrap_or("default").to_owned();
        Ok(Session { client: connect(config)?, namespace })
    }

    /// The value of `--namespace`, for a command that a message suggests.
    pub(crate) fn namespace_flag(&self) -> Option<&str> {
        non_empty(&self.namespace)
    }

    pub(crate) fn context_flag(&self) -> Option<&str> {
        non_empty(&self.context)
    }

    /// The kubeconfigs that `login` may edit: the named one, those in `KUBECONFIG`, or kubectl's default.
    pub(crate) fn files_to_edit(&self) -> Vec<PathBuf> {
        match (&self.kubeconfig, variable("KUBECONFIG")) {
            (Some(path), _) => vec![path.clone()],
            (None, Some(list)) => std::env::split_paths(&list).filter(|path| !path.as_os_str().is_empty()).collect(),
            (None, None) => variable("HOME").iter().map(|home| Path::new(home).join(".kube/config")).collect(),
        }
    }

    /// The selected context of the kubeconfig.
    pub fn config(&self) -> Result<Config, Failure> {
        let context = non_empty(&self.context);
        let files = match (&self.kubeconfig, variable("KUBECONFIG")) {
            (Some(path), _) => vec![path.clone()],
            (None, Some(list)) => listed_files(&list)?,
            (None, None) => return default_config(context),
        };
        Config::from_kubeconfigs(&files, context).map_err(Failure::failed)
    }
}

/// A client that also uses the servers that the CLI has learned of.
pub fn connect(config: Config) -> Result<Client, Failure> {
    Ok(Client::connect(&Config { server_cache: server_cache(&config), ..config })?.with_warning_handler(print_warning))
}

/// Prints a warning of the server. As in kubectl, a command that writes many objects prints each text once.
pub(crate) fn print_warning(warning: &str) {
    static PRINTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    if PRINTED.lock().is_ok_and(|mut printed| printed.insert(warning.to_owned())) {
        eprintln!("Warning: {}", api::text::printable(warning));
    }
}

/// Whether the servers run, but have no quorum. Pods continue meanwhile, so a command that follows them waits, and says so once.
pub(crate) fn awaits_quorum(error: &client::Error) -> bool {
    if error.is_no_quorum() {
        print_warning("no reachable server has a quorum; waiting for one (`raftsman status` shows the cause)");
    }
    error.is_no_quorum()
}

/// After a revocation, names the servers that have not seen it.
pub(crate) async fn warn_of_absent_servers(client: &Client) {
    for server in client.servers().await.unwrap_or_default().iter().filter(|server| !server.live) {
        print_warning(&format!(
            "server {} is down or cut off; until it reconnects, it may still accept the revoked credentials for status and metrics",
            server.name
        ));
    }
}

/// Keeps the learned servers when the CA or the servers of a kubeconfig have changed to those of `config`.
pub fn remember_servers(config: &Config, in_use: &str, listed: &[String]) {
    let others = listed.iter().filter(|url| *url != in_use).cloned();
    let urls: Vec<String> = std::iter::once(in_use.to_owned()).chain(others).collect();
    if let Some(path) = server_cache(config) {
        // As in every command, the cache is optional.
        client::server_cache::write(&path, &urls).ok();
    }
}

/// Where the CLI remembers the servers that it has learned of, for this cluster and these configured servers.
fn server_cache(config: &Config) -> Option<PathBuf> {
    let home = || variable("HOME").map(|home| Path::new(&home).join(".cache"));
    let cache = variable("XDG_CACHE_HOME").map(PathBuf::from).or_else(home)?;
    let digest = Sha256::new().chain_update(config.ca.as_ref()?).chain_update(config.servers.join(",")).finalize();
    Some(cache.join("raftsman/servers").join(format!("{digest:.32x}")))
}

/// As in kubectl, an empty flag counts as unset.
fn non_empty(flag: &Option<String>) -> Option<&str> {
    flag.as_deref().filter(|value| !value.is_empty())
}

pub(crate) fn variable(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}

/// A file that cannot be examined counts as present. Reading it then fails, instead of another cluster being used.
fn is_present(path: &Path) -> bool {
    path.try_exists().unwrap_or(true)
}

/// The files of `KUBECONFIG`. Like kubectl, this skips missing ones.
fn listed_files(list: &OsStr) -> Result<Vec<PathBuf>, Failure> {
    let files: Vec<PathBuf> = std::env::split_paths(list).filter(|path| is_present(path)).collect();
    if files.is_empty() {
        let list = list.display();
        return Err(Failure::Failed(format!("KUBECONFIG={list} names no existing file; correct it or unset it")));
    }
    Ok(files)
}

/// The dev cluster's kubeconfig, else `~/.kube/config`, else this machine's server's. A later one is also used for a
/// `--context` that an earlier one lacks. Without any of them, a Pod uses its ServiceAccount.
fn default_config(context: Option<&str>) -> Result<Config, Failure> {
    let dev = default_data_dir().ok().map(|directory| directory.join("admin.kubeconfig"));
    let home = variable("HOME").map(|home| Path::new(&home).join(".kube/config"));
    let server = Some(PathBuf::from(SERVER_KUBECONFIG)).filter(|path| path.exists());
    let candidates: Vec<PathBuf> = dev.into_iter().chain(home).chain(server).collect();
    let mut lacking = Vec::new();
    let in_cluster = context.is_none().then(Config::in_cluster).flatten();
    // A container that sees the host's files must not fail on those of another user.
    let is_usable =
        |path: &Path| if in_cluster.is_some() { std::fs::File::open(path).is_ok() } else { is_present(path) };
    for path in candidates.iter().filter(|path| is_usable(path)) {
        match Config::from_kubeconfigs(std::slice::from_ref(path), context) {
            Err(error @ KubeconfigError::NoContext { .. }) if context.is_some() => lacking.push(error.to_string()),
            result => return result.map_err(Failure::failed),
        }
    }
    if !lacking.is_empty() {
        return Err(Failure::Failed(lacking.join("; ")));
    }
    if let Some(config) = in_cluster {
        exit_code::advise_for_service_account();
        return config.map_err(|error| Failure::Unreachable(format!("no cluster is configured: {error}")));
    }
    let missing: String = candidates.iter().map(|path| format!("{} does not exist; ", path.display())).collect();
    Err(Failure::Unreachable(format!("no cluster is configured: {missing}start `raftsman dev`, or pass --kubeconfig")))
}

/// Warns if the client certificate of a kubeconfig has less than a quarter of its lifetime left.
fn warn_if_expiring(config: &Config) {
    let now = Utc::now();
    let Some(info) = Credentials::of(config).info().filter(|info| info.is_expiring(now)) else { return };
    let file = match config.kubeconfigs() {
        [path] => path.display().to_string(),
        _ => "the kubeconfig".to_owned(),
    };
    let at = api::time::rfc3339(info.not_after);
    if info.validity().is_expired(now) {
        eprintln!("Warning: the client certificate in {file} expired at {at}; {AFTER_EXPIRY}");
    } else {
        eprintln!(
            "Warning: the client certificate in {file} expires at {at}; renew it with `raftsman certificate renew`"
        );
    }
}
