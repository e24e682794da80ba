//! How a daemon of its own finds the API servers: agent, controllers, scheduler.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::time::Duration;

use apiserver::Inside;
use clap::Args;
use client::{Client, Config, Identity};
use exit_code::Failure;
use proto::{BASELINE_CLUSTER_VERSION, BASELINE_RELEASE};
use tokio::time::Instant;

use super::components::Components;
use super::metrics::Metrics;
use super::ready::Ready;

const RETRY_PAUSE: Duration = Duration::from_millis(500);
const LOG_EVERY: Duration = Duration::from_secs(10);

/// Flags of controllers and of a scheduler that run alone.
#[derive(Clone, Debug, Args)]
pub struct RemoteFlags {
    /// Comma-separated URLs of the API servers [default: from the kubeconfig]
    #[arg(long, value_name = "URL", value_delimiter = ',', env = "RAFTSMAN_SERVER")]
    server: Vec<String>,
    /// Path to a member's control-plane.kubeconfig, from `raftsman pki create`
    #[arg(long, value_name = "FILE", env = "RAFTSMAN_KUBECONFIG")]
    kubeconfig: Option<PathBuf>,
    /// Address for unauthenticated Prometheus metrics. They are served at /metrics, without TLS [default: off]
    #[arg(long, value_name = "HOST:PORT", env = "RAFTSMAN_LISTEN_METRICS")]
    listen_metrics: Option<String>,
}

impl RemoteFlags {
    /// How to reach the API servers.
    pub fn config(&self) -> Result<Config, Failure> {
        config(self.kubeconfig.as_deref(), self.server.clone())
    }

    /// The registry of this process's metrics, which are served from now on where the flags say so.
    pub async fn metrics(&self, components: &mut Components) -> Result<Metrics, Failure> {
        Metrics::listening(components, self.listen_metrics.as_deref()).await
    }

    pub fn ready(&self) -> Ready {
        ready(self.kubeconfig.as_deref())
    }
}

/// The line by which a daemon that has nothing but a kubeconfig says that it is ready.
pub fn ready(kubeconfig: Option<&Path>) -> Ready {
    match kubeconfig {
        Some(path) => Ready::default().with("kubeconfig", path.display()),
        None => Ready::default(),
    }
}

/// The same caller on the server of this process.
pub fn within(config: &Config, server: &Inside) -> Result<Config, Failure> {
    let certificate = match &config.identity {
        Identity::Certificate { certificate, .. } => Some(&certificate[..]),
        _ => None,
    };
    let line = server.line(certificate);
    let line = line.ok_or_else(|| Failure::Failed("cannot parse the client certificate in the kubeconfig".into()))?;
    Ok(Config { line: Some(line), ..config.clone() })
}

/// Makes clients of the server in this process, whose informers reuse the objects that it decodes.
pub fn connector(config: &Config, server: &apiserver::Ready) -> impl Fn() -> Result<Client, Failure> + use<> {
    let (config, inside, handoff) = (config.clone(), server.inside.clone(), client::Handoff::default());
    let receiver = handoff.clone();
    // A transform that panics must not stop every server's watch cache. Its informer then decodes the object itself.
    server.decoded.pass_to(move |object, bytes| drop(catch_unwind(AssertUnwindSafe(|| receiver.offer(object, bytes)))));
    move || Ok(connect(&within(&config, &inside)?)?.with_handoff(handoff.clone()))
}

/// Waits for an API server, and refuses one whose cluster is below the baseline: it would drop fields that this release writes.
pub async fn require_baseline(client: &Client) -> Result<(), Failure> {
    let mut logged: Option<Instant> = None;
    loop {
        match client.cluster_version().await {
            Ok(BASELINE_CLUSTER_VERSION..) => return Ok(()),
            Ok(version) => {
                return Err(Failure::Failed(format!(
                    "the cluster is at version {version}, but this release needs version {BASELINE_CLUSTER_VERSION}; upgrade \
                     every server to {BASELINE_RELEASE} or later first, without --max-cluster-version"
                )));
            }
            Err(error) if logged.is_none_or(|at| at.elapsed() >= LOG_EVERY) => {
                tracing::warn!("waiting for an API server: {error}");
                logged = Some(Instant::now());
            }
            Err(_) => {}
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

pub fn connect(config: &Config) -> Result<Client, Failure> {
    Client::connect(config).map_err(Failure::failed)
}

/// What a kubeconfig says, with other servers where some are given.
pub fn config(kubeconfig: Option<&Path>, servers: Vec<String>) -> Result<Config, Failure> {
    let Some(kubeconfig) = kubeconfig else {
        // Plaintext servers know nobody, so nobody needs credentials.
        return match !servers.is_empty() && servers.iter().all(|url| url.starts_with("http://")) {
            true => Ok(Config { servers, ..Default::default() }),
            false => Err(Failure::Usage(
                "--kubeconfig is required; set it to a file from `raftsman pki create`, or use --server http://HOST:PORT for \
                 a server started with --insecure. An agent can also join with --join URL --token TOKEN"
                    .into(),
            )),
        };
    };
    let mut config = Config::from_kubeconfig(kubeconfig).map_err(|error| {
        Failure::Failed(format!("{error}; use a kubeconfig from `raftsman pki create` (--kubeconfig)"))
    })?;
    if !servers.is_empty() {
        config.servers = servers;
    }
    Ok(config)
}
