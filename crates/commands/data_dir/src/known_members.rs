//! The store's members as a server last saw them, in its data directory. With this list, `raftsman status` reaches the other
//! members while this server is stopped or is waiting for a quorum.

use std::path::Path;

use serde::{Deserialize, Serialize};

use super::files;

pub const FILE_NAME: &str = "members.json";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct KnownMember {
    pub id: u64,
    pub name: String,
    pub client_url: String,
}

/// Empty if the file is missing or unreadable, because it is only a hint.
pub fn read(data_dir: &Path) -> Vec<KnownMember> {
    let text = files::read(&data_dir.join(FILE_NAME)).unwrap_or_default();
    serde_json::from_str(&text).unwrap_or_default()
}
