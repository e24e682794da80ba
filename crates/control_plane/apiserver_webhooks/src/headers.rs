//! Validation of a webhook's custom headers. Pure.
//!
//! No error repeats what the request holds, not even a name: it may be a token that was given in the wrong place.

use std::collections::{BTreeMap, BTreeSet};

use api::field::{Error, Errors, Omitted, Path};
use http::HeaderName;
use proto::raftsman_v1::WebhookHeader;
use reqwest::Url;

const HEADERS_MAX: usize = 16;
const NAME_MAX: usize = 128;
/// Bytes of all names and values. Many HTTP servers accept no more.
const BYTES_MAX: usize = 8 << 10;
/// The headers that the sender sets, and those that control the connection or the framing of the body.
const RESERVED: [&str; 17] = [
    "connection",
    "content-encoding",
    "content-length",
    "content-type",
    "expect",
    "host",
    "keep-alive",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "user-agent",
    "webhook-id",
    "webhook-signature",
    "webhook-timestamp",
];

/// Values by name in lower case.
pub(super) type Headers = BTreeMap<String, String>;

/// What a request does to the headers.
#[derive(Default)]
pub(super) struct Changes<'a> {
    pub set: &'a [WebhookHeader],
    pub remove: &'a [String],
}

/// Whether the headers for one URL may be sent to the other: both have the same scheme, host and port.
pub(super) fn is_same_origin(old: &str, new: &str) -> bool {
    Url::parse(old).is_ok_and(|old| Url::parse(new).is_ok_and(|new| old.origin() == new.origin()))
}

/// Changes the `headers` for `url`, which must be discarded if that adds errors. `names` are those that the webhook has had.
/// Each of them that `headers` lacks must be set or removed, so that none disappears unnoticed.
pub(super) fn apply(headers: &mut Headers, names: &[String], changes: &Changes<'_>, url: &str, errors: &mut Errors) {
    let (at, removals) = (Path::new("headers"), Path::new("remove_headers"));
    for (at, count) in [(&at, changes.set.len()), (&removals, changes.remove.len())] {
        if count > HEADERS_MAX {
            return errors.push(Error::too_many(at, count, HEADERS_MAX));
        }
    }
    let removed: Vec<String> = changes.remove.iter().map(|name| name.to_ascii_lowercase()).collect();
    for (index, name) in removed.iter().enumerate() {
        headers.remove(name);
        if !names.contains(name) {
            let detail = "the webhook has no such header; `raftsman webhook list -o wide` shows their names";
            errors.push(Error::invalid(&removals.index(index), Omitted, detail));
        }
    }
    let mut given = BTreeSet::new();
    for (index, header) in changes.set.iter().enumerate() {
        let (name, value) = (header.name.to_ascii_lowercase(), header.value.trim_matches([' ', '\t']));
        let is_repeated = !given.insert(name.clone()) || removed.contains(&name);
        let problem = problem(&name, value).or(is_repeated.then_some("the request names this header twice"));
        errors.extend(problem.map(|detail| Error::invalid(&at.index(index), Omitted, detail)));
        headers.insert(name, value.to_owned());
    }
    let lost = names.iter().filter(|name| !headers.contains_key(*name) && !removed.contains(name));
    errors.extend(lost.map(|name| {
        let detail = format!(
            "the header {name} is not passed on to the new URL; give it again with --header, or use --remove-header {name}"
        );
        Error::required(&at, &detail)
    }));
    if headers.len() > HEADERS_MAX {
        errors.push(Error::too_many(&at, headers.len(), HEADERS_MAX));
    } else if headers.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() > BYTES_MAX {
        errors.push(Error::too_long(&at, BYTES_MAX));
    }
    let has_user = |url: Url| !url.username().is_empty() || url.password().is_some();
    if headers.contains_key("authorization") && Url::parse(url).is_ok_and(has_user) {
        errors.push(Error::forbidden(&at, "use either an Authorization header or USER:PASSWORD@ in the URL"));
    }
}

fn problem(name: &str, value: &str) -> Option<&'static str> {
    if name.len() > NAME_MAX || HeaderName::from_bytes(name.as_bytes()).is_err() {
        Some("the name must be an HTTP header name of at most 128 characters, without spaces or quotes")
    } else if RESERVED.contains(&name) {
        Some("the server sets this header itself, so it cannot be overridden")
    } else if value.is_empty() {
        Some("the value is empty")
    } else if !value.bytes().all(|byte| matches!(byte, b' '..=b'~' | b'\t')) {
        Some("the value must be one line of printable ASCII")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const URL: &str = "https://example.com/hook";

    /// Changes a webhook that has had the header `x-old`, and still has its value if `is_kept`.
    fn changed(is_kept: bool, set: &[(&str, &str)], remove: &[&str], url: &str) -> Result<Vec<String>, String> {
        let mut headers = Headers::from_iter(is_kept.then(|| ("x-old".to_owned(), "1".to_owned())));
        let set: Vec<_> =
            set.iter().map(|(name, value)| WebhookHeader { name: (*name).into(), value: (*value).into() }).collect();
        let (remove, mut errors) = (remove.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>(), Errors::new());
        apply(&mut headers, &["x-old".to_owned()], &Changes { set: &set, remove: &remove }, url, &mut errors);
        let lines = headers.iter().map(|(name, value)| format!("{name}: {value}")).collect();
        if errors.is_empty() { Ok(lines) } else { Err(api::field::summary(&errors)) }
    }

    #[test]
    fn headers_are_added_replaced_and_removed_in_any_case() {
        assert_eq!(changed(true, &[("X-New", " a b ")], &[], URL).unwrap(), ["x-new: a b", "x-old: 1"]);
        assert_eq!(changed(true, &[("X-OLD", "2")], &[], URL).unwrap(), ["x-old: 2"]);
        assert_eq!(changed(true, &[], &["X-Old"], URL).unwrap(), [""; 0]);
    }

    #[test]
    fn another_origin_gets_no_header_that_is_not_given_again() {
        let others = [
            "https://EXAMPLE.com:443/other",
            "http://example.com/",
            "https://example.com:8443/",
            "https://a.example.com/",
        ];
        assert_eq!(others.map(|other| is_same_origin(URL, other)), [true, false, false, false]);
        assert!(changed(false, &[("x-new", "1")], &[], URL).unwrap_err().contains("--remove-header x-old"));
        assert_eq!(changed(false, &[("x-old", "2")], &[], URL).unwrap(), ["x-old: 2"]);
        assert_eq!(changed(false, &[], &["x-old"], URL).unwrap(), [""; 0]);
    }

    #[test]
    fn invalid_headers_are_rejected_without_being_repeated() {
        let (long, names) =
            ("s3cret".repeat(BYTES_MAX / 6), (0..HEADERS_MAX).map(|it| format!("s3cret-{it}")).collect::<Vec<_>>());
        let many: Vec<_> = names.iter().map(|name| (name.as_str(), "1")).collect();
        for (set, remove, expected) in [
            (&[("Bearer s3cret", "1")][..], &[][..], "HTTP header name"),
            (&[("", "s3cret")], &[], "HTTP header name"),
            (&[("Webhook-Signature", "s3cret")], &[], "cannot be overridden"),
            (&[("Content-Length", "0")], &[], "cannot be overridden"),
            (&[("a", "s3cret\r\nb: c")], &[], "printable ASCII"),
            (&[("a", "s3cret\u{a0}")], &[], "printable ASCII"),
            (&[("s3cret", " ")], &[], "is empty"),
            (&[("s3cret", "1"), ("S3cret", "2")], &[], "twice"),
            (&[("x-old", "s3cret")], &["x-old"], "twice"),
            (&[], &["s3cret"], "no such header"),
            (&[("a", &long)], &[], "8192"),
            (&many, &[], "at most 16"),
        ] {
            let error = changed(true, set, remove, URL).unwrap_err();
            assert!(error.contains(expected) && !error.contains("s3cret"), "{error}");
        }
        let error = changed(true, &[("Authorization", "x")], &[], "https://me:pw@example.com/").unwrap_err();
        assert!(error.contains("USER:PASSWORD@"), "{error}");
    }
}
