//! The recovery key of a restore, and the PKI directory that it writes.
//!
//! A key is never deleted or overwritten: a file that is in the way is renamed.

use std::path::{Path, PathBuf};

use chrono::{DateTime, Utc};
use data_dir::managed::{self, Host};
use data_dir::member::MemberFiles;
use data_dir::{files, recovery_key, server_record};
use exit_code::Failure;
use pki::seal::{self, ClusterKey};
use pki::{Keyring, Settings};

use super::inventory::{Inventory, Mode};

/// The server replaces it with its own address when it starts.
const LOCAL_API: &str = "https://127.0.0.1:6443";

#[derive(Debug, clap::Args)]
pub struct KeyFlags {
    /// File with the cluster's recovery key; it restores the Secrets and CAs [default: cluster.key in --pki-dir]
    #[arg(long, value_name = "FILE")]
    recovery_key: Option<PathBuf>,
    /// Restore everything except the encrypted Secrets, under a new CA. Nodes must rejoin and users need new kubeconfigs
    #[arg(long, conflicts_with = "recovery_key")]
    without_recovery_key: bool,
    /// Directory for the restored server's certificates and keys, as for `raftsman server --pki-dir` [default:
    /// DATA_DIR/pki]
    #[arg(long, value_name = "DIR", env = "RAFTSMAN_PKI_DIR")]
    pki_dir: Option<PathBuf>,
}

pub struct Keys<'a> {
    flags: &'a KeyFlags,
    data_dir: &'a Path,
    files: MemberFiles,
    mode: Mode,
}

impl<'a> Keys<'a> {
    pub fn read(flags: &'a KeyFlags, data_dir: &'a Path) -> Result<Keys<'a>, Failure> {
        let files = MemberFiles::at(&flags.pki_dir.clone().unwrap_or_else(|| data_dir.join("pki")));
        let mode = match &flags.recovery_key {
            Some(path) => {
                let key =
                    ClusterKey::read(path).map_err(|error| Failure::Failed(format!("--recovery-key: {error}")))?;
                Mode::Given(key)
            }
            None if flags.without_recovery_key => Mode::Replace(ClusterKey::generate()),
            None => Mode::Found(ClusterKey::read(&files.path(seal::FILE_NAME)).ok()),
        };
        Ok(Keys { flags, data_dir, files, mode })
    }

    pub fn mode(&self) -> Mode {
        self.mode.clone()
    }

    /// The default name of a managed server: the one that this machine had, or its host name. `None` without a key.
    pub fn server_name(&self) -> Option<String> {
        if matches!(self.mode, Mode::Found(None)) {
            return None;
        }
        let host_name = || Some(nix::unistd::gethostname().ok()?.to_str()?.to_lowercase());
        managed::open(&self.files).ok().map(|previous| previous.host.name).or_else(host_name)
    }

    /// Fails if the snapshot needs another key. It writes nothing.
    pub fn require(&self, found: &Inventory) -> Result<(), Failure> {
        match needed(found) {
            Some(needed) if !matches!(self.mode, Mode::Replace(_)) => self.check(&needed?).map(drop),
            _ => Ok(()),
        }
    }

    /// Checks the key against the snapshot and writes what the server `name` needs. Returns paragraphs for the operator.
    pub fn install(&self, found: &Inventory, name: &str, now: DateTime<Utc>) -> Result<Vec<String>, Failure> {
        let Some(needed) = needed(found) else {
            let has_flag = self.flags.recovery_key.is_some() || self.flags.without_recovery_key;
            let note = "This snapshot needs no recovery key. Start the server with its `pki create` directory.";
            return Ok(has_flag.then(|| note.to_owned()).into_iter().collect());
        };
        let mut notes = Vec::new();
        match (&self.mode, &found.keyring) {
            (Mode::Given(_) | Mode::Found(_), Some(sealed)) => {
                let key = self.check(&needed?)?;
                let keyring = Keyring::open(sealed, key).map_err(damaged_keyring)?;
                self.write_member(name, key, keyring, now, &mut notes)?;
                notes.push(format!("{}\n{SAME_CA}", self.how_to_start()));
            }
            (Mode::Given(_) | Mode::Found(_), None) => self.write_key(self.check(&needed?)?, now, &mut notes)?,
            (Mode::Replace(key), keyring) => {
                if keyring.is_some() {
                    let keyring = Keyring::generate(Settings::default(), now).map_err(Failure::failed)?;
                    self.write_member(name, key, keyring, now, &mut notes)?;
                    notes.push(format!("{}\n{NEW_CA}", self.how_to_start()));
                } else {
                    self.write_key(key, now, &mut notes)?;
                }
                set_aside(&self.data_dir.join("recovery.key"), now, &mut notes)?;
                notes.push(recovery_key::write_initial(self.data_dir, key)?);
            }
        }
        Ok(notes)
    }

    /// `needed` is a fingerprint.
    fn check(&self, needed: &str) -> Result<&ClusterKey, Failure> {
        let problem = match (self.mode.candidate(), &self.flags.recovery_key) {
            (Some(key), _) if key.fingerprint() == needed => return Ok(key),
            (Some(key), Some(path)) => {
                let (path, given) = (path.display(), key.fingerprint());
                format!("{path} is recovery key {given}, but this snapshot needs recovery key {needed}")
            }
            _ => format!("this snapshot needs recovery key {needed}"),
        };
        Err(Failure::Failed(format!(
            "{problem}; nothing was restored; pass that key, or any server's cluster.key (after a rotation, cluster-{needed}.key), with --recovery-key FILE; if it \
             is lost, --without-recovery-key restores everything except Secrets and the CA"
        )))
    }

    fn write_member(
        &self,
        name: &str,
        key: &ClusterKey,
        mut keyring: Keyring,
        now: DateTime<Utc>,
        notes: &mut Vec<String>,
    ) -> Result<(), Failure> {
        let mut host = Host { name: name.to_owned(), hosts: Vec::new(), api_url: LOCAL_API.to_owned() };
        match managed::open(&self.files).ok().filter(|previous| previous.key == *key) {
            Some(previous) => {
                // The CA may have been rotated since the snapshot, and the nodes trust the newer one.
                if previous.keyring.generation() > keyring.generation() {
                    keyring = previous.keyring;
                }
                host = Host { name: host.name, ..previous.host };
            }
            None => self.clear_directory(now, notes)?,
        }
        // After a rotation it holds a key that the restored cluster does not use.
        let recovery = self.data_dir.join("recovery.key");
        if ClusterKey::read(&recovery).is_ok_and(|other| other != *key) {
            set_aside(&recovery, now, notes)?;
        }
        // A former server keeps its addresses, which its clients know.
        let record = self.data_dir.join(server_record::FILE);
        if record.exists() && !server_record::remembers_server(self.data_dir, name) {
            std::fs::remove_file(&record).map_err(server::backup::Error::file("remove", &record))?;
        }
        files::make_directory(self.files.folder())?;
        Ok(managed::write(&self.files, self.data_dir, &host, key, &keyring, now)?)
    }

    /// An empty directory stays, because it may be a mount point.
    fn clear_directory(&self, now: DateTime<Utc>, notes: &mut Vec<String>) -> Result<(), Failure> {
        let directory = self.files.folder();
        if std::fs::read_dir(directory).is_ok_and(|mut entries| entries.next().is_none()) || !directory.exists() {
            return Ok(());
        }
        if !self.files.path("ca.crt").exists() && self.flags.pki_dir.is_some() {
            let shown = directory.display();
            return Err(Failure::Usage(format!(
                "--pki-dir {shown} is neither empty nor a PKI directory; choose another"
            )));
        }
        set_aside(directory, now, notes)
    }

    /// For a `pki create` cluster that encrypts Secrets: its certificates are not in the snapshot.
    fn write_key(&self, key: &ClusterKey, now: DateTime<Utc>, notes: &mut Vec<String>) -> Result<(), Failure> {
        let path = self.files.path(seal::FILE_NAME);
        if !self.files.path("ca.crt").exists() {
            return Err(Failure::Usage(format!(
                "this snapshot is of a `pki create` cluster that encrypts Secrets; nothing was restored; set --pki-dir to \
                 the member's directory, which receives {}",
                seal::FILE_NAME
            )));
        }
        if ClusterKey::read(&path).ok().as_ref() != Some(key) {
            set_aside(&path, now, notes)?;
            key.write(&path).map_err(Failure::failed)?;
            notes.push(format!("Wrote {}. Copy it to the PKI directory of every other server.", path.display()));
        }
        Ok(())
    }

    fn how_to_start(&self) -> String {
        // By itself, --pki-dir means a manually configured server, which has no peer port for others to join.
        let is_new = managed::is_managed(&self.files) && !self.data_dir.join(server_record::FILE).exists();
        let init = if is_new { " --init" } else { "" };
        let pki_dir = self.flags.pki_dir.as_ref().map(|path| format!(" --pki-dir {}{init}", path.display()));
        let (data_dir, pki_dir) = (self.data_dir.display(), pki_dir.unwrap_or_default());
        format!(
            "Start the server, with the flags that it had for snapshots:\n  raftsman server --data-dir {data_dir}{pki_dir}"
        )
    }
}

const SAME_CA: &str = "\
Agents and kubeconfigs keep working if the server has an address that they know. Otherwise, change the address in each
kubeconfig and in each agent's --join or --server. A node that joined after the snapshot rejoins with one command, with a
token from `raftsman join-token create`:
  raftsman agent --join URL --token TOKEN
Other servers join with an empty data directory and a token from `raftsman join-token create --type server`.

The CAs are those in the snapshot. If you rotated them afterwards, the retired certificates are valid again, including old
copies of admin.kubeconfig, and the newer ones are not. Then run `raftsman certificate rotate-ca --retire-old --force`,
rejoin every node with a token, and hand out new kubeconfigs.";

const NEW_CA: &str = "\
The cluster has a new CA. All certificates, kubeconfigs, join tokens and service account tokens are lost. Use the new
admin.kubeconfig in the data directory, and give each user a new kubeconfig with `raftsman user add`. Every node rejoins
with one command, with a token from `raftsman join-token create`:
  raftsman agent --join URL --token TOKEN
Other servers join with an empty data directory and a token from `raftsman join-token create --type server`.";

/// The fingerprint of the key that the snapshot needs, if it needs one.
fn needed(found: &Inventory) -> Option<Result<String, Failure>> {
    match (&found.keyring, &found.data_keys) {
        (Some(keyring), _) => Some(Keyring::sealed_by(keyring).map_err(damaged_keyring)),
        (None, data_keys) => data_keys.as_ref().map(|data_keys| Ok(data_keys.cluster_key.clone())),
    }
}

fn damaged_keyring(error: pki::Error) -> Failure {
    Failure::Failed(format!(
        "cannot read the CAs in the snapshot: {error}; nothing was restored; use another snapshot, or \
         --without-recovery-key"
    ))
}

/// Renames `path`, if it exists.
fn set_aside(path: &Path, now: DateTime<Utc>, notes: &mut Vec<String>) -> Result<(), Failure> {
    if path.symlink_metadata().is_err() {
        return Ok(());
    }
    let aside = path.with_added_extension(format!("before-restore-{}", now.format("%Y%m%dT%H%M%S%3fZ")));
    let (from, to) = (path.display(), aside.display());
    std::fs::rename(path, &aside)
        .map_err(|error| Failure::Failed(format!("cannot move {from} to {to}: {error}; move it away yourself")))?;
    notes.push(format!("Moved the previous {from} to {to}."));
    Ok(())
}
