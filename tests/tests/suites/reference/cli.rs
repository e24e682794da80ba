//! `docs/reference/cli.md`.
