//! The data and the interface of each released commit.
