//! The directory of one control-plane member, and the certificates in it.

use std::path::{Path, PathBuf};

use chrono::{DateTime, Utc};
use pki::{Authority, Info, Keyring, PlainKeys, Subject, Usage};
use serde::{Deserialize, Serialize};

use super::credentials::Credentials;
use super::error::Error;
use super::files::{self, Access};
use super::groups::CONTROL_PLANE_GROUP;
use super::kubeconfig::{Kubeconfig, Server};

/// The file names, without extension, of a member's certificates and keys.
pub(crate) const CERTIFICATES: [&str; 4] = ["api", "store", "peer", "store-client"];
/// The API server that controllers use when they run alone on a member's machine.
pub const LOCAL_API: &str = "https://127.0.0.1:6443";

/// Names under which a certificate of the API is valid beside the member's own hosts.
const API_NAMES: [&str; 8] = [
    // The cluster IP of the Service `kubernetes` in the default range. Pods are given a name, which works in any range.
    "10.47.0.1",
    "localhost",
    "127.0.0.1",
    "::1",
    "kubernetes",
    "kubernetes.default",
    "kubernetes.default.svc",
    "kubernetes.default.svc.cluster.local",
];
const LOCAL_NAMES: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// Where the files of a member's folder lie.
#[derive(Clone, Debug)]
pub struct MemberFiles {
    folder: PathBuf,
}

impl MemberFiles {
    pub fn at(folder: &Path) -> MemberFiles {
        MemberFiles { folder: folder.to_owned() }
    }

    pub fn folder(&self) -> &Path {
        &self.folder
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.join(name)
    }

    /// The CA keys of a directory from `pki create` or `dev`, which has all of them but the store's.
    pub fn plain_keys(&self, store_ca_key: String) -> Result<PlainKeys, Error> {
        let read = |name| files::read_pem(&self.path(name));
        Ok(PlainKeys {
            ca: read("ca.crt")?,
            ca_key: read("ca.key")?,
            store_ca: read("store-ca.crt")?,
            store_ca_key,
            service_account_key: read("sa.key")?,
        })
    }

    /// The first certificate of a file.
    pub fn certificate(&self, name: &str) -> Result<Info, Error> {
        let path = self.path(name);
        let invalid = |source| Error::Certificate { path: path.display().to_string(), source };
        Info::from_pem(&files::read_pem(&path)?).map_err(invalid)
    }

    /// Refuses a folder that lacks one of the named files.
    pub fn require(&self, names: &[&str]) -> Result<(), Error> {
        match names.iter().find(|name| !self.path(name).is_file()) {
            Some(name) => Err(Error::Missing { path: self.path(name).display().to_string() }),
            None => Ok(()),
        }
    }
}

/// What distinguishes one member's credentials from another's.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Host {
    pub name: String,
    /// The DNS names and IP addresses at which it is reached. Loopback and `kubernetes.*` are added.
    pub hosts: Vec<String>,
    /// The server of new kubeconfigs.
    pub api_url: String,
}

impl Host {
    /// The member that the certificates in a directory were issued for.
    pub fn of_certificates(files: &MemberFiles, api_url: &str) -> Result<Host, Error> {
        let api = files.certificate("api.crt")?;
        let name = api.common_name.strip_prefix("raftsman-api:").unwrap_or(&api.common_name).to_owned();
        let others = ["store.crt", "peer.crt"].into_iter().filter_map(|file| files.certificate(file).ok());
        let mut hosts: Vec<String> = api.names.into_iter().chain(others.flat_map(|other| other.names)).collect();
        hosts.retain(|host| !API_NAMES.contains(&host.as_str()));
        hosts.sort();
        hosts.dedup();
        Ok(Host { name, hosts, api_url: api_url.to_owned() })
    }
}

/// Brings credentials on disk into line with a keyring. It replaces those that are missing, damaged, due for renewal, from
/// another CA or for other names, and leaves the rest alone.
pub struct Installer<'a> {
    pub keyring: &'a Keyring,
    pub now: DateTime<Utc>,
    /// Replaces all of them.
    pub force: bool,
}

impl Installer<'_> {
    /// Installs the CA bundles, the certificates and control-plane.kubeconfig. Returns the files with a new certificate.
    pub fn member(&self, files: &MemberFiles, host: &Host) -> Result<Vec<PathBuf>, Error> {
        let keyring = self.keyring;
        files::make_directory(files.folder())?;
        files::update(&files.path("ca.crt"), &keyring.api.bundle(), Access::Public)?;
        files::update(&files.path("store-ca.crt"), &keyring.store.bundle(), Access::Public)?;
        let mut renewed = Vec::new();
        for file in CERTIFICATES {
            let (authority, chain) = match file {
                "api" => keyring.api.serving(),
                _ => (keyring.store.signer(), String::new()),
            };
            let (hosts, usage) = match file {
                "api" => (names(host, &API_NAMES, &keyring.settings().names), Usage::Server),
                "store" => (names(host, &LOCAL_NAMES, &[]), Usage::Server),
                "peer" => (names(host, &LOCAL_NAMES, &[]), Usage::Both),
                _ => (Vec::new(), Usage::Client),
            };
            let common_name = format!("raftsman-{file}:{}", host.name);
            let subject =
                Subject { common_name: &common_name, group: None, uid: None, hosts: &hosts, usage, renews: None };
            let (path, key_path) = (files.path(&format!("{file}.crt")), files.path(&format!("{file}.key")));
            let (certificate, key) =
                (files::read_pem(&path).unwrap_or_default(), files::read_pem(&key_path).unwrap_or_default());
            if !certificate.ends_with(&chain) || !self.fits(&certificate, &key, authority, &subject) {
                let issued = authority.issue(&subject, keyring.settings().lifetime, self.now)?;
                // A crash between the two leaves a mismatch, which the next start repairs.
                files::write(&key_path, &issued.key, Access::Owner)?;
                files::write(&path, &(issued.certificate + &chain), Access::Public)?;
                renewed.push(path);
            }
        }
        let (path, user) = (files.path("control-plane.kubeconfig"), format!("system:control-plane:{}", host.name));
        if self.kubeconfig(&path, &Subject::client(&user, CONTROL_PLANE_GROUP), &Server::alone(&host.api_url))? {
            renewed.push(path);
        }
        Ok(renewed)
    }

    /// Installs a kubeconfig. An existing one keeps its servers and other settings. Returns whether its certificate is new.
    pub fn kubeconfig(&self, path: &Path, subject: &Subject<'_>, servers: &[Server]) -> Result<bool, Error> {
        let (authority, bundle) = (self.keyring.api.signer(), self.keyring.api.bundle());
        let issue = || authority.issue(subject, self.keyring.settings().lifetime, self.now);
        let Some(old) = Credentials::read(path).ok().filter(|old| !old.ca.is_empty() && !old.key.is_empty()) else {
            let kubeconfig = Kubeconfig { servers, authority: &bundle, user: subject.common_name, identity: &issue()? };
            files::write(path, &kubeconfig.render(), Access::Owner)?;
            return Ok(true);
        };
        let renew = !self.fits(&old.certificate, &old.key, authority, subject);
        let new = if renew { Credentials::new(bundle, issue()?) } else { Credentials { ca: bundle, ..old.clone() } };
        old.replace(&[path.to_owned()], &new)?;
        Ok(renew)
    }

    fn fits(&self, certificate: &str, key: &str, authority: &Authority, subject: &Subject<'_>) -> bool {
        let Ok(info) = Info::from_pem(certificate) else { return false };
        !self.force
            && !info.is_due(self.keyring.settings().lifetime, self.now)
            && info.common_name == subject.common_name
            && info.names == subject.hosts
            && pki::is_key_of(key, &info)
            && info.is_signed_by(authority.certificate())
    }
}

/// Sorted, and in the form in which a certificate returns them.
fn names(host: &Host, fixed: &[&str], extra: &[String]) -> Vec<String> {
    let all = host.hosts.iter().chain(extra).map(String::as_str).chain(fixed.iter().copied());
    let mut names: Vec<String> = all.map(|name| pki::check_name(name).unwrap_or_else(|_| name.to_owned())).collect();
    names.sort();
    names.dedup();
    names
}
