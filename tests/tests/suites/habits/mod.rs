//! kubectl's conventions in the CLI.
