//! One archive of a download, and its place in the directory.
//!
//! ```text
//!  DIR/[INDEX/]                 results
//!      partial/[INDEX/]         the latest of each task; likewise checkpoint/, live/ and rescue/
//!      attempts/POD[.KIND]/     what --attempt selects, and what a later download has displaced
//! ```

use std::path::PathBuf;

pub const ATTEMPTS: &str = "attempts";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Result,
    Partial,
    Checkpoint,
    Live,
    Rescue,
}

impl Kind {
    pub fn name(self) -> &'static str {
        match self {
            Kind::Result => "result",
            Kind::Partial => "partial",
            Kind::Checkpoint => "checkpoint",
            Kind::Live => "live",
            Kind::Rescue => "rescue",
        }
    }

    pub fn noun(self) -> &'static str {
        match self {
            Kind::Result | Kind::Checkpoint => self.name(),
            Kind::Partial => "partial result",
            Kind::Live => "snapshot",
            Kind::Rescue => "rescued volume",
        }
    }

    /// A Pod's directory can be read more than once, with different content.
    pub fn is_from_node(self) -> bool {
        matches!(self, Kind::Live | Kind::Rescue)
    }
}

#[derive(Clone, Debug)]
pub struct Item {
    pub kind: Kind,
    pub index: Option<u32>,
    pub pod: String,
    /// Identifies the content.
    pub digest: String,
    /// It is filed under its Pod, instead of its index.
    pub is_attempt: bool,
}

/// Makes text from the server safe as one component of a path.
pub fn file_name(text: &str) -> String {
    text.replace(|character: char| !character.is_ascii_alphanumeric(), "-")
}

impl Item {
    /// Whether it belongs to the results proper, which several Jobs can add to one directory.
    pub fn is_result(&self) -> bool {
        self.kind == Kind::Result && !self.is_attempt
    }

    /// The name of its place, which is also that of its receipt.
    pub fn slot(&self) -> String {
        let index = self.index.map_or("job".to_owned(), |index| index.to_string());
        match self.kind {
            _ if self.is_attempt => format!("pod-{}", self.attempt()),
            Kind::Result => index,
            kind => format!("{index}-{}", kind.name()),
        }
    }

    /// The kind and index of a slot that holds the latest attempt of a task.
    pub fn parse_slot(slot: &str) -> Option<(Kind, Option<u32>)> {
        let (index, name) = slot.split_once('-')?;
        let kind =
            [Kind::Partial, Kind::Checkpoint, Kind::Live, Kind::Rescue].into_iter().find(|it| it.name() == name)?;
        Some((kind, if index == "job" { None } else { Some(index.parse().ok()?) }))
    }

    fn attempt(&self) -> String {
        match self.kind {
            Kind::Result | Kind::Partial => file_name(&self.pod),
            kind => format!("{}.{}", file_name(&self.pod), kind.name()),
        }
    }

    /// The subdirectory for all items like this one.
    pub fn area(&self) -> Option<&'static str> {
        (!self.is_result()).then(|| if self.is_attempt { ATTEMPTS } else { self.kind.name() })
    }

    /// Where its files belong, relative to the directory.
    pub fn prefix(&self, merge: bool) -> PathBuf {
        let index = self.index.filter(|_| !(merge && self.is_result())).map(|index| index.to_string());
        self.area()
            .map(str::to_owned)
            .into_iter()
            .chain(if self.is_attempt { Some(self.attempt()) } else { index })
            .collect()
    }
}
