//! What the snapshot schedule of the servers and the `snapshot` and `status` commands share.

pub mod status;
