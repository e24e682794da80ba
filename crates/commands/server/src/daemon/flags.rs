//! The flags that all daemons share.

use std::path::PathBuf;

/// Flags of every daemon.
#[derive(Clone, Debug, clap::Args)]
pub struct Common {
    /// TOML configuration file whose keys are the flag names; flags and RAFTSMAN_* variables override it
    #[arg(long, value_name = "FILE", env = "RAFTSMAN_CONFIG")]
    config: Option<PathBuf>,
    /// Format of the logs on stderr; RUST_LOG sets the levels
    #[arg(long, value_enum, default_value = "text", env = "RAFTSMAN_LOG_FORMAT")]
    pub log_format: LogFormat,
}

/// What a log line looks like.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum LogFormat {
    /// Human-readable text
    Text,
    /// One JSON object per line, for log collectors
    Json,
}
