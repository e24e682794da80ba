//! What the API server does beyond reading and writing objects: management operations, derived views and background reconcilers.

pub(crate) mod advertiser;
pub(crate) mod bootstrap;
pub mod certificates;
pub mod credentials;
pub(crate) mod cron_runs;
pub mod encryption;
pub(crate) mod event_limit;
pub(crate) mod explain;
pub(crate) mod gauges;
pub(crate) mod health;
pub(crate) mod history;
pub mod join;
pub(crate) mod keys;
pub mod network;
pub(crate) mod network_view;
pub(crate) mod pipeline;
pub(crate) mod queues;
pub(crate) mod quota_status;
pub(crate) mod retirement;
pub(crate) mod role_aggregation;
pub mod status;
pub(crate) mod system_services;
pub(crate) mod token_controller;
pub(crate) mod usage;
pub(crate) mod users;
