//! `docs/reference/grpc.md`.
