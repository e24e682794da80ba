//! The API server: Kubernetes' API, in REST and gRPC on one port, over any etcd v3 store.
//!
//! Each layer imports only those below it:
//!
//! ```text
//!  server      builds the layers and runs them
//!  frontends   the port, fairness, REST, gRPC and the console: translation only
//!  services    certificates, joining, encryption, history, background reconcilers
//!  registry    reads and writes of objects, with admission
//!  capacity    how full the memory and the store are
//! ```
//!
//! `apiserver_core` has the layers below them. `apiserver_webhooks` and `apiserver_files` are subsystems that build on it.

pub mod capacity;
mod frontends;
mod registry;
mod server;
mod services;

pub use apiserver_core::auth;
pub use apiserver_core::auth::audit;
pub use apiserver_core::metrics::SharedRegistry;
pub use apiserver_core::storage::api_servers::ENDPOINTS;
pub use apiserver_core::storage::client::StoreEndpoint;
pub use apiserver_core::storage::client::clock::ClusterClock;
pub use apiserver_core::storage::job_record;
pub use apiserver_files::blobs;
pub use apiserver_files::files::backup as file_backup;
pub use apiserver_files::files::{Copies, free_space_floor, require_other_copies};
pub use apiserver_files::log_archive::{LogCopies, handover as log_handover};
pub use frontends::connection::Inside;
pub use frontends::{console, fairness};
pub use server::{Config, Error, Ready, TlsFiles, run};
pub use services::advertiser::Advertisement;
pub use services::{certificates, credentials, encryption, join, network, status};
