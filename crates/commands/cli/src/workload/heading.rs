//! The subjects under which `--help` lists the flags of `job run`, `cron create` and `cron import`.

pub const SCHEDULE: &str = "Schedule";
pub const CONTAINER: &str = "Container";
pub const RESOURCES: &str = "Resources";
pub const LIMITS: &str = "Retries and time limits";
pub const FILES: &str = "Files and volumes";
pub const PLACEMENT: &str = "Placement and order";
pub const ARRAYS: &str = "Arrays and gangs";
pub const STREAMS: &str = "Input and output";
