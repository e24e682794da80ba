//! The part of a record that the queue checkers read, as JSON. A changed checker can judge it again without a simulation.

use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::checkers::{json, queues};
use crate::decision::Decision;
use crate::object::Object;
use crate::record::{Branch, ContainerRun, Entry, Event, MemberContent, NodeFault, Record, Stored, Violation};

#[derive(Serialize, Deserialize)]
pub struct Saved {
    servers: usize,
    ended: Duration,
    /// The revision of the first entry of `revisions`, which is the initial state.
    initial_revision: i64,
    /// The objects that each revision wrote, by key. `null` is a removal.
    revisions: Vec<(Duration, Vec<(String, Value)>)>,
    journal: Vec<(Duration, SavedEvent)>,
    /// The Pod's UID, the start and the end.
    runs: Vec<(String, Duration, Option<Duration>)>,
    decisions: Vec<Decision>,
    incomplete_gangs: Vec<String>,
}

#[derive(Serialize, Deserialize)]
enum SavedEvent {
    Fault(String, String),
    NodeFault(String, NodeFault),
    NodeRecovered(String, NodeFault),
    PeerLost(String, String),
    Action(String, String, Duration),
}

impl SavedEvent {
    fn of(event: Event) -> Option<SavedEvent> {
        Some(match event {
            Event::Fault { kind, detail } => SavedEvent::Fault(kind.to_owned(), detail),
            Event::NodeFault { node, fault } => SavedEvent::NodeFault(node, fault),
            Event::NodeRecovered { node, fault } => SavedEvent::NodeRecovered(node, fault),
            Event::PeerLost { pod_uid, node } => SavedEvent::PeerLost(pod_uid, node),
            Event::Action { verb, object, started, .. } => SavedEvent::Action(verb, object, started),
            _ => return None,
        })
    }

    fn into_event(self) -> Event {
        match self {
            SavedEvent::Fault(kind, detail) => Event::Fault { kind: kind.leak(), detail },
            SavedEvent::NodeFault(node, fault) => Event::NodeFault { node, fault },
            SavedEvent::NodeRecovered(node, fault) => Event::NodeRecovered { node, fault },
            SavedEvent::PeerLost(pod_uid, node) => Event::PeerLost { pod_uid, node },
            SavedEvent::Action(verb, object, started) => Event::Action { verb, object, started, error: None },
        }
    }
}

impl Saved {
    /// `None` for a run with a restore.
    pub fn of(record: &Record) -> Option<Saved> {
        let [branch] = &record.branches[..] else { return None };
        let is_read = |stored: &Stored| queues::State::KINDS.contains(&&*stored.kind);
        let initial = branch.initial.iter().filter(|(_, stored)| is_read(stored));
        let mut revisions =
            vec![(branch.started, Vec::from_iter(initial.map(|(key, it)| (key.clone(), json(it).clone()))))];
        for revision in &branch.revisions {
            let changes = revision.changes.iter().filter(|it| it.after.iter().chain(&it.before).any(|it| is_read(it)));
            let writes = changes.map(|it| (it.key.clone(), it.after.as_deref().map(json).cloned().unwrap_or_default()));
            revisions.push((revision.at, writes.collect()));
        }
        Some(Saved {
            servers: branch.contents.len(),
            ended: branch.ended,
            initial_revision: branch.initial_revision,
            revisions,
            journal: record.journal.iter().filter_map(|it| Some((it.at, SavedEvent::of(it.event.clone())?))).collect(),
            runs: record.runs.iter().map(|run| (run.pod_uid.clone(), run.started, run.ended)).collect(),
            decisions: record.decisions.clone(),
            incomplete_gangs: record.incomplete_gangs.clone(),
        })
    }

    pub fn into_record(self) -> Record {
        let started = self.revisions.first().map_or(self.ended, |(at, _)| *at);
        let initial_revision = self.initial_revision - 1;
        let mut branch = Branch { started, ended: self.ended, initial_revision, ..Branch::default() };
        branch.contents.resize_with(self.servers, MemberContent::default);
        let stored = |it: Value| Stored { kind: it.text("kind").to_owned(), json: it.into(), ..Stored::default() };
        for (at, writes) in self.revisions {
            branch.push(at, writes.into_iter().map(|(key, object)| (key, (!object.is_null()).then(|| stored(object)))));
        }
        let run = |(pod_uid, started, ended)| ContainerRun { pod_uid, started, ended, ..ContainerRun::default() };
        Record {
            branches: vec![branch],
            journal: self.journal.into_iter().map(|(at, event)| Entry { at, event: event.into_event() }).collect(),
            runs: self.runs.into_iter().map(run).collect(),
            decisions: self.decisions,
            incomplete_gangs: self.incomplete_gangs,
            ..Record::default()
        }
    }
}

fn violations(file: &Path) -> io::Result<Vec<Violation>> {
    let record = serde_json::from_slice::<Saved>(&fs::read(file)?)?.into_record();
    Ok(queues::check(&record).flat_map(|findings| findings.violations).collect())
}

/// Prints the violations in a saved record, and returns whether it passes.
pub fn recheck(file: &Path) -> bool {
    let found = violations(file);
    match &found {
        Ok(found) if found.is_empty() => {
            println!("{}: the queue checkers pass; the others need a replay", file.display())
        }
        Ok(found) => found.iter().for_each(|violation| println!("{}: FAILED {violation}", file.display())),
        Err(error) => eprintln!("cannot read the record {}: {error}", file.display()),
    }
    found.is_ok_and(|found| found.is_empty())
}
