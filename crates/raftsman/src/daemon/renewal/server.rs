//! Renews a server's certificates.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use apiserver::certificates::{Certificates, Local};

use super::CertificateFlags;
use crate::daemon::components::Components;
use crate::failure::Failure;
use crate::pki::managed;
use crate::pki::member::MemberFiles;

#[allow(dead_code)] // SKELETON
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

/// Renews what has expired, which needs no quorum, and starts the task that renews from then on.
pub async fn start(_components: &mut Components, config: Config) -> Result<Arc<Certificates>, Failure> {
    // SKELETON
    let managed = config.files.as_ref().filter(|files| managed::is_managed(files)).map(managed::open).transpose()?;
    let (key, keyring) = managed.map(|managed| (managed.key, managed.keyring)).unzip();
    Ok(Arc::new(Certificates::new(Local { name: config.name, key, ..Local::default() }, keyring)))
}

/// Renews the expired certificates of a managed server, for use before [`start`].
pub fn renew_expired(_files: &MemberFiles, _data_dir: &Path) -> Result<(), Failure> {
    Ok(()) // SKELETON
}
