//! Where the API servers are, and who is calling.

use std::path::{Path, PathBuf};

use transport::Line;

use crate::in_cluster::{self, InClusterError};
use crate::kubeconfig::{self, KubeconfigError};

/// What a [`crate::Client`] needs to know. Certificates and keys are PEM.
#[derive(Clone, Debug, Default)]
pub struct Config {
    /// URLs, `https://host:port`. The first is used until it fails, then the next. `http://` speaks plaintext, which servers
    /// accept only on loopback with `--insecure`.
    pub servers: Vec<String>,
    /// The way to the only server, where that runs in this process.
    pub line: Option<Line>,
    /// The authority that signed the servers' certificates.
    pub ca: Option<Vec<u8>>,
    pub identity: Identity,
    /// The name in the servers' certificates, where it is not the URL's host.
    pub server_name: Option<String>,
    /// The context's namespace, for commands that take one by default.
    pub namespace: Option<String>,
    /// Where `ca` and `identity` came from. The client follows changes to them.
    pub source: Option<Source>,
    /// If set, the client learns of the cluster's other servers, and keeps them in this file for its next start.
    pub server_cache: Option<PathBuf>,
}

/// A context in kubeconfig files. Without files, `context` is the directory in which a Pod finds its ServiceAccount's token.
#[derive(Clone, Debug)]
pub struct Source {
    pub paths: Vec<PathBuf>,
    pub context: String,
}

impl Source {
    pub(crate) fn of_service_account(directory: &Path) -> Source {
        Source { paths: Vec::new(), context: directory.to_string_lossy().into_owned() }
    }

    pub(crate) fn service_account(&self) -> Option<&Path> {
        self.paths.is_empty().then(|| Path::new(&self.context))
    }
}

/// How the caller proves who it is.
#[derive(Clone, Default, PartialEq, Eq)]
pub enum Identity {
    #[default]
    Anonymous,
    /// A client certificate and its key, in PEM.
    Certificate { certificate: Vec<u8>, key: Vec<u8> },
    /// Sent as `authorization: Bearer`.
    Token(String),
}

impl std::fmt::Debug for Identity {
    // By hand: keys and tokens must not reach a log.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Identity::Anonymous => "Anonymous",
            Identity::Certificate { .. } => "Certificate(..)",
            Identity::Token(_) => "Token(..)",
        })
    }
}

impl Config {
    /// Reads a kubeconfig file, by its current context.
    pub fn from_kubeconfig(path: impl AsRef<Path>) -> Result<Config, KubeconfigError> {
        Config::from_kubeconfigs(&[path.as_ref().to_owned()], None)
    }

    /// Merges several files as kubectl merges `KUBECONFIG`, and follows `context` or else the current one.
    pub fn from_kubeconfigs(paths: &[PathBuf], context: Option<&str>) -> Result<Config, KubeconfigError> {
        kubeconfig::read(paths, context)
    }

    /// Uses the ServiceAccount and the namespace of the Pod in which this process runs. `None` outside a Pod.
    pub fn in_cluster() -> Option<Result<Config, InClusterError>> {
        in_cluster::read()
    }

    /// The kubeconfig files that it follows, if any.
    pub fn kubeconfigs(&self) -> &[PathBuf] {
        self.source.as_ref().map_or(&[], |source| &source.paths)
    }
}
