//! The served kinds, which the gRPC frontend also needs for manifests.

pub(super) use crate::served::{Served, kinds};
