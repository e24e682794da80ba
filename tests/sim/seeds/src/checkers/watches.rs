//! Every watch of every member delivers exactly the history of its range, in order, and reports no progress ahead of its events.

use proto::mvccpb::Event;
use proto::mvccpb::event::EventType;

use crate::record::{Findings, Record, Watch};

/// The revision, the key and the new value.
type Write<'a> = (i64, &'a [u8], Option<&'a [u8]>);

pub fn check(record: &Record, findings: &mut Findings) {
    for branch in &record.branches {
        for Watch { member, opened, prefix, from, through, events, progress } in &branch.watches {
            let time = |number| branch.revision(number).map_or(*opened, |revision| revision.at.max(*opened));
            let unobserved = events.iter().filter_map(write).filter(|write| write.0 > branch.last_revision());
            unobserved.for_each(|_| findings.exempt("unobserved revision"));
            let mut delivered = events.iter().filter_map(write).filter(|write| write.0 <= branch.last_revision());
            let mut expected = branch.changes().filter_map(|(revision, change)| {
                let is_watched = (from..=through).contains(&&revision.number) && change.key.starts_with(prefix);
                let value = change.after.as_ref().map(|stored| &stored.bytes[..]);
                is_watched.then_some((revision.number, change.key.as_bytes(), value))
            });
            while let (found, wanted) = (delivered.next(), expected.next())
                && let Some((revision, key, _)) = wanted.or(found)
            {
                findings.require(found == wanted, time(revision), &String::from_utf8_lossy(key), || {
                    format!("a watch of {member} from {from} delivered {} instead of {}", show(found), show(wanted))
                });
                if found != wanted {
                    break;
                }
            }
            for (revision, position) in progress {
                let next = events.get(*position).and_then(write);
                findings.require(next.is_none_or(|next| next.0 > *revision), time(*revision), member, || {
                    format!("a watch reported progress to {revision}, and then delivered {}", show(next))
                });
            }
        }
    }
}

fn write(event: &Event) -> Option<Write<'_>> {
    let kv = event.kv.as_ref()?;
    Some((kv.mod_revision, &kv.key[..], (event.r#type() == EventType::Put).then_some(&kv.value[..])))
}

fn show(write: Option<Write>) -> String {
    let Some((revision, key, value)) = write else { return "nothing".to_owned() };
    format!("a {} of {} at {revision}", if value.is_some() { "put" } else { "delete" }, key.escape_ascii())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::test_records::{history, violations};

    #[test]
    fn a_watch_neither_skips_nor_repeats() {
        for (revisions, progress, expected) in [(&[1, 2][..], 0, 0), (&[2], 0, 1), (&[1, 2, 2], 0, 1), (&[1, 2], 1, 1)]
        {
            let mut record = history("", &["a", "a"]);
            let kv = |mod_revision| proto::mvccpb::KeyValue { mod_revision, value: "a".into(), ..Default::default() };
            let events = revisions.iter().map(|at| Event { kv: Some(kv(*at)), ..Event::default() }).collect();
            let progress = vec![(progress, 0)];
            record.branches[0].watches.push(Watch { from: 1, through: 2, events, progress, ..Watch::default() });
            assert_eq!(violations(check, &record), expected);
        }
    }
}
