//! `raftsman user`, and tokens in the store.
