//! The API server as its clients see it, on a real store.

mod bad_input;
mod commit;
mod doors;
mod events;
mod face;
mod grpc;
mod health;
mod identities;
mod k9s;
mod learner;
mod lifecycle;
mod objects;
mod oracle;
mod plane;
mod rest;
mod retry;
mod unsupported_kinds;
