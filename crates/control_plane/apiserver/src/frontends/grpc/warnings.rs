//! Warnings as response metadata: one `warning` entry each, percent-encoded like `grpc-message`.

use std::collections::HashSet;

use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use tonic::{Response, Status};

use crate::frontends::grpc_status::elide;

const KEY: &str = "warning";
/// Everything but printable ASCII is encoded, and `%`.
const ENCODED: &AsciiSet = &CONTROLS.add(b'%');
/// Bytes of the warnings of a successful call. Stock clients accept 8 KiB of metadata.
const TOTAL_MAX: usize = 6000;
/// The same beside an error, which takes most of that room.
const TOTAL_BESIDE_ERROR_MAX: usize = 1400;
/// Bytes of one warning before it is encoded.
const WARNING_MAX: usize = 1500;
/// What HTTP/2 counts for an entry beside its value.
const OVERHEAD: usize = KEY.len() + 32;

/// Adds `warnings` to the response headers of a call.
pub(super) fn attach<T>(result: Result<T, Status>, warnings: &[String]) -> Result<Response<T>, Status> {
    let mut result = result.map(Response::new);
    let (metadata, room) = match &mut result {
        Ok(response) => (response.metadata_mut(), TOTAL_MAX),
        Err(status) => (status.metadata_mut(), TOTAL_BESIDE_ERROR_MAX),
    };
    for warning in within(warnings, room) {
        metadata.append(KEY, encoded(&warning).parse().expect("it is printable ASCII"));
    }
    result
}

/// The warnings that [`attach`] would send, for a field of a message.
pub(super) fn bounded(warnings: &[String]) -> Vec<String> {
    within(warnings, TOTAL_MAX)
}

/// The first distinct warnings that fit `room`, and an entry that counts the others.
fn within(warnings: &[String], room: usize) -> Vec<String> {
    let (mut seen, mut bytes) = (HashSet::new(), 0);
    // A header value cannot start or end with a space.
    let distinct: Vec<&str> =
        warnings.iter().map(|text| text.trim()).filter(|text| !text.is_empty() && seen.insert(*text)).collect();
    let fitting = distinct.iter().map(|text| elide(text, WARNING_MAX)).take_while(|text| {
        bytes += encoded(text).len() + OVERHEAD;
        bytes <= room
    });
    let mut kept: Vec<String> = fitting.collect();
    match distinct.len() - kept.len() {
        0 => {}
        1 => kept.push("1 more warning was omitted".to_owned()),
        more => kept.push(format!("{more} more warnings were omitted")),
    }
    kept
}

fn encoded(text: &str) -> String {
    utf8_percent_encode(text, ENCODED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sent(warnings: &[String]) -> Vec<String> {
        let response = attach(Ok(()), warnings).expect("a response");
        response.metadata().get_all(KEY).iter().map(|value| value.to_str().expect("ASCII").to_owned()).collect()
    }

    #[test]
    fn user_text_cannot_break_a_header() {
        let warnings = ["a \"b\" 100%", "ä\r\nx: y", "a \"b\" 100%", ""].map(str::to_owned);
        assert_eq!(sent(&warnings), ["a \"b\" 100%25", "%C3%A4%0D%0Ax: y"]);
    }

    #[test]
    fn the_last_entry_counts_what_does_not_fit() {
        for letters in [1, 100, 100_000] {
            let warnings: Vec<String> = (0..500).map(|number| format!("{number}{}", "ä".repeat(letters))).collect();
            let sent = sent(&warnings);
            assert!(sent.len() > 1 && sent.iter().map(|text| text.len() + OVERHEAD).sum::<usize>() < 7000);
            assert_eq!(sent[sent.len() - 1], format!("{} more warnings were omitted", 501 - sent.len()));
        }
    }
}
