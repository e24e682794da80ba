//! Dependencies, outputs, retries and CronJob runs in combination.

mod advice;
mod attempts;
mod cron_runs;
mod handlers;
mod jobs;
mod model;
mod random;
mod repairs;
mod reruns;
mod stage;
