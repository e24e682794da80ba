//! Controllers, API servers and nodes that crash, pause or lose their network.

mod cron_kills;
mod cron_once;
mod cut_off;
mod freezing;
mod frozen_leader;
mod job_kills;
mod leadership;
mod node_loss;
mod node_watch;
mod separate_scheduler;
mod store_failover;
mod usage;
