//! The cause that a failing transfer shows. Its calls fail over, so a server that is down must not hide why the others refuse.

use std::time::Duration;

use tokio::time::Instant;

/// A cause that has not recurred for this long gives way to a less specific one.
const VALID_FOR: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Specificity {
    /// The upload has moved to a server at which it was not begun.
    Restart,
    NoResponse,
    NoQuorum,
    Explained,
}

struct Cause {
    text: String,
    specificity: Specificity,
    at: Instant,
}

#[derive(Default)]
pub(crate) struct LastCause(Option<Cause>);

impl LastCause {
    pub fn note(&mut self, error: &client::Error, now: Instant) {
        let (specificity, text) = match error.certificate_defect() {
            Some(defect) if defect.is_about_dates() => (Specificity::Explained, format!("{error}; check the clocks")),
            None if error.is_conflict() => {
                (Specificity::Restart, "the upload moved to another server, or expired".to_owned())
            }
            None if error.is_unreachable() => (Specificity::NoResponse, error.to_string()),
            None if error.is_no_quorum() => (Specificity::NoQuorum, error.to_string()),
            _ => (Specificity::Explained, error.to_string()),
        };
        if self.0.as_ref().is_none_or(|last| last.specificity <= specificity || now - last.at >= VALID_FOR) {
            self.0 = Some(Cause { text, specificity, at: now });
        }
    }

    pub fn text(&self) -> String {
        self.0.as_ref().map(|cause| cause.text.clone()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use api::status;

    use super::*;

    #[test]
    fn a_specific_cause_outlasts_vague_ones_for_a_while() {
        let start = Instant::now();
        let mut last = LastCause::default();
        for (second, error, expected) in [
            (0, status::failure(409, "Conflict", "call Begin again"), "moved to another server"),
            (1, status::service_unavailable("full"), "full"),
            (2, status::failure(409, "Conflict", "call Begin again"), "full"),
            (3, status::service_unavailable("read-only"), "read-only"),
            (32, status::no_quorum(), "read-only"),
            (33, status::no_quorum(), "no quorum"),
        ] {
            last.note(&client::Error::Api { status: error.into_status().into() }, start + Duration::from_secs(second));
            assert!(last.text().contains(expected), "{second}: {}", last.text());
        }
    }
}
