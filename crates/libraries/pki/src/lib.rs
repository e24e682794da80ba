//! A cluster's keys: the cluster key, the certificate authorities, and the certificates that they issue.
//!
//! ```text
//!  ClusterKey --seals--> Keyring { API CA, store CA, service account key, settings, rotation }
//!                           |- in the store, under KEYRING_KEY
//!                           `- on each server, as keyring.json
//! ```
//!
//! Time is always an argument.

mod ancestry;
mod authority;
pub mod exchange;
mod info;
pub mod join_token;
mod key_set;
mod keyring;
mod lineage;
pub mod readmission;
mod request;
pub mod seal;
mod settings;
mod succession;
#[cfg(test)]
mod tests;

pub use ancestry::Original;
pub use authority::{Authority, Identity, Subject, Usage, new_key};
pub use info::{Info, Validity};
pub use key_set::ClusterKeys;
pub use keyring::{Keyring, Phase, PlainKeys, Rotation};
pub use lineage::{Issuer, Lineage};
pub use request::{Request, csr_key_hash, is_key_of, prove, verify_proof};
pub use settings::{Settings, check_lifetime, check_name};
pub use succession::{Replaced, Succession};

/// The prefix of all certificate state in the store.
pub const STORE_PREFIX: &str = "/registry/raftsman.io/pki/";
/// The store key of the sealed [`Keyring`].
pub const KEYRING_KEY: &str = "/registry/raftsman.io/pki/keyring";
/// The subject attribute in which Kubernetes expects a user's uid. A node's certificate has the uid of its Node there.
pub const UID_OID: [u64; 8] = [1, 3, 6, 1, 4, 1, 57683, 2];

/// Why a key or certificate cannot be created or used. No message contains key material.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot create a certificate: {0}")]
    Issue(#[from] rcgen::Error),
    #[error("it is not an X.509 certificate in PEM format")]
    Certificate,
    #[error("it is not an unencrypted private key in PKCS#8 PEM format")]
    Key,
    #[error("the key does not belong to the certificate of {0}")]
    KeyMismatch(String),
    #[error("invalid certificate signing request: {0}")]
    Csr(&'static str),
    /// Both fields are fingerprints.
    #[error("the CA keys were sealed with cluster key {expected}, but this is cluster key {found}")]
    WrongKey { expected: String, found: String },
    #[error("the sealed CA keys are corrupt")]
    Corrupt,
    #[error("the sealed CA keys have format {0}, which requires a newer release")]
    Format(u32),
    #[error("{0}")]
    Setting(String),
    /// One of the files of [`PlainKeys`].
    #[error("{name}: {source}")]
    In { name: &'static str, source: Box<Error> },
}
