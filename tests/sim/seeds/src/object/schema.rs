//! The paths that exist. A value does not know its type, so a path may start at any message of the API.

use std::cell::RefCell;
use std::collections::BTreeSet;

use proto::schema::{self, MessageSchema};

/// The `data` of a webhook event. Its `rootCause` has some of the same fields.
const EVENT_FIELDS: &str = "namespace job jobUid retryOf cronJob cronJobUid scheduledTime count lastScheduledTime verdict \
    reason message rootCause blockedJobs blockedCount blockedCronJobs wasBlocked previousSuccessTime \
    previousSuccessFinishTime nextStep command url";

/// What is read of other JSON that has no generated schema. A path may be any part of one of these.
const OTHER_PATHS: &[&str] = &[
    // An entry of the webhook outbox.
    "event.id",
    "event.timestamp",
    // A stored webhook, and `webhook list`.
    "settings.events",
    "settings.startWithinSeconds",
    "backlog",
    // `cron history`, and the console's lists.
    "steps",
    "health.verdict",
    "column",
    "outdated.command",
    "rows",
];

thread_local! {
    /// Neither shared nor hashed, because a lock or a random hash key would change the simulation's trace.
    static KNOWN: RefCell<BTreeSet<String>> = const { RefCell::new(BTreeSet::new()) };
}

pub fn assert_known(path: &str) {
    KNOWN.with_borrow_mut(|known| {
        if !known.contains(path) {
            assert!(is_known(path), "unknown field {path:?}: it is neither in the API's schema nor in OTHER_PATHS");
            known.insert(path.to_owned());
        }
    });
}

fn is_known(path: &str) -> bool {
    let fields = Vec::from_iter(path.split_terminator('.'));
    let is_of_event = |name: &str| EVENT_FIELDS.split(' ').any(|field| field == name);
    // The `data` of a ConfigMap has any key, and would hide a misspelled field of an event.
    if let ["data", name] | ["data", "rootCause", name] = fields[..] {
        return is_of_event(name);
    }
    is_of_event(path.trim_start_matches("rootCause."))
        || schema::messages().iter().any(|message| has(message, &fields))
        || OTHER_PATHS.iter().any(|other| format!(".{other}.").contains(&format!(".{path}.")))
}

fn has(message: &MessageSchema, path: &[&str]) -> bool {
    let [name, rest @ ..] = path else { return true };
    let Some(field) = message.field(name).filter(|_| !message.scalar) else { return false };
    let rest = match rest {
        [_key, rest @ ..] if field.map => rest,
        // A path cannot select an element of a list.
        [_, ..] if field.repeated => return false,
        _ => rest,
    };
    rest.is_empty() || schema::message(field.message_name).is_some_and(|inner| has(inner, rest))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::{Path, PathBuf};

    use serde_json::json;

    use super::*;
    use crate::object::Object;

    #[test]
    #[should_panic(expected = "unknown field \"status.succeded\"")]
    fn a_misspelled_field_does_not_read_as_zero() {
        assert_eq!(json!({}).number("status.succeeded"), 0);
        json!({}).number("status.succeded");
    }

    #[test]
    fn a_path_follows_messages_and_maps_but_not_lists_or_scalars() {
        for path in ["", "status.counts.skipped", "status.allocatable.cpu", "withinClusterQueue", "data.jobUid"] {
            assert!(is_known(path), "{path}");
        }
        for path in ["spec.succeeded", "spec.containers.name", "status.startTime.seconds", "spec.hard.requests.cpu"] {
            assert!(!is_known(path), "{path}");
        }
        assert!(!is_known("data.jobUID") && !is_known("obUid"));
    }

    #[test]
    fn the_fields_of_events_are_documented() {
        let manual = include_str!("../../../../../docs/reference/webhooks.md");
        for field in EVENT_FIELDS.split(' ') {
            assert!(manual.contains(&format!("`{field}`")) || manual.contains(&format!("{field:?}:")), "{field}");
        }
    }

    fn files(path: PathBuf) -> Vec<PathBuf> {
        if path.is_file() {
            return vec![path];
        }
        fs::read_dir(path).unwrap().flat_map(|entry| files(entry.unwrap().path())).collect()
    }

    /// The string literals that name fields. `indexes`: also those in `value["field"]`.
    fn literals(source: &str, indexes: bool) -> Vec<&str> {
        let readers = [".at(", ".has(", ".text(", ".number(", ".list(", ".time(", ".indexes(", ".increase("];
        let parts = Vec::from_iter(source.split('"'));
        let names_field = |before: &str, text: &str| {
            let indexed = before.strip_suffix('[').unwrap_or_default();
            // `User::list` takes a kind.
            let is_kind = before.ends_with(".list(") && text.starts_with(char::is_uppercase);
            (readers.iter().any(|reader| before.trim_end().ends_with(reader)) && !is_kind)
                || (indexes && indexed.ends_with(|last: char| last.is_alphanumeric() || ")]?".contains(last)))
                || (["metadata.", "spec.", "status."].iter().any(|it| text.starts_with(it))
                    && !text.contains(['{', ' ', '=']))
        };
        parts.windows(2).filter(|pair| names_field(pair[0], pair[1])).map(|pair| pair[1]).collect()
    }

    /// A seed may never reach a branch, and indexing bypasses `Object::at`.
    #[test]
    fn every_field_in_the_source_exists() {
        let example = r#"it.has("a") && it["b"] == "c" && ["d", "spec.e"].contains(user.list("Pod"))"#;
        assert_eq!(literals(example, true), ["a", "b", "spec.e"]);

        let (root, mut count, mut unknown) = (Path::new(env!("CARGO_MANIFEST_DIR")).join("src"), 0, Vec::new());
        for file in files(root.clone()) {
            let source = fs::read_to_string(&file).unwrap();
            // Elsewhere, indexing also builds maps.
            let indexes = file.starts_with(root.join("checkers")) || file.starts_with(root.join("object"));
            let paths = literals(source.split("mod tests {").next().unwrap(), indexes);
            count += paths.len();
            unknown.extend(paths.iter().filter(|it| !is_known(it)).map(|it| format!("{}: {it}", file.display())));
        }
        assert!(count > 300 && unknown.is_empty(), "of {count} paths, these are unknown: {unknown:#?}");
    }
}
