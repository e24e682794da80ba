//! Reads all tasks of a Job to sort, filter or plot them, and keeps only their order and the points.
//!
//! A scan of 100,000 tasks takes seconds, and scrolling opens a new stream, so scans run in the background and belong to a user
//! instead of a stream. While one is repeated, the previous result is served.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use api::job_state::JobState;
use api::meta::Object;
use api::status::{self, StatusError};
use api::tasks::columns::{Column, Filter, Value};
use api::tasks::states;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use super::call::Call;
use super::tasks::{TaskPlot, TaskPoint};
use crate::services::tasks::{Detail, LIMIT_MAX, Table, in_place};

const TASKS_MAX: i32 = 100_000;
const POINTS_MAX: usize = 2000;
/// A longer text is sorted and plotted by its beginning.
const TEXT_BYTES_MAX: usize = 256;
/// The scans of one user. Another replaces the one that was used least recently.
const USER_SCANS_MAX: usize = 3;
const SCANS_MAX: usize = 32;
/// A scan that nobody has asked for is dropped by the next request after this time.
const UNUSED_MAX: Duration = Duration::from_secs(60);
/// How long a request waits for a first scan before it reports the progress.
const WAIT_MAX: Duration = Duration::from_millis(700);
const REPEAT_AFTER_MIN: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Query {
    pub sort: Column,
    pub filter: Filter,
    pub axes: Option<(Column, Column)>,
}

impl Query {
    /// Whether it needs no scan.
    pub fn is_plain(&self) -> bool {
        self.sort == Column::Index && self.filter.is_empty() && self.axes.is_none()
    }

    fn detail(&self) -> Detail {
        let mut columns = std::iter::once(&self.sort).chain(self.axes.iter().flat_map(|(x, y)| [x, y]));
        Detail {
            parameters: !self.filter.is_empty() || columns.clone().any(|column| matches!(column, Column::Parameter(_))),
            attempts: self.filter.needs_attempts() || columns.any(Column::needs_attempts),
        }
    }
}

/// The tasks that match a filter.
pub(super) struct Scan {
    ascending: Vec<u32>,
    descending: Vec<u32>,
    points: Option<Points>,
    warnings: Vec<String>,
    repeat_at: Instant,
}

#[derive(Debug, PartialEq)]
struct Points {
    all: Vec<TaskPoint>,
    categories: Option<Vec<String>>,
}

impl Scan {
    pub fn order(&self, is_descending: bool) -> &[u32] {
        if is_descending { &self.descending } else { &self.ascending }
    }

    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// `None` unless the query had axes.
    pub fn plot(&self, is_wanted: impl Fn(u32) -> bool) -> Option<TaskPlot> {
        let Points { all, categories } = self.points.as_ref()?;
        let wanted = Vec::from_iter(all.iter().filter(|point| is_wanted(point.index)));
        let count = wanted.len().min(POINTS_MAX);
        let points = (0..count).map(|position| *wanted[position * wanted.len() / count]).collect();
        Some(TaskPlot { points, total: wanted.len(), categories: categories.clone() })
    }

    async fn read(mut table: Table, query: Query, progress: Arc<AtomicUsize>) -> Scan {
        let began = Instant::now();
        let indexes = Vec::from_iter(0..states::count(table.job()).max(0).cast_unsigned());
        let mut keys = Vec::new();
        let mut pairs = Vec::new();
        let mut done = 0;
        while done < indexes.len() {
            let end = indexes.len().min(done + LIMIT_MAX as usize);
            let tasks = table.read(&indexes[done..end], query.detail()).await;
            done += tasks.len();
            progress.store(done, Ordering::Relaxed);
            for task in tasks.iter().filter(|task| query.filter.matches(task)) {
                keys.push((task.index, shortened(query.sort.value(task))));
                pairs.extend(query.axes.as_ref().map(|(x, y)| (task.index, shortened(x.value(task)), y.value(task))));
            }
            tokio::task::yield_now().await;
        }
        let order = |is_descending| {
            let mut sorted = Vec::from_iter(&keys);
            sorted.sort_by(|(_, one), (_, other)| one.compare(other, is_descending));
            sorted.into_iter().map(|(index, _)| *index).collect()
        };
        // The rows of a finished Job change only if a source was unreachable, or as its logs expire.
        let factor = if JobState::of(table.job()).is_finished() { 100 } else { 10 };
        Scan {
            ascending: order(false),
            descending: order(true),
            points: query.axes.is_some().then(|| Points::of(pairs)),
            warnings: table.warnings(),
            repeat_at: Instant::now() + REPEAT_AFTER_MIN.max(began.elapsed() * factor),
        }
    }
}

fn shortened(value: Value) -> Value {
    match value {
        Value::Text(text) => Value::Text(api::meta::cut(&text, TEXT_BYTES_MAX).to_owned()),
        other => other,
    }
}

impl Points {
    /// Unless every `x` is a finite number, each distinct one is a category, up to as many as there can be points.
    fn of(mut pairs: Vec<(u32, Value, Value)>) -> Points {
        let finite = |value: &Value| match value {
            Value::Number(number) if number.is_finite() => Some(*number),
            _ => None,
        };
        pairs.retain(|(_, x, y)| *x != Value::Missing && finite(y).is_some());
        let mut categories = None;
        if pairs.iter().any(|(_, x, _)| finite(x).is_none()) {
            let mut distinct = Vec::from_iter(pairs.iter().map(|(_, x, _)| x));
            distinct.sort_by(|one, other| one.compare(other, false));
            distinct.dedup();
            distinct.truncate(POINTS_MAX);
            categories = Some(distinct);
        }
        let point = |(index, x, y): &(u32, Value, Value)| {
            let x = match &categories {
                Some(known) => known.binary_search_by(|known| known.compare(x, false)).ok()? as f64,
                None => finite(x)?,
            };
            Some(TaskPoint { index: *index, x, y: finite(y)? })
        };
        let all = pairs.iter().filter_map(point).collect();
        let label = |value: &Value| match value {
            Value::Number(number) => number.to_string(),
            Value::Text(text) => text.clone(),
            Value::Missing => String::new(),
        };
        Points { all, categories: categories.map(|known| known.into_iter().map(label).collect()) }
    }
}

pub(super) enum Outcome {
    Done(Arc<Scan>),
    /// The first scan has read this many tasks.
    Reading(usize),
}

/// A scan is served only to the user who caused it, and only while they have the same permissions.
#[derive(PartialEq)]
struct Key {
    user: String,
    job_uid: String,
    /// The last scan of a running Job lacks its last tasks.
    is_finished: bool,
    permissions: [bool; 3],
    query: Query,
}

struct Entry {
    key: Key,
    used_at: Instant,
    progress: Arc<AtomicUsize>,
    result: watch::Sender<Option<Arc<Scan>>>,
    running: Option<AbortOnDropHandle<()>>,
}

#[derive(Default)]
pub(super) struct Scans(Mutex<Vec<Entry>>);

impl Scans {
    /// # Errors
    /// 400 if the Job has too many tasks; 429 if other users have too many scans.
    pub async fn get(&self, call: &Call, table: &Table, query: Query) -> Result<Outcome, StatusError> {
        let job = table.job();
        if states::count(job) > TASKS_MAX {
            return Err(status::bad_request(format!(
                "the console sorts, searches and plots at most {TASKS_MAX} tasks; use raftsman job tasks"
            )));
        }
        let key = Key {
            user: call.ctx.identity.name.clone(),
            job_uid: job.uid().to_owned(),
            is_finished: JobState::of(job).is_finished(),
            permissions: table.permissions(),
            query,
        };
        let (mut result, progress) = {
            let mut entries = self.0.lock();
            let entry = Scans::entry(&mut entries, key)?;
            let is_due = entry.result.borrow().as_ref().is_none_or(|scan| scan.repeat_at <= Instant::now());
            if is_due && entry.running.as_ref().is_none_or(AbortOnDropHandle::is_finished) {
                let scan = Scan::read(table.reopen(), entry.key.query.clone(), entry.progress.clone());
                let result = entry.result.clone();
                entry.running = Some(AbortOnDropHandle::new(threads::spawn(async move {
                    result.send_replace(Some(Arc::new(in_place(Box::pin(scan)).await)));
                })));
            }
            (entry.result.subscribe(), entry.progress.clone())
        };
        let done = async { result.wait_for(Option::is_some).await.ok()?.clone() };
        let done = tokio::time::timeout(WAIT_MAX, done).await.ok().flatten();
        Ok(done.map_or_else(|| Outcome::Reading(progress.load(Ordering::Relaxed)), Outcome::Done))
    }

    /// Moves the entry to the end, so that the first ones are the least recently used.
    fn entry(entries: &mut Vec<Entry>, key: Key) -> Result<&mut Entry, StatusError> {
        entries.retain(|entry| entry.used_at.elapsed() < UNUSED_MAX);
        let known = entries.iter().position(|entry| entry.key == key).map(|position| entries.remove(position));
        let own = Vec::from_iter((0..entries.len()).filter(|position| entries[*position].key.user == key.user));
        if own.len() >= USER_SCANS_MAX || (entries.len() >= SCANS_MAX && !own.is_empty()) {
            entries.remove(own[0]);
        }
        if entries.len() >= SCANS_MAX {
            let is_idle = |entry: &Entry| entry.running.as_ref().is_none_or(AbortOnDropHandle::is_finished);
            let busy = || status::too_many_requests("this server is sorting too many task tables; wait a moment", 2);
            entries.remove(entries.iter().position(is_idle).ok_or_else(busy)?);
        }
        let used_at = Instant::now();
        entries.push(match known {
            Some(known) => Entry { used_at, ..known },
            None => Entry { key, used_at, progress: Arc::default(), result: watch::Sender::default(), running: None },
        });
        Ok(entries.last_mut().expect("it was just added"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_finite_results_are_plotted_and_any_text_makes_categories() {
        let points = |pairs: &[(&str, &str)]| {
            Points::of((0..).zip(pairs).map(|(index, (x, y))| (index, Value::parse(x), Value::parse(y))).collect())
        };
        let point = |index, x, y| TaskPoint { index, x, y };
        let numeric = points(&[("0.1", "2"), ("1", "NaN"), ("", "3"), ("adam", "Infinity")]);
        assert_eq!(numeric, Points { all: vec![point(0, 0.1, 2.0)], categories: None });
        let named = points(&[("sgd", "1"), ("7", "2"), ("sgd", "3")]);
        assert_eq!(named.all, [point(0, 1.0, 1.0), point(1, 0.0, 2.0), point(2, 1.0, 3.0)]);
        assert_eq!(named.categories.unwrap(), ["7", "sgd"]);
    }
}
