//! The generated pages of `docs/reference`. `make docs` rewrites them.

mod cli;
mod fields;
mod grpc;
mod metrics;
