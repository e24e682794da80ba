//! What a backup has and lacks.

use api::text::printable;
use serde::Serialize;

use super::catalog::{Content, Contents, Item};

/// The missing bundles that a message names.
const NAMED_MAX: usize = 5;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    pub complete: bool,
    pub included: Contents,
    /// The bundles that are whole.
    pub whole: usize,
    /// Those that were not asked for.
    pub omitted: usize,
    pub missing: Vec<Item>,
    pub causes: Vec<String>,
}

impl Report {
    /// For a backup of which nothing is known, except why.
    pub fn failed(cause: String) -> Report {
        Report { causes: vec![cause], ..Report::default() }
    }

    /// What lacks which files, and why, in one line.
    pub fn problem(&self) -> String {
        let mut parts: Vec<String> = self.missing.iter().take(NAMED_MAX).map(describe).collect();
        if self.missing.len() > NAMED_MAX {
            parts.push(format!("{} more are missing", self.missing.len() - NAMED_MAX));
        }
        parts.extend(self.causes.iter().cloned());
        printable(&parts.join("; ")).into_owned()
    }
}

fn describe(item: &Item) -> String {
    let Item { namespace, id, name, .. } = item;
    match (item.content, item.needed_by.join(", ")) {
        (Content::Uploads, users) if !users.is_empty() => {
            format!("the upload {name} ({id}) of {users} in namespace {namespace} is missing")
        }
        (Content::Uploads, _) => format!("the upload {name} ({id}) in namespace {namespace} is missing"),
        (Content::Results, _) => format!("a result of Job {name} in namespace {namespace} is missing"),
        (Content::Checkpoints, _) => format!("a checkpoint of Job {name} in namespace {namespace} is missing"),
    }
}
