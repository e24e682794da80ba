//! The web console's files. The sources are in `web/`, and their committed build output in `dist/` is embedded here.
//!
//! The executable hands them to the API server, so a change of the console does not recompile that crate.

/// A hash of all files. A page that was loaded from another build reloads.
pub const BUILD: &str = env!("CONSOLE_BUILD");

/// Each file's path under `/ui/`, and its gzipped content.
pub static FILES: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/files.rs"));
