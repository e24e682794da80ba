//! Replays a branch of the store's history as API objects in JSON.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use proto::batch_v1::{CronJob, Job};
use proto::core_v1::{Namespace, Node, PersistentVolumeClaim, Pod, ResourceQuota};
use proto::kueue_v1beta2::{ClusterQueue, ResourceFlavor};
use proto::scheduling_v1::PriorityClass;
use serde_json::Value;

use crate::object::Object;
use crate::record::{Branch, Change, Event, Record, Stored};

/// `null` for the kinds that no checker reads.
pub fn json(stored: &Stored) -> &Value {
    fn of<T: proto::Root>(stored: &Stored) -> Option<Value> {
        let mut object: Value =
            serde_json::from_slice(&proto::json::to_vec(stored.object::<T>()?)).expect("it is JSON");
        object["kind"] = T::KIND.into();
        Some(object)
    }
    let kinds = [
        of::<Pod>,
        of::<Job>,
        of::<CronJob>,
        of::<Node>,
        of::<Namespace>,
        of::<ResourceQuota>,
        of::<ClusterQueue>,
        of::<ResourceFlavor>,
        of::<PriorityClass>,
        of::<PersistentVolumeClaim>,
    ];
    stored.json.get_or_init(|| kinds.iter().find_map(|of| of(stored)).unwrap_or_default())
}

/// `old` is `null` for a creation, and `new` for a removal.
#[derive(Clone, Copy)]
pub struct Write<'a> {
    pub key: &'a str,
    pub old: &'a Value,
    pub new: &'a Value,
    pub old_revision: i64,
}

impl Write<'_> {
    pub fn finishes_job(&self) -> bool {
        self.old.result().is_none() && self.new.result().is_some()
    }

    pub fn increase(&self, path: &str) -> i64 {
        self.new.number(path) - self.old.number(path)
    }
}

/// One revision, and the state after it.
pub struct Step<'a> {
    pub at: Duration,
    pub revision: i64,
    pub changes: &'a [Change],
    state: BTreeMap<&'a str, BTreeMap<&'a str, &'a Stored>>,
}

impl<'a> Step<'a> {
    pub fn writes(&self, kind: &'static str) -> impl Iterator<Item = Write<'a>> {
        let side = |stored: &'a Option<Arc<Stored>>| stored.as_deref().map_or(&Value::Null, json);
        self.changes.iter().filter(move |change| kind_of(change) == kind).map(move |change| Write {
            key: &change.key,
            old: side(&change.before),
            new: side(&change.after),
            old_revision: change.before.as_ref().map_or(0, |stored| stored.revision),
        })
    }

    pub fn created(&self, kind: &'static str) -> impl Iterator<Item = Write<'a>> {
        self.writes(kind).filter(|write| write.old.is_null())
    }

    pub fn all(&self, kind: &'static str) -> impl Iterator<Item = &'a Value> {
        self.state.get(kind).into_iter().flatten().map(|(_, stored)| json(stored))
    }

    pub fn live_pods(&self) -> impl Iterator<Item = &'a Value> {
        self.all("Pod").filter(|pod| pod.is_live())
    }

    pub fn job_of(&self, pod: &Value) -> Option<&'a Value> {
        let owner = pod.owner();
        self.all("Job").find(|job| job.uid() == owner)
    }

    /// A value that is not an API object.
    pub fn raw(&self, key: &str) -> Option<&'a Stored> {
        self.state.get("")?.get(key).copied()
    }
}

fn kind_of(change: &Change) -> &str {
    change.after.as_ref().or(change.before.as_ref()).map_or("", |stored| &stored.kind)
}

pub fn replay<'a>(branch: &'a Branch, mut visit: impl FnMut(&Step<'a>)) {
    let mut step = Step { at: branch.started, revision: branch.initial_revision, changes: &[], state: BTreeMap::new() };
    for (key, stored) in &branch.initial {
        step.state.entry(&stored.kind).or_default().insert(key, stored);
    }
    for revision in &branch.revisions {
        (step.at, step.revision, step.changes) = (revision.at, revision.number, &revision.changes);
        for change in &revision.changes {
            let objects = step.state.entry(kind_of(change)).or_default();
            match &change.after {
                Some(stored) => objects.insert(&change.key, stored),
                None => objects.remove(&*change.key),
            };
        }
        visit(&step);
    }
}

/// The most seconds by which any clock has been behind, and ahead, up to this time.
pub fn clock_errors(record: &Record, until: Duration) -> (i64, i64) {
    record.journal.iter().filter(|entry| entry.at <= until).fold((0, 0), |(behind, ahead), entry| match entry.event {
        Event::ClockOffset { millis, .. } => (behind.max((999 - millis) / 1_000), ahead.max((999 + millis) / 1_000)),
        _ => (behind, ahead),
    })
}

/// Whether a clock has jumped so far that history records and webhook events may have expired.
pub fn may_have_expired(record: &Record) -> bool {
    let (behind, ahead) = clock_errors(record, Duration::MAX);
    behind + ahead > 23 * 3_600
}

#[cfg(test)]
pub mod fixtures {
    use serde_json::json;

    use super::*;
    use crate::record::Findings;

    /// Its key and UID are its name.
    pub fn object(kind: &str, name: &str, owner: &str, mut fields: Value) -> (String, Option<Stored>) {
        fields["kind"] = json!(kind);
        (fields["metadata"]["name"], fields["metadata"]["uid"]) = (json!(name), json!(name));
        fields["metadata"]["ownerReferences"] = json!([{"uid": owner}]);
        (name.to_owned(), Some(Stored { kind: kind.to_owned(), json: fields.into(), ..Stored::default() }))
    }

    /// A Job with this true condition.
    pub fn job(name: &str, condition: &str) -> (String, Option<Stored>) {
        object("Job", name, "", json!({"status": {"conditions": [{"type": condition, "status": "True"}]}}))
    }

    /// Asserts that the last of the writes, and no earlier one, causes a violation with this text.
    #[track_caller]
    pub fn assert_last_violates<const N: usize>(
        check: fn(&Record, &mut Findings),
        writes: [(String, Option<Stored>); N],
        text: &str,
    ) {
        let mut record = Record { branches: vec![Branch::default()], ..Record::default() };
        let mut findings = Findings::default();
        for write in writes {
            assert_eq!(findings.violations, []);
            record.branches[0].push(Duration::from_secs(2_000), [write]);
            check(&record, &mut findings);
        }
        assert!(findings.violations.iter().any(|violation| violation.message.contains(text)), "{findings:?}");
    }
}
