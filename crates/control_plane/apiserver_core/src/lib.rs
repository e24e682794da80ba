//! What the API server and its subsystems share: the store, the watch cache, authorization and the agents' streams.
//!
//! Each layer imports only those below it:
//!
//! ```text
//!  job_lookup, reconciler    finds a Job or its record; the loop of background tasks
//!  auth, agents              authentication, authorization, audit; the streams to agents
//!  storage                   the etcd client, Commit, the watch cache, records
//!  metrics                   what the layers above count
//!  model                     type-erased objects, the table of resources, identities, store keys
//! ```

pub mod agents;
pub mod auth;
pub mod job_lookup;
pub mod metrics;
pub mod model;
pub mod reconciler;
pub mod storage;
