//! The filters and the order of a list request, applied to entries of the index. Pure.

use std::collections::BTreeMap;

use api::job_record::{RESULTS, VERDICTS};
use api::selector::LabelSelector;
use api::status::{self, StatusError};
use api::time::{self, Instant};
use api::verdict::Verdict;
use apiserver_core::storage::job_record::index::Entry;
use proto::raftsman_v1::HistoryListRequest;

const SEARCH_MAX: usize = 1024;
const CAUSES_MAX: usize = 16;

/// The sort key of an entry: its scheduled time if the list is ordered by that, then end time, revision and UID.
type Position<'a> = (Option<Instant>, Instant, i64, &'a str);

/// Inclusive bounds.
struct Range<T>(Option<T>, Option<T>);

impl<T: PartialOrd + Copy> Range<T> {
    fn new(min: (&str, Option<T>), max: (&str, Option<T>)) -> Result<Self, StatusError> {
        if min.1.zip(max.1).is_some_and(|(min, max)| min > max) {
            return Err(status::bad_request(format!("`{}` must not exceed `{}`", min.0, max.0)));
        }
        Ok(Range(min.1, max.1))
    }

    /// An unknown value is only in a range without bounds.
    fn contains(&self, value: Option<T>) -> bool {
        self.0.is_none_or(|min| value.is_some_and(|value| min <= value))
            && self.1.is_none_or(|max| value.is_some_and(|value| value <= max))
    }
}

/// A word of the search.
pub(super) struct Word<'a> {
    text: &'a str,
    /// What the name must start with, if the word also spans the end of the namespace.
    name_prefix: Option<&'a str>,
}

impl Word<'_> {
    pub fn matches(&self, entry: &Entry) -> bool {
        let is_in = |text: &str| {
            text.as_bytes().windows(self.text.len()).any(|it| it.eq_ignore_ascii_case(self.text.as_bytes()))
        };
        self.name_prefix.map_or_else(|| entry.name.contains(self.text), |prefix| entry.name.starts_with(prefix))
            || (entry.verdict != Verdict::Succeeded && (is_in(&entry.reason) || is_in(&entry.message)))
    }
}

/// A validated request.
pub(super) struct Filter<'a> {
    pub request: &'a HistoryListRequest,
    /// The later of `since_seconds` and the retention.
    oldest: Instant,
    ended: Range<Instant>,
    scheduled: Range<Instant>,
    zone: ScheduledZone,
    seconds: Range<i64>,
    verdicts: Vec<Verdict>,
    selector: LabelSelector,
    /// In lower case, as all names are.
    words: Vec<String>,
    is_by_schedule: bool,
    /// The last entry of the previous page.
    before: Option<Position<'a>>,
}

/// The time zone in which a request means its range of scheduled times.
#[derive(Clone, Copy)]
pub(crate) enum ScheduledZone {
    Utc,
    /// That of each run, so that a date selects the runs whose programs saw that date.
    Own,
}

impl<'a> Filter<'a> {
    /// # Errors
    /// 400.
    pub fn new(request: &'a HistoryListRequest, now: Instant, cutoff: Instant) -> Result<Self, StatusError> {
        validate(request)?;
        let is_by_schedule = match request.order_by.as_str() {
            "" | "ended" => false,
            "scheduled" => true,
            _ => return Err(status::bad_request("`order_by` must be `ended` or `scheduled`")),
        };
        let invalid = || status::bad_request("invalid `continue` token; pass the one of the previous page");
        let before = match request.r#continue.as_str() {
            "" => None,
            token => Some(parse_token(token, is_by_schedule).ok_or_else(invalid)?),
        };
        let verdict = |word: &String| {
            Verdict::parse(word).filter(|verdict| VERDICTS.contains(verdict)).ok_or_else(|| {
                status::bad_request(format!("`verdicts` may contain only {}", VERDICTS.map(Verdict::word).join(", ")))
            })
        };
        let selector = LabelSelector::parse(&request.label_selector)
            .map_err(|error| status::bad_request(format!("invalid `label_selector`: {error}")))?;
        // End times have whole seconds.
        let recent = request.since_seconds.and_then(|seconds| Instant::from_timestamp(now.timestamp() - seconds, 0));
        let at = |name, value| (name, time::opt(value));
        Ok(Filter {
            request,
            oldest: recent.map_or(cutoff, |recent| recent.max(cutoff)),
            ended: Range::new(at("since_time", &request.since_time), at("until_time", &request.until_time))?,
            scheduled: Range::new(
                at("scheduled_from", &request.scheduled_from),
                at("scheduled_to", &request.scheduled_to),
            )?,
            zone: ScheduledZone::Utc,
            seconds: Range::new(
                ("min_duration_seconds", request.min_duration_seconds),
                ("max_duration_seconds", request.max_duration_seconds),
            )?,
            verdicts: request.verdicts.iter().map(verdict).collect::<Result<_, _>>()?,
            selector,
            words: request.search.split_whitespace().map(str::to_lowercase).collect(),
            is_by_schedule,
            before,
        })
    }

    pub fn in_zone(self, zone: ScheduledZone) -> Self {
        Filter { zone, ..self }
    }

    fn scheduled_time(&self, entry: &Entry) -> Option<Instant> {
        match self.zone {
            ScheduledZone::Utc => entry.scheduled,
            ScheduledZone::Own => {
                entry.scheduled?.checked_add_signed(chrono::TimeDelta::seconds(entry.scheduled_offset.into()))
            }
        }
    }

    /// The words of the search that each Job in this namespace must match.
    pub fn words(&self, namespace: &str) -> Vec<Word<'_>> {
        let words = self.words.iter().filter(|word| !namespace.contains(word.as_str()));
        let words = words.map(|text| {
            let parts = text.split_once('/').filter(|(end, _)| namespace.ends_with(end));
            Word { text, name_prefix: parts.map(|(_, start)| start) }
        });
        words.collect()
    }

    /// Applies all filters except the search, the selector and the CronJob.
    pub fn matches(&self, entry: &Entry, with_retries: bool) -> bool {
        let HistoryListRequest { name, results, causes, .. } = self.request;
        entry.end >= self.oldest
            && (results.is_empty() || results.iter().any(|result| result == entry.result))
            && (name.is_empty() || *entry.name == **name || (with_retries && *entry.retry_of == **name))
            && (self.verdicts.is_empty() || self.verdicts.contains(&entry.verdict))
            && (causes.is_empty() || causes.iter().any(|cause| cause.eq_ignore_ascii_case(&entry.reason)))
            && self.ended.contains(Some(entry.end))
            && self.scheduled.contains(self.scheduled_time(entry))
            && self.seconds.contains(entry.run_time.map(|time| time.num_seconds()))
            && self.before.is_none_or(|before| self.position(entry) < before)
    }

    /// Applies the selector. `overflow` returns the labels that did not fit into the record.
    pub fn selects<'b>(&self, entry: &Entry, overflow: impl Fn() -> Option<&'b BTreeMap<String, String>>) -> bool {
        self.selector.requirements().iter().all(|requirement| {
            let own = entry.labels.iter().find(|(key, _)| key == requirement.key()).map(|(_, value)| value);
            requirement.admits(own.or_else(|| overflow()?.get(requirement.key())).map(String::as_str))
        })
    }

    pub fn position<'b>(&self, entry: &'b Entry) -> Position<'b> {
        (entry.scheduled.filter(|_| self.is_by_schedule), entry.end, entry.revision, &entry.uid)
    }

    /// The `continue` of a page that ends with this entry.
    pub fn token(&self, entry: &Entry) -> String {
        let (scheduled, end, revision, uid) = self.position(entry);
        let token = format!("{}_{revision}_{uid}", end.timestamp());
        if !self.is_by_schedule {
            return token;
        }
        format!("{}@{token}", scheduled.map(|at| at.timestamp_micros().to_string()).unwrap_or_default())
    }
}

fn validate(request: &HistoryListRequest) -> Result<(), StatusError> {
    let seconds = [
        ("since_seconds", request.since_seconds),
        ("min_duration_seconds", request.min_duration_seconds),
        ("max_duration_seconds", request.max_duration_seconds),
    ];
    let HistoryListRequest { results, causes, search, .. } = request;
    let problem = if results.len() > RESULTS.len() || results.iter().any(|one| !RESULTS.contains(&one.as_str())) {
        "`results` may contain only Complete, Failed and Cancelled, once each".to_owned()
    } else if let Some((name, _)) = seconds.iter().find(|(_, value)| value.is_some_and(|value| value < 0)) {
        format!("`{name}` must not be negative")
    } else if search.len() > SEARCH_MAX {
        format!("`search` may not be longer than {SEARCH_MAX} bytes")
    } else if causes.len() > CAUSES_MAX || causes.iter().any(String::is_empty) {
        format!("`causes` may have at most {CAUSES_MAX} entries, and no empty one")
    } else {
        return Ok(());
    };
    Err(status::bad_request(problem))
}

fn parse_token(token: &str, is_by_schedule: bool) -> Option<Position<'_>> {
    let (scheduled, token) = if is_by_schedule { token.split_once('@')? } else { ("", token) };
    let scheduled =
        if scheduled.is_empty() { None } else { Some(Instant::from_timestamp_micros(scheduled.parse().ok()?)?) };
    let (end, rest) = token.split_once('_')?;
    let (revision, uid) = rest.split_once('_')?;
    Some((scheduled, Instant::from_timestamp(end.parse().ok()?, 0)?, revision.parse().ok()?, uid))
}

#[cfg(test)]
mod tests {
    use chrono::TimeDelta;
    use proto::meta_v1::Time;

    use super::*;

    type Change = fn(&mut HistoryListRequest);

    fn at(second: i64) -> Instant {
        Instant::from_timestamp(second, 0).unwrap()
    }

    #[expect(clippy::unnecessary_wraps, reason = "the type of a field")]
    fn second(second: i64) -> Option<Time> {
        Some(time::to_time(at(second)))
    }

    /// A Job that never started, last night's run, and a later backfill of the night before.
    fn entries() -> [Entry; 3] {
        let entry = |name: &str, end, scheduled: Option<i64>, verdict, reason: &str| Entry {
            name: name.into(),
            end: at(end),
            scheduled: scheduled.map(at),
            run_time: scheduled.map(|scheduled| TimeDelta::seconds(end - scheduled)),
            verdict,
            reason: reason.into(),
            ..Entry::default()
        };
        let labels = [("team".to_owned(), "data".to_owned())].into();
        [
            Entry {
                message: "Secret db/Key is missing".into(),
                ..entry("plain", 150, None, Verdict::Blocked, "DependencyFailed")
            },
            Entry { labels, ..entry("night", 210, Some(200), Verdict::Failed, "OOMKilled") },
            entry("backfill", 300, Some(100), Verdict::Succeeded, "Completed"),
        ]
    }

    /// The names on all pages, which have one entry each.
    fn listed(change: Change) -> Result<String, String> {
        let (mut request, entries, mut names) = (HistoryListRequest::default(), entries(), Vec::new());
        change(&mut request);
        loop {
            let filter = Filter::new(&request, at(1_000), at(0)).map_err(|error| error.message().to_owned())?;
            let matches = |entry: &&Entry| {
                filter.matches(entry, true)
                    && filter.selects(entry, || None)
                    && filter.words("default").iter().all(|word| word.matches(entry))
            };
            let Some(first) = entries.iter().filter(matches).max_by_key(|entry| filter.position(entry)) else {
                return Ok(names.join(" "));
            };
            names.push(&*first.name);
            request.r#continue = filter.token(first);
        }
    }

    #[test]
    fn each_filter_selects_its_records_and_each_order_survives_paging() {
        let cases: [(Change, &str); 15] = [
            (|_| {}, "backfill night plain"),
            (|it| it.order_by = "scheduled".into(), "night backfill plain"),
            (|it| it.label_selector = "team=data".into(), "night"),
            (|it| it.label_selector = "team!=data".into(), "backfill plain"),
            (|it| it.verdicts = vec!["blocked".into(), "Succeeded".into()], "backfill plain"),
            (|it| it.causes = vec!["oomkilled".into()], "night"),
            (|it| it.causes = vec!["OOM".into()], ""),
            (|it| (it.since_time, it.until_time) = (second(150), second(210)), "night plain"),
            (|it| it.scheduled_from = second(200), "night"),
            (|it| it.scheduled_to = second(100), "backfill"),
            (|it| it.min_duration_seconds = Some(11), "backfill"),
            (|it| it.max_duration_seconds = Some(10), "night"),
            (|it| it.search = "OOMKilled ult/ni".into(), "night"),
            (|it| it.search = "db/key".into(), "plain"),
            (|it| it.search = "completed".into(), ""),
        ];
        for (number, (change, expected)) in cases.into_iter().enumerate() {
            assert_eq!(listed(change).as_deref(), Ok(expected), "case {number}");
        }
    }

    #[test]
    fn an_invalid_filter_is_named() {
        let cases: [(Change, &str); 9] = [
            (|it| it.order_by = "name".into(), "order_by"),
            (|it| it.label_selector = "a in b".into(), "label_selector"),
            (|it| it.verdicts = vec!["Missed".into()], "verdicts"),
            (|it| it.causes = vec![String::new()], "causes"),
            (|it| (it.since_time, it.until_time) = (second(2), second(1)), "until_time"),
            (|it| (it.scheduled_from, it.scheduled_to) = (second(2), second(1)), "scheduled_to"),
            (|it| it.max_duration_seconds = Some(-1), "max_duration_seconds"),
            (|it| it.r#continue = "1@1_1_u".into(), "continue"),
            (|it| (it.order_by, it.r#continue) = ("scheduled".into(), "1_1_u".into()), "continue"),
        ];
        for (change, field) in cases {
            assert!(listed(change).unwrap_err().contains(field), "{field}");
        }
    }
}
