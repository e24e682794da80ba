//! Each write that the API has acknowledged is in the store's history.

use serde_json::Value;

use super::replay::json;
use crate::object::Object;
use crate::record::{Branch, Event, Findings, Record};

pub fn check(record: &Record, findings: &mut Findings) {
    let Some(last) = record.branches.last() else { return };
    for entry in &record.journal {
        let Event::Acknowledged { started, is_deletion, response } = &entry.event else { continue };
        if *is_deletion {
            if findings.exempts(*started < last.started, "deletion before a restore") {
                continue;
            }
            let uid = response.at("details.uid").as_str().unwrap_or(response.uid());
            let kept = last
                .last
                .values()
                .map(|stored| json(stored))
                .find(|it| it.at("metadata.uid") == uid && !it.is_deleting());
            let holds = kept.is_none();
            findings.require(holds, entry.at, kept.map_or("", Object::name), || "its deletion is lost".to_owned());
            continue;
        }
        for object in response.list("items").iter().chain([response]).filter(|object| object.has("metadata.uid")) {
            let revision = object.number("metadata.resourceVersion");
            // The last revisions before a restore may not have been observed.
            let is_unobserved = record
                .branches
                .windows(2)
                .any(|it| (it[0].last_revision() + 1..it[1].initial_revision).contains(&revision));
            if findings.exempts(is_unobserved, "unobserved before a restore") {
                continue;
            }
            let holds = record.branches.iter().any(|branch| contains(branch, object, revision));
            findings.require(holds, entry.at, object.name(), || format!("its write at revision {revision} is lost"));
        }
    }
}

fn contains(branch: &Branch, object: &Value, revision: i64) -> bool {
    let changes = branch.revisions.iter().filter(|it| it.number == revision).flat_map(|it| &it.changes);
    let written = changes.filter_map(|change| Some((&change.key, change.after.as_ref()?)));
    written.chain(&branch.initial).filter(|(key, it)| it.revision == revision && key.ends_with(object.name())).any(
        |(_, stored)| {
            let stored = json(stored);
            stored.is_null() || (stored.uid() == object.uid() && stored["spec"] == object["spec"])
        },
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::replay::fixtures::job;
    use crate::record::Entry;

    #[test]
    fn an_acknowledged_version_must_be_stored() {
        for (version, violations) in [("1", 0), ("2", 1)] {
            let (mut branch, mut findings, at) = (Branch::default(), Findings::default(), Default::default());
            branch.push(at, [job("j", "Admitted")]);
            let response = serde_json::json!({"metadata": {"name": "j", "uid": "j", "resourceVersion": version}});
            let journal = vec![Entry { at, event: Event::Acknowledged { started: at, is_deletion: false, response } }];
            check(&Record { branches: vec![branch], journal, ..Record::default() }, &mut findings);
            assert_eq!(findings.violations.len(), violations);
        }
    }
}
