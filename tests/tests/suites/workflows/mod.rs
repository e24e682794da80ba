//! Dependencies, outputs, retries and CronJob runs in combination.
