//! Flags for the audit log and for per-caller limits.

use std::path::{Path, PathBuf};

use apiserver::{audit, fairness};
use clap::Args;
use transport::sni::SniFiles;

use super::sizes::size;

/// Shared by `dev`, `server` and `apiserver`.
#[derive(Clone, Debug, Args)]
pub struct RequestFlags {
    /// File for the audit log, or - for stderr [default: audit/audit.log in --data-dir; stderr for `apiserver`]
    #[arg(long, value_name = "FILE", env = "RAFTSMAN_AUDIT_LOG_PATH")]
    audit_log_path: Option<PathBuf>,
    /// Size at which the audit log is rotated, from 64Ki to 1Ti
    #[arg(long, value_name = "SIZE", env = "RAFTSMAN_AUDIT_LOG_MAX_SIZE", default_value = "100Mi", value_parser = size)]
    audit_log_max_size: u64,
    /// Number of audit log files to keep, including the current one, from 2 to 1000
    #[arg(long, value_name = "N", env = "RAFTSMAN_AUDIT_LOG_MAX_FILES", default_value_t = 10)]
    #[arg(value_parser = clap::value_parser!(u32).range(2..=1000))]
    audit_log_max_files: u32,
    /// Do not write an audit log
    #[arg(long, env = "RAFTSMAN_NO_AUDIT_LOG")]
    no_audit_log: bool,
    /// Number of watches that one user or ServiceAccount may have open on this server; admins are exempt
    #[arg(long, value_name = "N", env = "RAFTSMAN_MAX_WATCHES_PER_USER", default_value_t = 100)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    max_watches_per_user: u32,
    /// Memory that this server may use, up to 1Ti; the cluster warns at 50% of it and refuses new Jobs at 65% [default: the
    /// limit of its cgroup, or else the machine's memory]
    #[arg(long, value_name = "SIZE", env = "RAFTSMAN_MEMORY_LIMIT", value_parser = size)]
    memory_limit: Option<u64>,
    #[command(flatten)]
    history: super::history::HistoryFlags,
    /// Additional certificate for the API port, such as one that browsers trust; it is used for the listed DNS names, or else
    /// for those of its own that the cluster's certificate lacks (repeatable)
    #[arg(long, value_name = "CERT,KEY[:NAME,...]", env = "RAFTSMAN_TLS_SNI_CERT_KEY")]
    tls_sni_cert_key: Vec<SniFiles>,
    #[command(flatten)]
    identity: super::identity::IdentityFlags,
}

/// What the flags mean for the API server.
#[derive(Clone, Debug)]
pub struct Requests {
    pub audit: audit::Config,
    pub fairness: fairness::Config,
    pub history: apiserver::job_record::Config,
    pub memory_limit: Option<u64>,
    pub sni: Vec<SniFiles>,
    pub identity: super::identity::IdentityFlags,
}

impl RequestFlags {
    /// `data_dir` is `None` for a daemon that has none.
    pub fn resolve(&self, data_dir: Option<&Path>) -> Requests {
        let path = self.audit_log_path.clone().or_else(|| data_dir.map(|dir| dir.join("audit/audit.log")));
        let (max_size, max_files) = (self.audit_log_max_size, self.audit_log_max_files);
        let audit = match path.filter(|path| path != Path::new("-")) {
            _ if self.no_audit_log => audit::Config::Off,
            Some(path) => audit::Config::File(audit::Rotation { path, max_size, max_files }),
            None => audit::Config::Stderr,
        };
        Requests {
            history: self.history.config(),
            audit,
            memory_limit: self.memory_limit,
            fairness: fairness::Config { max_watches: self.max_watches_per_user as usize },
            sni: self.tls_sni_cert_key.clone(),
            identity: self.identity.clone(),
        }
    }
}
