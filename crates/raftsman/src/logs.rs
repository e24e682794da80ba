//! Logs: to stderr, in one of two forms, filtered by `RUST_LOG`.

use server::LogFormat;
use tracing_subscriber::EnvFilter;

/// What is logged when `RUST_LOG` says nothing: our own news, and other crates' warnings. openraft warns of every single
/// call to a member that is away; the store says once who is. Its `raft_inner` logs an error for each call during a shutdown.
const DEFAULT_FILTER: &str =
    "info,openraft=error,openraft::raft::raft_inner=off,h2=warn,hyper=warn,tonic=warn,rustls=warn";

/// Starts logging for this process. A filter that does not parse is told and the default used.
pub fn start(format: LogFormat) {
    let filter = match std::env::var("RUST_LOG") {
        Ok(text) if !text.is_empty() => EnvFilter::try_new(&text).unwrap_or_else(|error| {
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
