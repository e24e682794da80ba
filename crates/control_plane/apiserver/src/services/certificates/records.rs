//! The values under `/registry/raftsman.io/pki/`, apart from the keyring. Times are Unix seconds.

pub use pki::readmission::{READMISSION_FILE, Readmission};
use pki::{Info, Validity};
use serde::{Deserialize, Serialize};

/// The format of every record here.
pub const FORMAT: u32 = 1;
/// The prefix of [`ServerRecord`], followed by the server's name.
pub const SERVERS: &str = "/registry/raftsman.io/pki/servers/";
/// The prefix of [`NodeRecord`], followed by the node's name.
pub const NODES: &str = "/registry/raftsman.io/pki/nodes/";
/// The key of [`Readmission`].
pub const READMISSION: &str = "/registry/raftsman.io/pki/readmission";
/// The key of [`Handover`].
pub const HANDOVER: &str = "/registry/raftsman.io/pki/handover";

/// A certificate that is in use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Held {
    /// Such as `api` or `node`.
    pub name: String,
    /// Common names.
    pub subject: String,
    pub issuer: String,
    pub fingerprint: String,
    pub validity: Validity,
}

impl Held {
    pub fn new(name: &str, info: &Info) -> Held {
        Held {
            name: name.to_owned(),
            subject: info.common_name.clone(),
            issuer: info.issuer.clone(),
            fingerprint: info.fingerprint(),
            validity: info.validity(),
        }
    }
}

/// What a server has installed. Only that server writes it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerRecord {
    pub format: u32,
    /// Of the keyring; 0 on a server that is not managed.
    pub generation: u64,
    /// Whether it renews its certificates. `dev` does so without being managed.
    pub renews: bool,
    /// Whether it can write to its PKI directory.
    pub writable: bool,
    /// The fingerprint of its cluster key, if it has one.
    #[serde(rename = "clusterKey")]
    pub cluster_key: Option<String>,
    pub authorities: Vec<Held>,
    pub certificates: Vec<Held>,
}

/// The certificate that a node's agent last reported.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeRecord {
    pub format: u32,
    /// Of the Node.
    pub uid: String,
    pub certificate: Held,
    /// Since when it has had certificates of this issuer, and so has given its Pods a `ca.crt` with that CA.
    pub issuer_since: i64,
}

/// Brings the cluster key to the servers during an adoption. It is deleted when all of them have it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Handover {
    pub format: u32,
    /// In base64, sealed with a key derived from `ca.key`, which all servers have and the store does not.
    pub cluster_key: String,
    /// The server that is restarting, and the time at which another may go ahead without it.
    pub restarting: Option<(String, i64)>,
}
