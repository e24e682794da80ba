//! The directory of a managed member: one that holds the cluster key, and so issues and renews its own certificates.
//!
//! Beside the files of every member it has `cluster.key`, `keyring.json` (a sealed copy of the CA keys in the store) and
//! `member.json` (the names in its certificates). It has no `ca.key` and no `sa.key`.

use std::path::{Path, PathBuf};

use chrono::{DateTime, Utc};
use pki::seal::{self, ClusterKey};
use pki::{ClusterKeys, Keyring, Subject};

use super::error::Error;
use super::files::{self, Access};
use super::groups::ADMIN_GROUP;
use super::kubeconfig::Server;
pub use super::member::Host;
use super::member::{Installer, MemberFiles};

const KEYRING: &str = "keyring.json";
const HOST: &str = "member.json";

/// The contents of a managed directory from which everything else in it derives.
pub struct Managed {
    pub key: ClusterKey,
    pub keyring: Keyring,
    pub host: Host,
}

/// A `pki create` member may have a cluster key, too, for encryption alone.
pub fn is_managed(files: &MemberFiles) -> bool {
    files.path(seal::FILE_NAME).exists() && has_keyring(files)
}

pub fn has_keyring(files: &MemberFiles) -> bool {
    files.path(KEYRING).exists()
}

/// Writes a member's directory and `admin.kubeconfig` in `data_dir`. Certificates that still fit are kept.
///
/// The cluster key comes last, so an interrupted first call leaves a directory that is not managed.
pub fn write(
    files: &MemberFiles,
    data_dir: &Path,
    host: &Host,
    key: &ClusterKey,
    keyring: &Keyring,
    now: DateTime<Utc>,
) -> Result<(), Error> {
    require_no_other_key(files, key)?;
    let installer = Installer { keyring, now, force: false };
    installer.member(files, host)?;
    install_admin(&installer, data_dir, host)?;
    commit(files, host, key, keyring)
}

/// Makes a directory managed, without touching its certificates.
pub fn commit(files: &MemberFiles, host: &Host, key: &ClusterKey, keyring: &Keyring) -> Result<(), Error> {
    require_no_other_key(files, key)?;
    let text = serde_json::to_string_pretty(host).expect("a Host has only strings");
    files::update(&files.path(HOST), &format!("{text}\n"), Access::Public)?;
    save_keyring(files, key, keyring)?;
    Ok(key.write(&files.path(seal::FILE_NAME))?)
}

pub fn save_keyring(files: &MemberFiles, key: &ClusterKey, keyring: &Keyring) -> Result<(), Error> {
    files::write(&files.path(KEYRING), &keyring.seal(key)?, Access::Owner)
}

/// Makes `new` the cluster key, also in a `recovery.key` from `--init`. `old` is kept for the snapshots that need it.
pub fn replace_key(
    files: &MemberFiles,
    data_dir: Option<&Path>,
    old: &ClusterKey,
    new: &ClusterKey,
) -> Result<(), Error> {
    old.write(&files.path(&ClusterKeys::file_name(&old.fingerprint())))?;
    let recovery = data_dir.map(|directory| directory.join(super::recovery_key::FILE_NAME));
    let recovery = recovery.filter(|path| ClusterKey::read(path).is_ok_and(|key| key == *old));
    let mut paths = recovery.into_iter().chain([files.path(seal::FILE_NAME)]);
    paths.try_for_each(|path| files::write(&path, &new.file_contents(), Access::Owner))
}

/// Installs `admin.kubeconfig` in `data_dir`. Returns its path if its certificate is new.
pub fn install_admin(installer: &Installer<'_>, data_dir: &Path, host: &Host) -> Result<Option<PathBuf>, Error> {
    let path = data_dir.join("admin.kubeconfig");
    let renewed = installer.kubeconfig(&path, &Subject::client("admin", ADMIN_GROUP), &Server::alone(&host.api_url))?;
    Ok(renewed.then_some(path))
}

pub fn open(files: &MemberFiles) -> Result<Managed, Error> {
    let key = ClusterKey::read(&files.path(seal::FILE_NAME))?;
    let invalid = |name: &str, problem| Error::Invalid { path: files.path(name).display().to_string(), problem };
    // After a crash during a rotation, the previous key may still seal it.
    let keys = ClusterKeys::read(files.folder())?;
    let (keyring, _) = Keyring::open_with(files::read(&files.path(KEYRING))?.as_bytes(), &keys).map_err(|error| {
        invalid(KEYRING, format!("{error}; copy {KEYRING} and {} from another server", seal::FILE_NAME))
    })?;
    let host = match std::fs::read(files.path(HOST)) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            Host::of_certificates(files, super::member::LOCAL_API)?
        }
        _ => serde_json::from_str(&files::read(&files.path(HOST))?)
            .map_err(|error| invalid(HOST, format!("{error}; remove it to take the names from the certificates")))?,
    };
    Ok(Managed { key, keyring, host })
}

fn require_no_other_key(files: &MemberFiles, key: &ClusterKey) -> Result<(), Error> {
    let path = files.path(seal::FILE_NAME);
    match ClusterKey::read_if_present(&path)? {
        Some(other) if other != *key => Err(seal::FileError::Occupied { path }.into()),
        _ => Ok(()),
    }
}
