//! What `--init` and `--join` mean for a data directory, given what it already holds.

use std::path::Path;

use data_dir::managed;
use data_dir::member::MemberFiles;
use data_dir::server_record::{Origin, Record};
use exit_code::Failure;

/// What a server finds on disk.
#[derive(Clone, Debug, Default)]
pub struct Found {
    pub record: Option<Record>,
    pub has_store: bool,
    pub has_certificates: bool,
    pub has_keyring: bool,
    pub has_cluster_key: bool,
    /// The PKI directory is from `pki create`, and has not been adopted.
    pub has_plain_keys: bool,
    /// The data directory is that of `dev` or of an agent.
    pub has_agent: bool,
}

/// What the flags ask for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Intent {
    Init,
    Join,
    /// Neither, and no flag of a manually configured member either.
    Start,
    /// Membership and certificates are configured by flags, as for a `pki create` cluster.
    Manual,
}

impl Found {
    pub fn read(data_dir: &Path, files: &MemberFiles) -> Result<Found, Failure> {
        Ok(Found {
            record: Record::read(data_dir)?,
            has_store: std::fs::read_dir(data_dir.join("store")).is_ok_and(|mut entries| entries.next().is_some()),
            has_certificates: files.path("ca.crt").exists(),
            has_keyring: managed::has_keyring(files),
            has_cluster_key: files.path(pki::seal::FILE_NAME).exists(),
            has_plain_keys: files.path("sa.key").exists(),
            has_agent: data_dir.join("agent").exists() || data_dir.join(super::node::JOIN_KEY).exists(),
        })
    }

    /// Whether the directory is part of a cluster. Until then, a repeated command may change anything.
    pub fn is_committed(&self) -> bool {
        self.record.as_ref().is_some_and(|record| record.complete || record.admission.is_some() || self.has_store)
    }
}

/// How the server gets its cluster; `None` if its flags configure it manually.
pub fn origin(intent: Intent, found: &Found, data_dir: &Path, files: &MemberFiles) -> Result<Option<Origin>, Failure> {
    let (directory, pki) = (data_dir.display(), files.folder().display());
    let refuse = |message: String| Err(Failure::Failed(message));
    let elsewhere = "or use an empty --data-dir";
    let is_managed = found.has_keyring && !found.has_agent && (found.has_cluster_key || !found.has_plain_keys);
    if found.has_store && !found.has_cluster_key && (is_managed || found.record.is_some()) {
        let path = files.path(pki::seal::FILE_NAME);
        return refuse(format!(
            "{} is missing, and the server cannot start without it; copy it from another server, or put a copy of the \
             recovery key there. If both are lost, restore a snapshot (raftsman snapshot restore --without-recovery-key)",
            path.display()
        ));
    }
    let Some(record) = &found.record else {
        let flag = if intent == Intent::Init { "--init" } else { "--join" };
        return match intent {
            Intent::Manual => Ok(None),
            _ if found.has_store && is_managed => Ok(Some(Origin::Existing)),
            Intent::Start => Ok(None),
            _ if found.has_store => refuse(format!(
                "{directory} already holds the data of another cluster; start that cluster without {flag}, {elsewhere}"
            )),
            _ if found.has_certificates => {
                refuse(format!("{pki} already holds the certificates of another cluster; remove it or --pki-dir"))
            }
            Intent::Init => Ok(Some(Origin::Init)),
            Intent::Join => Ok(Some(Origin::Join)),
        };
    };
    match (record.origin, intent) {
        _ if record.complete && !found.has_store => refuse(format!(
            "{directory}/store is missing or empty; restore a snapshot, or move all of {directory} away and join again \
             with an empty --data-dir. Unless the cluster was restored since, first run `raftsman member remove {}`",
            record.settings.name
        )),
        (Origin::Join, Intent::Init) if found.is_committed() || found.has_cluster_key => {
            refuse(format!("{directory} belongs to a cluster that this server has joined; remove --init, {elsewhere}"))
        }
        (Origin::Join, Intent::Init) => Ok(Some(Origin::Init)),
        (Origin::Join, Intent::Start | Intent::Manual) if !found.is_committed() => refuse(format!(
            "this server has not finished joining; repeat the command with --join and --token, {elsewhere}"
        )),
        (Origin::Init, Intent::Join) if !record.complete => {
            refuse(format!("{directory} belongs to an unfinished --init; repeat that command, {elsewhere}"))
        }
        (origin, _) => Ok(Some(origin)),
    }
}
