//! The objects of which a bundle consists.

use std::collections::BTreeMap;

use bundle::chunk;
use prost::Message;
use proto::raftsman_v1::{BundleChunk, BundleIndex};

use crate::files::objects::INDEX;
use crate::files::replica::object_name;

#[derive(Clone, Debug)]
pub(super) enum Part {
    /// Of the bundle with this digest.
    Index(String),
    Chunk(BundleChunk),
}

impl Part {
    /// Its name in a bundle's directory, which its CRC covers wherever it is.
    pub fn name(&self) -> String {
        match self {
            Part::Index(_) => INDEX.to_owned(),
            Part::Chunk(chunk) => object_name(chunk),
        }
    }

    /// Its name in a pool, which depends only on its content.
    pub fn pool_name(&self) -> String {
        match self {
            Part::Index(digest) => format!("{}.{INDEX}", digest.trim_start_matches("sha256:")),
            Part::Chunk(chunk) => object_name(chunk),
        }
    }

    /// Whether data with a correct CRC is this part. That of an index does not say whose it is.
    pub fn accepts(&self, data: &[u8]) -> bool {
        match self {
            Part::Index(digest) => chunks(digest, data).is_some(),
            Part::Chunk(_) => true,
        }
    }
}

/// The distinct chunks in an index; `None` unless it has this digest.
pub(super) fn chunks(digest: &str, data: &[u8]) -> Option<Vec<Part>> {
    let index = BundleIndex::decode(data).ok()?;
    if chunk::digest(&index) != digest || chunk::validate(&index, u64::MAX).is_err() {
        return None;
    }
    let distinct: BTreeMap<String, BundleChunk> =
        index.chunks.into_iter().map(|chunk| (object_name(&chunk), chunk)).collect();
    Some(distinct.into_values().map(Part::Chunk).collect())
}
