//! The warnings about published keys that differ from the cluster's.

use std::collections::BTreeMap;

use api::advice::Command;
use api::findings::{Finding, Kind, names};
use proto::raftsman_v1::{ClusterStatus, KeyState};
use serde_json::Value;

/// By URL, the IDs of the keys that are published there.
pub type KeySets = BTreeMap<String, Result<Vec<String>, FetchError>>;

#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    #[error("{0}")]
    Request(String),
    #[error("HTTP status {0}")]
    Status(u16),
    #[error("the response is not a JWK Set of at most 1 MiB")]
    Invalid,
}

/// The `kid` of each key. `None` if the document is not a JWK Set.
pub fn key_ids(document: &[u8]) -> Option<Vec<String>> {
    let set: Value = serde_json::from_slice(document).ok()?;
    let id = |key: &Value| api::text::line(key["kid"].as_str().unwrap_or("<no ID>"), 64);
    Some(set["keys"].as_array()?.iter().map(id).collect())
}

/// What a URL serves counts. The record of the last `key publish` stands in only if the current issuer cannot be read.
pub fn published(keys: &KeyState, sets: &KeySets) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut warn = |kind, message: String| findings.push(Finding::new(kind, message));
    for (url, fetched) in sets {
        let is_current = *url == keys.key_set_url;
        let recorded = keys.publication.as_ref().filter(|_| is_current);
        let remedy = match recorded {
            Some(last) => format!(
                "run {}, if that is what the URL serves",
                Command::new("raftsman key publish").arg(&last.location)
            ),
            None => "run `raftsman key publish` with the directory or bucket that the URL serves".to_owned(),
        };
        let ids = match (fetched, recorded) {
            (Ok(ids), _) => ids,
            (Err(_), Some(last)) => &last.key_ids,
            (Err(_), None) if is_current => {
                warn(Kind::PublishedKeysUnknown, format!("cannot tell whether {url} has a retired key; {remedy}"));
                continue;
            }
            (Err(_), None) => continue,
        };
        let mut retired = ids.clone();
        retired.retain(|id| keys.signing_keys.iter().all(|key| key.id != *id));
        if !retired.is_empty() {
            let problem =
                format!("retired or unknown keys are published at {url}, so other services accept their tokens");
            warn(Kind::RetiredKeyPublished, format!("{problem}: {}; {remedy}", names(retired)));
        }
        for key in
            keys.signing_keys.iter().filter(|key| is_current && key.state != "previous" && !ids.contains(&key.id))
        {
            let problem = format!("the {} service account key {} is not published at {url}", key.state, key.id);
            warn(Kind::KeyNotPublished, format!("{problem}, so other services reject its tokens; {remedy}"));
        }
    }
    findings
}

/// The section that could not be checked, and why.
pub fn unchecked(cluster: &ClusterStatus, sets: &KeySets) -> Option<(String, String)> {
    if cluster.keys.is_none() {
        return Some(("keys".to_owned(), "this needs a ready API server".to_owned()));
    }
    let failed = Vec::from_iter(sets.iter().filter_map(|(url, set)| Some(format!("{url} ({})", set.as_ref().err()?))));
    (!failed.is_empty()).then(|| ("publishedKeys".to_owned(), format!("cannot fetch {}", names(failed))))
}

#[cfg(test)]
mod tests {
    use proto::raftsman_v1::{KeyPublication, KeyStatus};

    use super::*;

    /// The cluster has only the key `new`, and the issuer `current`.
    fn reasons(url: &str, served: Option<&str>, recorded: Option<&str>) -> Vec<&'static str> {
        let ids = |text: &str| Vec::from_iter(text.split_whitespace().map(str::to_owned));
        let keys = KeyState {
            signing_keys: vec![KeyStatus { id: "new".into(), state: "current".into(), replaced: 0 }],
            key_set_url: "current".into(),
            publication: recorded.map(|text| KeyPublication { location: "/www".into(), key_ids: ids(text) }),
            ..KeyState::default()
        };
        let sets = KeySets::from([(url.to_owned(), served.map(ids).ok_or(FetchError::Status(403)))]);
        published(&keys, &sets).iter().map(|finding| finding.kind.name()).collect()
    }

    #[test]
    fn what_is_served_outranks_the_record() {
        assert_eq!(reasons("current", Some("old new"), Some("new")), ["RetiredKeyPublished"]);
        assert_eq!(reasons("current", Some("old"), None), ["RetiredKeyPublished", "KeyNotPublished"]);
        assert_eq!(reasons("current", None, Some("old new")), ["RetiredKeyPublished"]);
        assert_eq!(reasons("current", None, None), ["PublishedKeysUnknown"]);
        assert!(reasons("current", Some("new"), Some("old")).is_empty());
        assert!(reasons("current", None, Some("new")).is_empty());
    }

    #[test]
    fn an_earlier_issuer_may_be_gone_but_must_not_have_a_retired_key() {
        assert_eq!(reasons("earlier", Some("old"), Some("new")), ["RetiredKeyPublished"]);
        assert!(reasons("earlier", None, Some("old")).is_empty() && reasons("earlier", Some(""), None).is_empty());
    }
}
