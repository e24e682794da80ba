//! Typed causes. They are stored beside each message that explains a wait or a failure, and decisions read only them.
//!
//! ```text
//!  scheduler, node, API server --> Pod's status, API error --> Job's status --> job why, alerts, console
//! ```
//!
//! Objects of older releases have only the message. [`Diagnosed::diagnosis`] then takes the causes from `legacy`.

mod legacy;
mod stored;
#[cfg(test)]
mod tests;
mod types;

use std::fmt;

use prost::Message;
pub use proto::core_v1::Cause;
pub use stored::{Diagnosed, limit_in_job, limit_in_pod};
pub use types::CauseType;

use crate::text;

/// Encoded bytes of the causes of one message. Later ones are dropped.
pub const BYTES_MAX: usize = 1024;
/// Bytes of a cause's name.
const NAME_MAX: usize = 253;

/// A message for people, and its causes for programs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Diagnosis {
    pub message: String,
    pub causes: Vec<Cause>,
}

impl Diagnosis {
    pub fn new(message: impl Into<String>, cause: impl Into<Cause>) -> Diagnosis {
        Diagnosis { message: message.into(), causes: vec![cause.into()] }
    }

    /// Adds a cause. If there is one of its type and name, their counts add up.
    #[must_use]
    pub fn with(mut self, cause: impl Into<Cause>) -> Diagnosis {
        let cause = cause.into();
        match self.causes.iter_mut().find(|known| (&known.r#type, &known.name) == (&cause.r#type, &cause.name)) {
            Some(known) => known.count = known.count.saturating_add(cause.count),
            None => self.causes.push(cause),
        }
        self
    }

    /// Appends the text and the causes of `other`, with a space between the texts.
    #[must_use]
    pub fn and(mut self, other: Diagnosis) -> Diagnosis {
        let separator = if self.message.is_empty() || other.message.is_empty() { "" } else { " " };
        self.message = [&self.message, separator, &other.message].concat();
        other.causes.into_iter().fold(self, Diagnosis::with)
    }

    /// Changes only the wording.
    #[must_use]
    pub fn reworded(self, reword: impl FnOnce(&str) -> String) -> Diagnosis {
        Diagnosis { message: reword(&self.message), ..self }
    }

    pub fn all(&self, wanted: CauseType) -> impl Iterator<Item = &Cause> {
        self.causes.iter().filter(move |cause| cause.r#type == wanted.word())
    }

    pub fn find(&self, wanted: CauseType) -> Option<&Cause> {
        self.all(wanted).next()
    }

    pub fn has(&self, wanted: CauseType) -> bool {
        self.find(wanted).is_some()
    }

    pub fn has_any(&self, wanted: &[CauseType]) -> bool {
        wanted.iter().any(|it| self.has(*it))
    }

    /// The name in the first cause of this type.
    pub fn name(&self, wanted: CauseType) -> Option<&str> {
        self.find(wanted).map(|cause| cause.name.as_str())
    }

    /// The sum of the counts of this type. `None` if there is no such cause.
    pub fn count(&self, wanted: CauseType) -> Option<i64> {
        self.all(wanted).map(|cause| cause.count).reduce(i64::saturating_add)
    }

    /// The causes to store beside the message. There is at least one, so that no reader falls back to the text.
    pub fn stored(&self) -> Vec<Cause> {
        if self.causes.is_empty() { vec![CauseType::Other.into()] } else { bounded(&self.causes, BYTES_MAX) }
    }

    /// The causes without their counts of nodes, which change while the obstacle stays.
    pub fn outline(&self) -> Vec<(&str, &str, i64, Option<i64>)> {
        let counts_nodes = |cause: &Cause| CauseType::parse(&cause.r#type).is_some_and(CauseType::counts_nodes);
        let mut outline = Vec::new();
        for cause in &self.causes {
            let count = if counts_nodes(cause) { 0 } else { cause.count };
            outline.push((&*cause.r#type, &*cause.name, count, cause.time.and_then(|time| time.seconds)));
        }
        outline.sort_unstable();
        outline.dedup();
        outline
    }
}

/// The Secret or ConfigMap `object` lacks a key.
pub fn missing_key(object: &str, key: &str) -> Cause {
    CauseType::KeyMissing.named(format!("{object}/{key}"))
}

/// The first causes that fit into `bytes`, made printable. A caller can write anything into a status.
pub fn bounded(causes: &[Cause], bytes: usize) -> Vec<Cause> {
    let mut room = bytes;
    let fitting = causes.iter().map_while(|cause| {
        let (r#type, name) = (text::line(&cause.r#type, NAME_MAX), text::line(&cause.name, NAME_MAX));
        let cause = Cause { r#type, name, count: cause.count, time: cause.time };
        room = room.checked_sub(cause.encoded_len() + 4)?;
        Some(cause)
    });
    fitting.collect()
}

/// A cause in `job why -o json`, the console and alerts.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(default)]
pub struct CauseJson {
    pub r#type: String,
    pub name: String,
    pub count: i64,
}

impl CauseJson {
    pub fn all(causes: &[Cause]) -> Vec<CauseJson> {
        causes
            .iter()
            .map(|it| CauseJson { r#type: it.r#type.clone(), name: it.name.clone(), count: it.count })
            .collect()
    }
}

/// A message whose cause has no type.
impl From<String> for Diagnosis {
    fn from(message: String) -> Diagnosis {
        Diagnosis { message, causes: Vec::new() }
    }
}

impl From<&str> for Diagnosis {
    fn from(message: &str) -> Diagnosis {
        message.to_owned().into()
    }
}

impl fmt::Display for Diagnosis {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.message)
    }
}
