//! What the API server does beyond reading and writing objects: management operations, derived views and background reconcilers.

pub(crate) mod advertiser;
pub mod blobs;
pub(crate) mod bootstrap;
pub mod certificates;
pub(crate) mod cron_runs;
pub mod encryption;
pub(crate) mod explain;
pub(crate) mod files;
pub(crate) mod gauges;
pub(crate) mod health;
pub(crate) mod history;
pub mod join;
pub(crate) mod log_archive;
pub mod network;
pub(crate) mod network_view;
pub(crate) mod pipeline;
pub(crate) mod queues;
pub(crate) mod quota_status;
pub(crate) mod reconciler;
pub(crate) mod role_aggregation;
pub mod status;
pub(crate) mod system_services;
pub(crate) mod token_controller;
pub(crate) mod usage;
pub(crate) mod users;
pub(crate) mod webhooks;
