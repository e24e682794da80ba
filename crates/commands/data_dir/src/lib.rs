//! The files in a data directory that both the daemons and the commands use: certificates, keys, kubeconfigs, tokens and
//! the join state.
//!
//! ```text
//!   API authority (ca.crt, ca.key)              store authority (store-ca.crt)
//!    |- api        server on 6443                |- store         server on 2379
//!    |- admin      CN=admin, O=system:masters    |- peer          server and client on 2380
//!    |- control plane  O=system:control-plane    `- store-client  the API server's way to 2379
//!    `- nodes      CN=system:node:NAME
//! ```
//!
//! There are two CAs because the store does no authorization: any client that it accepts can read and write every object.
//! The store's CA therefore signs no certificate of a user or a node.

pub mod cluster;
pub mod credentials;
mod error;
pub mod files;
pub mod flags;
pub mod groups;
pub mod inventory;
pub mod join_token;
pub mod known_members;
pub mod kubeconfig;
mod location;
pub mod managed;
pub mod member;
pub mod owner;
pub mod recovery_key;
pub mod renew;
mod sec1;
pub mod server_record;
pub mod token;

pub use error::Error;
pub use location::default_data_dir;
