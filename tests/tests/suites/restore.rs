//! A cluster that is restored from a snapshot.
