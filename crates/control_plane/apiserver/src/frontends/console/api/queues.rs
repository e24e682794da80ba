//! `GET /ui/rows/queues` and `GET /ui/rows/queue`, and the queue in a Job's row.

use std::collections::BTreeMap;

use api::quantity::Quantity;
use api::status::StatusError;
use proto::batch_v1::Job;
use proto::kueue_v1beta2::ClusterQueue;
use proto::raftsman_v1::{self as wire, QueueEstimate, QueueQuota, QueueSummary};

use super::actions::{Action, Actions};
use super::call::{Call, millis, non_empty};
use super::contract::{Time, responses, word, words};
use super::window::Window;
use crate::services::queues::{self, Places};

const STATES: [QueueState; 5] =
    [QueueState::Inactive, QueueState::Missing, QueueState::Draining, QueueState::Held, QueueState::Active];
const LOCAL_QUEUES_MAX: usize = 10;

words!(
    /// In the order of the list.
    enum QueueState {
        Inactive,
        Missing,
        Draining,
        Held,
        Active,
    }
);

responses!(
    /// `GET /ui/rows/queues?ns=&state=&q=&from=&rows=`: those that admit nothing first, then by name.
    pub(super) struct QueuesWindow {
        #[serde(flatten)]
        window: Window<QueueRow, QueueState>,
    }

    /// `GET /ui/rows/queue?name=&rows=`: a ClusterQueue, with the first `rows` entries of each list that the caller may get.
    pub(super) struct QueuePage {
        queue: QueueRow,
        admitted: Vec<QueueEntry>,
        waiting: Vec<QueueEntry>,
        not_ready: Vec<QueueEntry>,
        /// The number of those that the caller may not get.
        admitted_hidden: i32,
        waiting_hidden: i32,
        not_ready_hidden: i32,
    }

    /// A ClusterQueue. It is `missing` if only LocalQueues name it. Counts and usage cover all namespaces.
    struct QueueRow {
        name: String,
        uid: String,
        state: QueueState,
        /// Why it admits nothing. May be empty.
        why: String,
        cohort: Option<String>,
        strategy: String,
        weight: String,
        max_length: Option<i64>,
        quotas: Vec<Quota>,
        used_without_quota: BTreeMap<String, String>,
        admitted: i32,
        waiting: i32,
        /// Its Jobs that ask for no quota now, for example because they are suspended.
        not_ready: i32,
        /// The number of its LocalQueues that the caller may see.
        local_queue_count: usize,
        /// The first 10 of them.
        local_queues: Vec<LocalQueueRow>,
        actions: Actions,
    }

    struct LocalQueueRow {
        ns: String,
        name: String,
        state: QueueState,
    }

    /// The quota of one resource in one flavor. Amounts are quantities, such as `4Gi`.
    struct Quota {
        flavor: String,
        resource: String,
        nominal: String,
        used: String,
        /// `used` as a fraction of `nominal`, at most 1.
        share: f64,
        /// `used` exceeds `nominal`: the queue borrows, or has been shrunk.
        over: bool,
    }

    struct QueueEntry {
        /// Job or Pod.
        kind: String,
        ns: String,
        name: String,
        uid: String,
        /// From 1. Absent unless it waits for quota.
        position: Option<i32>,
        priority: i32,
        pods: i32,
        /// For all its Pods together.
        requests: BTreeMap<String, String>,
        /// When it was admitted or, if it waits, created.
        since: Option<Time>,
        why: String,
        /// Its start if it waits, and otherwise its end.
        expected: Option<Estimate>,
    }

    /// The queue of a Job. The last three fields are absent unless it waits for quota.
    pub(super) struct QueuePosition {
        name: String,
        cluster_queue: Option<String>,
        /// From 1.
        position: Option<i32>,
        waiting: Option<i32>,
        expected_start: Option<Estimate>,
    }

    struct Estimate {
        time: Time,
        /// Such as "deadlines" or "earlier runs".
        basis: String,
    }
);

fn state(name: &str) -> QueueState {
    STATES.into_iter().find(|state| word(state).eq_ignore_ascii_case(name)).unwrap_or(QueueState::Inactive)
}

pub(super) fn window(call: &Call) -> Result<QueuesWindow, StatusError> {
    call.params.require_states(&STATES)?;
    let mut matching = queues::list(call.registry(), &call.ctx, &call.params.namespace)?;
    matching.retain(|queue| {
        let locals: Vec<&str> = queue.local_queues.iter().map(|local| &*local.name).collect();
        call.params.matches(&format!("{} {} {}", queue.name, queue.cohort, locals.join(" ")))
    });
    let matching = matching.into_iter().map(|queue| (state(&queue.state), queue)).collect();
    let order =
        |a: &(QueueState, QueueSummary), b: &(QueueState, QueueSummary)| (a.0, &a.1.name).cmp(&(b.0, &b.1.name));
    let window = Window::of(matching, &call.params, |(state, _)| *state, order);
    Ok(QueuesWindow { window: window.map(|(_, queue)| row(call, queue)) })
}

pub(super) fn page(call: &Call) -> Result<QueuePage, StatusError> {
    call.params.require_object(false)?;
    let details = queues::details(call.registry(), &call.ctx, "", &call.params.name, call.params.rows)?;
    Ok(QueuePage {
        queue: row(call, details.queue.unwrap_or_default()),
        admitted: details.admitted.into_iter().map(entry).collect(),
        waiting: details.waiting.into_iter().map(entry).collect(),
        not_ready: details.not_ready.into_iter().map(entry).collect(),
        admitted_hidden: details.admitted_hidden,
        waiting_hidden: details.waiting_hidden,
        not_ready_hidden: details.not_ready_hidden,
    })
}

/// For a live Job that the caller may see.
pub(super) fn of_job(places: &mut Places<'_>, job: &Job) -> Option<QueuePosition> {
    let place = places.position(job)?;
    let waits = place.position > 0;
    Some(QueuePosition {
        name: place.local_queue,
        cluster_queue: non_empty(&place.cluster_queue),
        position: waits.then_some(place.position),
        waiting: waits.then_some(place.waiting),
        expected_start: place.expected_start.and_then(estimate),
    })
}

fn row(call: &Call, queue: QueueSummary) -> QueueRow {
    let local = |local: wire::LocalQueueSummary| LocalQueueRow {
        ns: local.namespace,
        name: local.name,
        state: state(&local.state),
    };
    let may_patch = call.may::<ClusterQueue>("patch", "", "", &queue.name);
    QueueRow {
        name: queue.name,
        uid: queue.uid,
        state: state(&queue.state),
        why: queue.message,
        cohort: non_empty(&queue.cohort),
        strategy: queue.strategy,
        weight: queue.weight,
        max_length: queue.max_length,
        quotas: queue.quotas.into_iter().map(quota).collect(),
        used_without_quota: queue.used_without_quota,
        admitted: queue.admitted,
        waiting: queue.waiting,
        not_ready: queue.not_ready,
        local_queue_count: queue.local_queues.len(),
        local_queues: queue.local_queues.into_iter().take(LOCAL_QUEUES_MAX).map(local).collect(),
        actions: match state(&queue.state) {
            QueueState::Active => [(Action::Hold, may_patch)].into(),
            QueueState::Held | QueueState::Draining => [(Action::Release, may_patch)].into(),
            QueueState::Inactive | QueueState::Missing => Actions::default(),
        },
    }
}

fn quota(quota: QueueQuota) -> Quota {
    let [nominal, used] = [&quota.nominal, &quota.used].map(|text| Quantity::parse(text).unwrap_or(Quantity::ZERO));
    let share = if used.signum() > 0 { (used.millis() as f64 / nominal.millis() as f64).min(1.0) } else { 0.0 };
    let over = used.minus(nominal).signum() > 0;
    Quota { flavor: quota.flavor, resource: quota.resource, nominal: quota.nominal, used: quota.used, share, over }
}

fn entry(entry: wire::QueueEntry) -> QueueEntry {
    let site = api::why::queue_text::site(&entry.flavors, &entry.nodes, entry.node_count);
    QueueEntry {
        kind: entry.kind,
        ns: entry.namespace,
        name: entry.name,
        uid: entry.uid,
        position: (entry.position > 0).then_some(entry.position),
        priority: entry.priority,
        pods: entry.pods,
        requests: entry.requests,
        since: millis(&entry.since),
        why: if entry.message.is_empty() { site } else { entry.message },
        expected: entry.expected_start.or(entry.expected_end).and_then(estimate),
    }
}

fn estimate(estimate: QueueEstimate) -> Option<Estimate> {
    Some(Estimate { time: millis(&estimate.time)?, basis: estimate.basis })
}
