//! Logs: to stderr, in one of two forms, filtered by `RUST_LOG`.

use server::LogFormat;
use tracing_subscriber::EnvFilter;

/// What is logged when `RUST_LOG` says nothing: our own news, and other crates' warnings. openraft warns of every single
/// call to a member that is away; the store says once who is. Its `raft_inner` logs an error for each call during a shutdown.
const DEFAULT_FILTER: &str =
    "info,openraft=error,openraft::raft::raft_inner=off,h2=warn,hyper=warn,tonic=warn,rustls=warn";

/// Modules that had another log target in release 0.3.0, with their present ones.
const MOVED_TARGETS: [(&str, &str); 12] = [
    ("apiserver::auth", "apiserver_core::auth"),
    ("apiserver::storage", "apiserver_core::storage"),
    ("apiserver::registry::agents", "apiserver_core::agents"),
    ("apiserver::services::reconciler", "apiserver_core::reconciler"),
    ("apiserver::services::blobs", "apiserver_files::blobs"),
    ("apiserver::services::files", "apiserver_files::files"),
    ("apiserver::services::log_archive", "apiserver_files::log_archive"),
    ("apiserver::services::webhooks", "apiserver_webhooks"),
    ("agent::cluster_view", "agent_network::cluster_view"),
    ("agent::dns", "agent_network::dns"),
    ("agent::firewall", "agent_network::firewall"),
    ("agent::network", "agent_network::network"),
];

/// Adds directives to a filter, so that it selects the same modules as in 0.3.0. Targets match by prefix.
fn with_moved_targets(filter: &str) -> String {
    let mut directives: Vec<&str> = filter.split(',').collect();
    // The last directive for a target counts, and that must be the most specific one.
    directives.sort_by_key(|directive| directive.find(['=', '[']).unwrap_or(directive.len()));
    let mut added = Vec::new();
    for directive in directives {
        let (target, rest) = directive.split_at(directive.find(['=', '[']).unwrap_or(directive.len()));
        for (old, new) in MOVED_TARGETS {
            if let Some(inner) = target.strip_prefix(old) {
                added.push(format!("{new}{inner}{rest}"));
            } else if old.starts_with(target) && !new.starts_with(target) {
                added.push(format!("{new}{rest}"));
            }
        }
    }
    added.push(filter.to_owned());
    added.join(",")
}

/// Starts logging for this process. A filter that does not parse is told and the default used.
pub fn start(format: LogFormat) {
    let filter = match std::env::var("RUST_LOG") {
        Ok(text) if !text.is_empty() => EnvFilter::try_new(with_moved_targets(&text)).unwrap_or_else(|error| {
            eprintln!("raftsman: invalid RUST_LOG={text:?} ({error}); using the default log level");
            EnvFilter::new(DEFAULT_FILTER)
        }),
        _ => EnvFilter::new(DEFAULT_FILTER),
    };
    let builder = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr);
    // A log on a full disk can't be written. Who says so on stderr, where it lies, panics.
    let builder = builder.log_internal_errors(false);
    match format {
        LogFormat::Text => builder.with_ansi(std::io::IsTerminal::is_terminal(&std::io::stderr())).init(),
        LogFormat::Json => builder.json().flatten_event(true).init(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_for_the_modules_of_0_3_0_selects_them_in_their_present_crates() {
        for (filter, added) in [
            ("info,apiserver=debug,agent=warn", ""),
            ("agent::dns::server=trace", "agent_network::dns::server=trace,"),
            ("apiserver::services::webhooks", "apiserver_webhooks,"),
            ("apiserver::registry=debug", "apiserver_core::agents=debug,"),
        ] {
            assert_eq!(with_moved_targets(filter), format!("{added}{filter}"));
        }
    }
}
