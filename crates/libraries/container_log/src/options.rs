//! What the options of an `OutputRequest` mean to a reader, and how its losses are reported.

use chrono::{DateTime, SecondsFormat, TimeDelta, Utc};
use proto::raftsman_v1::OutputRequest;

use super::bookmark::Bookmark;
use super::lines::Selection;
use super::read::{Loss, Request};

pub fn request(asked: &OutputRequest, now: DateTime<Utc>) -> Request {
    Request {
        selection: Selection {
            timestamps: asked.timestamps,
            since: since(asked, now),
            limit: asked.limit_bytes.and_then(|limit| u64::try_from(limit).ok()),
            stream: None,
            separate: asked.separate_streams,
        },
        tail: asked.tail_lines.map(|lines| usize::try_from(lines).unwrap_or(0)),
        follow: asked.follow,
    }
}

/// The run and the place in it at which an interrupted read continues.
pub fn resume(asked: &OutputRequest) -> Result<Option<(u32, Bookmark)>, &'static str> {
    let Some(text) = asked.resume.as_deref().filter(|text| !text.is_empty()) else { return Ok(None) };
    let parsed = text.split_once('.').and_then(|(number, rest)| number.parse().ok().zip(Bookmark::parse(rest)));
    parsed.map(Some).ok_or("invalid resume: expected the position of a log chunk")
}

/// The `warning` of a chunk; empty without losses.
pub fn warning(asked: &OutputRequest, losses: &[Loss]) -> String {
    if losses.is_empty() {
        return String::new();
    }
    let losses: Vec<String> = losses.iter().map(Loss::to_string).collect();
    format!("the log of container {} in pod {} is incomplete: {}", asked.container, asked.pod, losses.join("; "))
}

/// The time before which lines are left out, as output files write it.
fn since(asked: &OutputRequest, now: DateTime<Utc>) -> Option<String> {
    let by_age = asked.since_seconds.and_then(TimeDelta::try_seconds).and_then(|age| now.checked_sub_signed(age));
    let at = by_age.or_else(|| api::time::opt(&asked.since_time))?;
    Some(at.to_rfc3339_opts(SecondsFormat::Nanos, true))
}
