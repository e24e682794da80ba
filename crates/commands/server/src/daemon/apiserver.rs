//! `raftsman apiserver`: an API server alone, on a store of ours or on an etcd cluster.

use std::path::PathBuf;
use std::sync::Arc;

use api::release::git_version;
use apiserver::certificates::Certificates;
use apiserver::{Advertisement, StoreEndpoint};
use clap::Args;
use data_dir::flags::StoreFlags;
use data_dir::member::MemberFiles;
use exit_code::Failure;

use super::components::Components;
use super::flags::Common;
use super::listen::{self, Bound};
use super::metrics::Metrics;
use super::pod_defaults::PodDefaults;
use super::ready::Ready;
use super::requests::{RequestFlags, Requests};
use super::shared_settings::{self, SharedSettings};
use super::version::VersionFlags;
use super::{group, renewal};

#[derive(Clone, Debug, Args)]
pub struct ApiserverArgs {
    #[command(flatten)]
    pub common: Common,
    /// Address to serve the REST and gRPC APIs on
    #[arg(long, value_name = "HOST:PORT", env = "RAFTSMAN_LISTEN_API", default_value = "127.0.0.1:6443")]
    listen_api: String,
    /// Directory with this member's certificates and keys; `raftsman pki create` makes one
    #[arg(long, value_name = "DIR", env = "RAFTSMAN_PKI_DIR")]
    pki_dir: Option<PathBuf>,
    /// Disable TLS and authentication, making every client an admin; allowed only on loopback addresses
    #[arg(long, env = "RAFTSMAN_INSECURE", conflicts_with = "pki_dir")]
    insecure: bool,
    /// Address for unauthenticated Prometheus metrics. They are served at /metrics, without TLS [default: off]
    #[arg(long, value_name = "HOST:PORT", env = "RAFTSMAN_LISTEN_METRICS")]
    listen_metrics: Option<String>,
    #[command(flatten)]
    store: StoreFlags,
    #[command(flatten)]
    pod_defaults: PodDefaults,
    #[command(flatten)]
    network: super::network::ClusterNetworkFlags,
    #[command(flatten)]
    version: VersionFlags,
    #[command(flatten)]
    requests: RequestFlags,
    #[command(flatten)]
    log_archive: super::log_archive::LogArchiveFlags,
    #[command(flatten)]
    job_files: super::job_files::JobFilesFlags,
    #[command(flatten)]
    s3: crate::backup::s3::S3Flags,
    /// Accept agents with --runtime simulated that register many nodes, for scale tests
    #[arg(long, env = "RAFTSMAN_ALLOW_SIMULATED_NODES")]
    allow_simulated_nodes: bool,
}

pub async fn run(args: ApiserverArgs, components: &mut Components) -> Result<Ready, Failure> {
    if args.store.store_endpoints.is_empty() {
        return Err(Failure::Usage(
            "--store-endpoints is required; set it to the client URLs of a store or an etcd cluster".into(),
        ));
    }
    let files = group::credentials(args.pki_dir.as_ref(), args.insecure)?;
    let store = external_endpoint(&args.store, files.as_ref())?;
    let port = listen::bind("--listen-api", &args.listen_api, !args.insecure).await?;
    let log_archive = args.log_archive.config(None, &args.s3, files.as_ref())?;
    let job_files = args.job_files.config(None, &args.s3, files.as_ref())?;
    let log_archive = apiserver::blobs::Config { name: port.url.clone(), url: port.url.clone(), ..log_archive };
    let job_files = apiserver::blobs::Config { name: port.url.clone(), url: port.url.clone(), ..job_files };
    let ready = Ready::default().with("api", &port.url);
    let metrics = Metrics::listening(components, args.listen_metrics.as_deref()).await?;
    let renewal = renewal::server::Config {
        name: String::new(),
        files: files.clone(),
        data_dir: None,
        api_url: port.url.clone(),
        flags: Default::default(),
        kubeconfigs: Vec::new(),
        metrics: metrics.plane.clone(),
    };
    let server = Apiserver {
        store,
        files,
        certificates: renewal::server::start(components, renewal).await?,
        requests: args.requests.resolve(None),
        log_archive,
        job_files,
        advertise: None,
        shared_settings: SharedSettings::new(),
        encrypt_new_cluster: true,
        allow_simulated_nodes: args.allow_simulated_nodes,
        pod_defaults: args.pod_defaults,
        network: args.network.requested(false),
        max_cluster_version: args.version.max_cluster_version,
        metrics: metrics.plane,
    };
    server.start(components, port).await?;
    Ok(ready)
}

/// What the flags say; where they name no credentials for `https`, those of the member's folder.
pub fn external_endpoint(flags: &StoreFlags, files: Option<&MemberFiles>) -> Result<StoreEndpoint, Failure> {
    let secure = flags.store_endpoints.iter().find(|url| url.starts_with("https:"));
    match (secure, &flags.store_ca) {
        (Some(_), None) if flags.store_cert.is_none() && files.is_some() => {
            return Ok(endpoint(files, flags.store_endpoints.clone()));
        }
        (Some(url), None) => {
            return Err(Failure::Usage(format!(
                "--store-ca is required; set it to the CA that signed the certificate of {url} (--store-endpoints)"
            )));
        }
        _ => {}
    }
    Ok(StoreEndpoint {
        endpoints: flags.store_endpoints.clone(),
        ca: flags.store_ca.clone(),
        cert: flags.store_cert.clone(),
        key: flags.store_key.clone(),
        ..Default::default()
    })
}

/// A store that lets the holder of a member's folder in.
pub fn endpoint(files: Option<&MemberFiles>, endpoints: Vec<String>) -> StoreEndpoint {
    let path = |name: &str| files.map(|files| files.path(name));
    let (ca, cert, key) = (path("store-ca.crt"), path("store-client.crt"), path("store-client.key"));
    StoreEndpoint { endpoints, ca, cert, key, ..Default::default() }
}

/// An API server that is yet to be started.
pub struct Apiserver {
    pub store: StoreEndpoint,
    /// None: plaintext, and everybody is admin.
    pub files: Option<MemberFiles>,
    pub certificates: Arc<Certificates>,
    pub requests: Requests,
    pub log_archive: apiserver::blobs::Config,
    pub job_files: apiserver::blobs::Config,
    pub advertise: Option<Advertisement>,
    /// Those of the other components in this process.
    pub shared_settings: SharedSettings,
    /// Whether a new cluster encrypts Secrets from the start, given a cluster key.
    pub encrypt_new_cluster: bool,
    pub allow_simulated_nodes: bool,
    pub pod_defaults: PodDefaults,
    pub network: apiserver::network::Requested,
    pub max_cluster_version: Option<u32>,
    /// Where its metrics are kept.
    pub metrics: apiserver::SharedRegistry,
}

impl Apiserver {
    /// Starts it on a port and waits until it serves.
    pub async fn start(self, components: &mut Components, port: Bound) -> Result<apiserver::Ready, Failure> {
        let files = self.files.as_ref();
        if let Some(files) = files {
            files.require(&["api.crt", "api.key", "ca.crt"])?;
            if self.certificates.keyring().is_none() {
                files.require(&["sa.key", "tokens.json"])?;
            }
        }
        if files.is_none() && !self.requests.sni.is_empty() {
            return Err(Failure::Usage("--tls-sni-cert-key needs TLS; remove it or --insecure".to_owned()));
        }
        let mut config = apiserver::Config {
            store: self.store,
            tls: files.map(|files| apiserver::TlsFiles {
                cert: files.path("api.crt"),
                key: files.path("api.key"),
                ca: files.path("ca.crt"),
            }),
            sni: self.requests.sni,
            console: apiserver::console::Assets { build: console::BUILD, files: console::FILES },
            sa_key: files.map(|files| files.path("sa.key")),
            certificates: self.certificates,
            issuer: self.requests.identity.issuer(),
            oidc: self.requests.identity.oidc()?,
            encrypt_new_cluster: self.encrypt_new_cluster,
            network: self.network,
            audit: self.requests.audit,
            memory: super::memory::probe(self.requests.memory_limit, components.allocated),
            fairness: self.requests.fairness,
            history: self.requests.history,
            max_events: None,
            log_archive: self.log_archive,
            files: self.job_files,
            advertise: self.advertise,
            shared_settings: self.shared_settings,
            tokens: files.map(|files| files.path("tokens.json")),
            allow_simulated_nodes: self.allow_simulated_nodes,
            insecure_admin: files.is_none(),
            fallback_storage_class: self.pod_defaults.fallback_storage_class,
            unreachable_toleration: self.pod_defaults.default_unreachable_toleration,
            max_cluster_version: self.max_cluster_version,
            version: git_version(),
            metrics: self.metrics,
            ready: None,
        };
        config.shared_settings.extend(shared_settings::of_apiserver(&config));
        let run = |said, stop| apiserver::run(apiserver::Config { ready: Some(said), ..config }, port.listener, stop);
        components.start("apiserver", run).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        flags: StoreFlags,
    }

    #[test]
    fn a_store_with_certificates_needs_its_authority() {
        let flags = |args: &[&str]| Line::try_parse_from([&["apiserver"], args].concat()).unwrap().flags;
        let of = |args: &[&str], files: Option<&MemberFiles>| external_endpoint(&flags(args), files);
        let files = MemberFiles::at(std::path::Path::new("/pki"));
        let https = ["--store-endpoints", "http://a:1,https://b:1"];
        let client = [&https[..], &["--store-cert", "c", "--store-key", "k"]].concat();
        for (args, files) in [(&https[..], None), (&client[..], None), (&client[..], Some(&files))] {
            let Err(Failure::Usage(message)) = of(args, files) else { panic!("{args:?} has no authority") };
            assert!(message.contains("--store-ca") && message.contains("https://b:1"), "{message}");
        }
        assert_eq!(of(&https, Some(&files)).unwrap().ca, Some("/pki/store-ca.crt".into()));
        assert_eq!(of(&[&https[..], &["--store-ca", "x"]].concat(), None).unwrap().ca, Some("x".into()));
        assert_eq!(of(&["--store-endpoints", "http://a:1"], None).unwrap().ca, None);
    }
}
