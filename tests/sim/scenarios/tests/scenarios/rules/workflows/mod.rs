//! Dependencies, outputs, retries and CronJob runs in combination.

mod cron_runs;
mod jobs;
mod model;
mod random;
mod repairs;
mod stage;
