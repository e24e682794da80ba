//! Renews a server's certificates from the CA keys on its own disk, and follows the cluster's keyring.

use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use apiserver::certificates::records::{FORMAT, Held, ServerRecord};
use apiserver::certificates::{Adopted, Certificates, Directory, Local};
use chrono::Utc;
use data_dir::credentials::Credentials;
use data_dir::inventory::{self, AUTHORITIES};
use data_dir::member::{Host, Installer, MemberFiles};
use data_dir::{Error, cluster, files, managed};
use exit_code::Failure;
use pki::seal::{self, ClusterKey};
use pki::{ClusterKeys, Keyring, PlainKeys, Settings, Subject};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use super::CertificateFlags;
use super::monitor::Monitor;
use crate::daemon::components::Components;

/// The files are checked 60 times per lifetime, within these bounds.
const INTERVAL_MIN: Duration = Duration::from_millis(500);
const INTERVAL_MAX: Duration = Duration::from_secs(5);
/// Listeners and clients reload changed files within this time. Only then does a new keyring count as installed.
const RELOAD: Duration = Duration::from_millis(2500);

pub struct Config {
    /// Empty: the name in its certificates.
    pub name: String,
    /// `None` with `--insecure`.
    pub files: Option<MemberFiles>,
    /// Where `admin.kubeconfig` is kept.
    pub data_dir: Option<PathBuf>,
    /// The server of a new `admin.kubeconfig`.
    pub api_url: String,
    pub flags: CertificateFlags,
    /// Further kubeconfigs to renew: that of the node of `dev`. Only `dev` has any.
    pub kubeconfigs: Vec<PathBuf>,
    pub metrics: apiserver::SharedRegistry,
}

/// What a server issues its certificates from.
enum Source {
    /// The cluster's keyring. The fields are the copies on disk.
    Managed(ClusterKey, Arc<Keyring>),
    /// The plain keys of `dev`.
    Dev(Arc<Keyring>),
    /// A `pki create` member lacks the key of the store's CA.
    None,
}

struct Renewer {
    files: MemberFiles,
    host: Host,
    source: Source,
    data_dir: Option<PathBuf>,
    kubeconfigs: Vec<PathBuf>,
    certificates: Arc<Certificates>,
    monitor: Monitor,
    /// The generation of the keyring that the files follow.
    installed: u64,
}

/// Renews what has expired, which needs no quorum, and starts the task that renews from then on.
pub async fn start(components: &mut Components, config: Config) -> Result<Arc<Certificates>, Failure> {
    let Some(files) = config.files else { return Ok(Arc::default()) };
    let (source, mut host) = open(&files, &config.flags, &config.api_url, !config.kubeconfigs.is_empty())?;
    host.api_url = config.api_url;
    let keyring = match &source {
        Source::Managed(_, keyring) => Some(Keyring::clone(keyring)),
        _ => None,
    };
    let local = Local {
        name: if config.name.is_empty() { host.name.clone() } else { config.name },
        keys: Arc::new(ClusterKeys::read(files.folder()).map_err(Failure::failed)?),
        directory: Some(Box::new(MemberDirectory(files.clone()))),
        lifetime: config.flags.certificate_lifetime,
        names: config.flags.tls_san,
    };
    let certificates = Arc::new(Certificates::new(local, keyring));
    let mut renewer = Renewer {
        files,
        host,
        source,
        data_dir: config.data_dir,
        kubeconfigs: config.kubeconfigs,
        certificates: certificates.clone(),
        monitor: Monitor::register(&mut config.metrics.lock()),
        installed: 0,
    };
    renewer.renew();
    renewer.report();
    let restart = components.restarter();
    let run = |said: oneshot::Sender<()>, stop| async move {
        said.send(()).ok();
        tokio::select! {
            () = renewer.run(restart) => {}
            () = stop => {}
        }
        Ok::<(), Infallible>(())
    };
    components.start("certificate renewal", run).await?;
    Ok(certificates)
}

fn open(files: &MemberFiles, flags: &CertificateFlags, api_url: &str, is_dev: bool) -> Result<(Source, Host), Failure> {
    if managed::is_managed(files) {
        let managed = managed::open(files)?;
        // Left by an adoption. The keyring has them, and a rotation must not leave the old key behind.
        for name in ["ca.key", "sa.key", "store-ca.key"].into_iter().filter(|name| files.path(name).exists()) {
            files::remove(&files.path(name)).unwrap_or_else(|error| tracing::warn!("{error}"));
        }
        return Ok((Source::Managed(managed.key, Arc::new(managed.keyring)), managed.host));
    }
    if managed::has_keyring(files) && !files.path("sa.key").exists() {
        return Err(Failure::Failed(format!(
            "{} is missing; copy it from another server, or put the recovery key there",
            files.path(seal::FILE_NAME).display()
        )));
    }
    if is_dev {
        let lifetime = flags.certificate_lifetime.unwrap_or(cluster::LIFETIME);
        let keyring = cluster::dev_keyring(files, &Settings { lifetime, ..flags.settings() }, Utc::now())?;
        let host = Host { name: "dev".to_owned(), hosts: Vec::new(), api_url: api_url.to_owned() };
        return Ok((Source::Dev(Arc::new(keyring)), host));
    }
    if flags.certificate_lifetime.is_some() || !flags.tls_san.is_empty() {
        tracing::warn!("--certificate-lifetime and --tls-san have no effect until you run `raftsman pki adopt`");
    }
    // The listeners report a certificate that is missing or damaged.
    let unknown = |_| Host { name: String::new(), hosts: Vec::new(), api_url: api_url.to_owned() };
    Ok((Source::None, Host::of_certificates(files, api_url).unwrap_or_else(unknown)))
}

impl Renewer {
    /// Runs until it is dropped.
    async fn run(mut self, restart: CancellationToken) {
        let (mut keyrings, mut adoption) = (self.certificates.subscribe(), self.certificates.adoption());
        loop {
            let interval = self.keyring().map_or(INTERVAL_MAX, |keyring| keyring.settings().lifetime / 60);
            let adopted = tokio::select! {
                () = tokio::time::sleep(interval.clamp(INTERVAL_MIN, INTERVAL_MAX)) => None,
                _ = keyrings.changed() => None,
                _ = adoption.changed() => adoption.borrow().clone(),
            };
            let before = self.installed;
            // Each write waits for an fsync.
            threads::in_place(|| match adopted {
                Some(adopted) => self.adopt(&adopted, &restart),
                None => self.renew(),
            });
            if self.installed != before {
                tokio::time::sleep(RELOAD).await;
            }
            self.report();
        }
    }

    fn keyring(&self) -> Option<Arc<Keyring>> {
        match &self.source {
            Source::Dev(keyring) => Some(keyring.clone()),
            _ => self.certificates.keyring(),
        }
    }

    fn adopt(&self, adopted: &Adopted, restart: &CancellationToken) {
        match managed::commit(&self.files, &self.host, &adopted.key, &adopted.keyring) {
            Ok(()) => {
                tracing::info!("this server now manages its certificates; restarting to complete the adoption");
                restart.cancel();
            }
            Err(error) => tracing::error!("cannot complete the adoption on this server: {error}"),
        }
    }

    fn renew(&mut self) {
        let Some(keyring) = self.keyring() else { return };
        match self.install(&keyring) {
            Ok(renewed) if renewed.is_empty() => {}
            Ok(renewed) => {
                let names: Vec<_> = renewed.iter().filter_map(|path| path.file_name()?.to_str()).collect();
                tracing::info!(files = names.join(","), "renewed certificates");
            }
            Err(error) => self.monitor.failed(error, Utc::now()),
        }
    }

    /// Returns the files with a new certificate.
    fn install(&mut self, keyring: &Arc<Keyring>) -> Result<Vec<PathBuf>, Error> {
        if let Source::Managed(key, saved) = &mut self.source
            && saved != keyring
        {
            if let Some(new) = self.certificates.cluster_keys().current().filter(|new| new != key) {
                managed::replace_key(&self.files, self.data_dir.as_deref(), key, &new)?;
                *key = new;
            }
            managed::save_keyring(&self.files, key, keyring)?;
            *saved = keyring.clone();
        }
        let installer = Installer { keyring, now: Utc::now(), force: self.holds_revoked() };
        let mut renewed = installer.member(&self.files, &self.host)?;
        if let Some(data_dir) = &self.data_dir {
            renewed.extend(managed::install_admin(&installer, data_dir, &self.host)?);
        }
        for path in &self.kubeconfigs {
            let Some(old) = Credentials::read(path)?.info() else { continue };
            let subject = Subject::client(&old.common_name, old.groups.first().map_or("", String::as_str));
            if installer.kubeconfig(path, &subject, &data_dir::kubeconfig::Server::alone(&self.host.api_url))? {
                renewed.push(path.clone());
            }
        }
        if matches!(self.source, Source::Managed(..)) {
            self.installed = keyring.generation();
        }
        Ok(renewed)
    }

    /// Revoking a lost copy of `admin.kubeconfig` also revokes the original, which must not lock out the server's own users.
    fn holds_revoked(&self) -> bool {
        let admin = self.data_dir.as_ref().map(|directory| directory.join("admin.kubeconfig"));
        let paths =
            [self.files.path("control-plane.kubeconfig")].into_iter().chain(admin).chain(self.kubeconfigs.clone());
        let mut held = paths.filter_map(|path| Credentials::read(&path).ok()?.info());
        held.any(|info| self.certificates.is_revoked(&info))
    }

    /// Updates the metrics, warns, and tells the API server what is on disk.
    fn report(&mut self) {
        let renews = !matches!(self.source, Source::None);
        let advice = match renews {
            true => "it should have been renewed",
            false => {
                "it does not renew itself; run `raftsman pki adopt`, or `raftsman certificate renew --pki-dir DIR \
                 --store-ca-key FILE` on this server"
            }
        };
        let cluster_key = ClusterKey::read(&self.files.path(seal::FILE_NAME)).ok();
        let mut record = ServerRecord {
            format: FORMAT,
            generation: self.installed,
            renews,
            writable: files::is_writable(self.files.folder()),
            cluster_key: cluster_key.map(|key| key.fingerprint()),
            authorities: Vec::new(),
            certificates: Vec::new(),
        };
        for (name, info) in inventory::member(&self.files) {
            self.monitor.observe(name, &info, advice, Utc::now());
            let list = if AUTHORITIES.contains(&name) { &mut record.authorities } else { &mut record.certificates };
            list.push(Held::new(name, &info));
        }
        self.certificates.report(record);
    }
}

/// Gives the API server access to this member's files.
#[derive(Debug)]
struct MemberDirectory(MemberFiles);

impl Directory for MemberDirectory {
    fn plain_keys(&self, store_ca_key: String) -> Result<PlainKeys, Box<dyn std::error::Error + Send + Sync>> {
        Ok(self.0.plain_keys(store_ca_key)?)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path(name)
    }
}
