//! The meaning of the kinds: names, metadata, selectors, quantities, defaults, validation, schedules and dependencies.
//!
//! Everything here but [`clock`] and [`schedule::tzdb`] does no I/O of its own; time and randomness come in as arguments. The API server, the controllers, the
//! scheduler and the agent all decide with these functions, so a rule is written once.

pub mod accounting;
pub mod advice;
pub mod avoidance;
pub mod browser;
pub mod capacity;
pub mod cause;
pub mod checkpoint;
pub mod checkpoint_set;
pub mod clock;
pub mod cluster_dns;
pub mod columns;
pub mod condition;
pub mod deadline_signal;
mod defaults;
pub mod dependency;
pub mod devices;
pub mod drain;
pub mod duration;
pub mod ephemeral_containers;
pub mod failure_policy;
pub mod field;
pub mod fields;
pub mod files;
pub mod findings;
pub mod header_limit;
pub mod indexes;
pub mod kind;
pub mod kinds;
pub mod limit_range;
pub mod lineage;
pub mod log_run;
pub mod maintenance;
pub mod meta;
pub mod names;
pub mod network;
pub mod node_features;
pub mod node_health;
pub mod order;
pub mod own_limit;
pub mod parameters;
pub mod pipeline;
pub mod placement;
pub mod pod_end;
pub mod pod_phase;
pub mod pod_security;
pub mod ports;
pub mod priority;
pub mod quantity;
pub mod queue;
pub mod queue_policy;
pub mod quota;
pub mod release;
pub mod relocation;
pub mod rendezvous;
pub mod repair;
pub mod requeue;
pub mod rerun;
pub mod resources;
pub mod restore;
pub mod retirement;
pub mod runs;
pub mod schedule;
pub mod selector;
pub mod silence;
pub mod snapshot_status;
pub mod stall;
pub mod status;
pub mod stop_scope;
pub mod storage;
pub mod suspension;
pub mod taint;
pub mod tasks;
pub mod text;
pub mod time;
pub mod unsupported_kinds;
pub mod upstream;
pub mod validate;
pub mod version;
pub mod view;
pub mod volumes;
pub mod warnings;
pub mod why;
pub mod workload;

/// The plan of a backfill.
pub use kinds::cron_job::backfill as cron_backfill;
/// The scheduled times that got no Job.
pub use kinds::cron_job::gaps as cron_gaps;
/// Whether a CronJob is failing.
pub use kinds::cron_job::health as cron_health;
/// A CronJob's thresholds for `late` alerts.
pub use kinds::cron_job::lateness as cron_lateness;
/// Scheduled times as programs see them.
pub use kinds::cron_job::local_time as cron_local_time;
/// The results of a CronJob's runs.
pub use kinds::cron_job::records as cron_records;
/// The Jobs of a CronJob.
pub use kinds::cron_job::run as cron_run;
/// How manual runs share a CronJob's concurrency limit.
pub use kinds::cron_job::slot as cron_slot;
/// The changes of a retry or a manual run.
pub use kinds::job::changes as job_changes;
/// When a queued Job asks for quota.
pub use kinds::job::demand as job_demand;
/// The gang of a Job.
pub use kinds::job::gang as job_gang;
/// The memory that tasks get after OOM kills.
pub use kinds::job::memory as job_memory;
/// What the history keeps of a Job.
pub use kinds::job::record as job_record;
/// How a failed Job is run again.
pub use kinds::job::retry;
/// What state a Job is in.
pub use kinds::job::state as job_state;
/// What dependents need of a finished Job.
pub use kinds::job::summary as job_summary;
pub use kinds::node::readiness as node_readiness;
pub use kinds::pod::{default_tolerations, spec as pod_spec};
/// The messages themselves, for crates that depend on this one only.
pub use proto;
/// How a run went.
pub use why::verdict;
