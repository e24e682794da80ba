//! Raftsman from outside: real processes, asked by real clients. One program holds all suites, so that it is linked once
//! and what waits in one suite runs beside the others; tests::turn keeps the machine from being asked too much.
//!
//! `cargo test -p tests --test suites failover partitions` runs two of them.

mod agent_recovery;
mod apply;
mod chains;
mod chaos;
mod checker;
mod clients;
mod command_line;
mod compatibility;
mod control_plane;
mod cron;
mod cron_kills;
mod cron_once;
mod disks;
mod docker;
mod etcdctl;
mod exec;
mod failover;
mod failpoints;
mod fence;
mod foreign_store;
mod grpcurl;
mod health;
mod hearing;
mod images;
mod inquiry;
mod job_kills;
mod job_policies;
mod job_semantics;
mod kills;
mod kubectl;
mod laptop;
mod leadership;
mod members;
mod metrics;
mod names;
mod node;
mod partitions;
mod placement;
mod pod_faults;
mod pod_fields;
mod reboot;
mod rejected_writes;
mod restore;
mod snapshot;
mod store_kills;
mod tour;
mod versions;
mod volumes;
mod workload;
