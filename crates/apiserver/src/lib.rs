//! The API server: Kubernetes' API, in REST and gRPC on one port, over any etcd v3 store.
//!
//! ```text
//!  server (TLS, identity) --> rest | grpc --> registry --> strategy (one file a kind)
//!                                               |   \--> commit --> storage --> etcd v3
//!                                               +--> cache <--watch-- storage
//! ```

pub mod agents;
mod api_servers;
pub mod audit;
pub mod auth;
mod bootstrap;
pub mod cache;
pub mod certificates;
pub mod commit;
mod compactor;
mod connection;
pub mod console;
pub mod context;
mod default_storage_class;
mod door;
mod election;
pub mod encryption;
mod explain;
pub mod fairness;
pub mod grpc;
mod health;
mod history;
mod intake;
pub mod job_record;
pub mod join;
mod keys;
mod lasting;
pub mod log_archive;
mod managed;
mod metrics;
pub mod network;
mod network_policy;
mod network_view;
mod node_volumes;
pub mod object;
mod queues;
mod quota_status;
pub mod records;
pub mod registry;
mod request_info;
pub mod rest;
mod served;
mod server;
pub mod status;
pub mod storage;
mod strategy;
mod subdomains;
mod system_priority_classes;
mod system_services;
mod token_bucket;
mod token_controller;
mod users;
mod version;
mod webhook_event;
mod webhooks;

pub use api_servers::{Advertisement, ENDPOINTS};
pub use connection::Inside;
pub use metrics::SharedRegistry;
pub use server::{Config, Error, Ready, TlsFiles, run};
pub use storage::StoreEndpoint;
