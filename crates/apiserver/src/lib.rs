//! The API server: Kubernetes' API, in REST and gRPC on one port, over any etcd v3 store.
//!
//! Each layer imports only those below it:
//!
//! ```text
//!  server      builds the layers and runs them
//!  frontends   the port, fairness, REST, gRPC and the console: translation only
//!  services    certificates, joining, encryption, webhooks, history, logs, background reconcilers
//!  registry    reads and writes of objects, with admission
//!  auth        authentication, authorization, audit
//!  storage     the etcd client, Commit, the watch cache, records
//!  metrics     what the layers above count
//!  model       type-erased objects, the table of resources, identities, store keys
//! ```

pub mod auth;
mod frontends;
mod metrics;
mod model;
mod registry;
mod server;
mod services;
mod storage;

pub use auth::audit;
pub use frontends::connection::Inside;
pub use frontends::{console, fairness};
pub use metrics::SharedRegistry;
pub use server::{Config, Error, Ready, TlsFiles, run};
pub use services::advertiser::Advertisement;
pub use services::{blobs, certificates, credentials, encryption, join, network, status};
pub use storage::api_servers::ENDPOINTS;
pub use storage::client::StoreEndpoint;
pub use storage::client::clock::ClusterClock;
pub use storage::job_record;
