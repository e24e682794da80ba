//! The lifetime of a join token, as `--init` and `raftsman join-token` request and print it.

use std::time::Duration;

use chrono::DateTime;
use proto::raftsman_v1::JoinToken;

/// The default lifetime of a server token.
pub const SERVER_TTL: Duration = Duration::from_secs(3600);

/// Rounded up, because 0 means no expiry.
pub fn seconds(ttl: Duration) -> i64 {
    ttl.as_secs_f64().ceil() as i64
}

/// Such as "2 uses, expires at 2026-01-01T10:00:00Z".
pub fn validity(token: &JoinToken) -> String {
    let uses = match token.max_uses {
        0 => "any number of uses".to_owned(),
        1 => "1 use".to_owned(),
        count => format!("{count} uses"),
    };
    format!("{uses}, {}", time(token.expires).map_or("never expires".to_owned(), |at| format!("expires at {at}")))
}

/// `None` for 0, which means never.
pub fn time(seconds: i64) -> Option<String> {
    DateTime::from_timestamp(seconds, 0).filter(|_| seconds != 0).map(api::time::rfc3339)
}
