//! One scheduling pass: places as many pending Pods as fit, by priority and then by age.
//!
//! The pass takes turns between two sources in that order: the active queues, and a search for parked queues that fit on
//! the nodes that have gained room. A full cluster ends the search at once.

use crate::pass::round::{Attempt, Round};
use crate::placement::backfill::Applicant;
use crate::state::cluster::NodeIndex;
use crate::state::fit_index::Summary;
use crate::state::pending::{QueueId, Rank};
use crate::{gang, preempt};

/// Places Pods, up to the rank `last`, until none fits. Returns false if it has stopped at [`crate::pass::PASS_LIMIT`] instead.
pub fn place_all(round: &mut Round, last: Option<Rank>) -> bool {
    let changes = round.trial.cluster.take_changes();
    if changes.relations {
        round.pending.activate_blocked();
    }
    round.pending.refresh(round.trial.census());
    let mut opened: Vec<NodeIndex> = changes.opened.into_iter().collect();
    opened.retain(|node| round.pending.index().root().is_some_and(|root| may_fit(round, root, *node)));
    let mut search = round.pending.index().search();
    while !round.pass.is_full() {
        let first = round.pending.first_active().filter(|(rank, _)| last.is_none_or(|last| *rank <= last));
        let test = |summary: &Summary| opened.iter().any(|node| may_fit(round, summary, *node));
        if let Some(parked) = search.next(round.pending.index(), first.map(|(rank, _)| rank).or(last), test) {
            if opened.iter().any(|node| round.permission(parked, *node) == Some(true)) {
                round.pending.activate(parked);
            }
        } else if let Some((_, queue)) = first {
            attempt(round, queue);
        } else {
            round.trial.cluster.changes.opened.extend(opened.iter().filter(|_| last.is_some()));
            return true;
        }
    }
    round.trial.cluster.changes.opened.extend(opened);
    false
}

fn may_fit(round: &Round, summary: &Summary, node: NodeIndex) -> bool {
    round.trial.node(node).has_free(&summary.requested)
        && (summary.may_pass_hold || Applicant::of_summary(summary, round.now).is_permitted(node, &round.trial))
}

/// Places the head of the queue or its gang, or else parks it.
pub fn attempt(round: &mut Round, queue: QueueId) {
    let Some(head) = round.pending.head(queue).cloned() else { return };
    if head.role().is_some() {
        return round.pending.park(queue, false);
    }
    round.pass.attempts += 1;
    if head.gang.is_some() {
        let placed_before = round.pass.created.len();
        let message = match gang::attempt(round, queue) {
            Attempt::Placed if round.pass.created.len() > placed_before => return,
            Attempt::Placed => None,
            Attempt::Unschedulable(message) => message,
        };
        if let Some(queue) = round.pending.queue_mut(queue).filter(|queue| queue.gang_message != message) {
            queue.gang_message = message;
            round.has_new_messages = true;
        }
    } else if let Some(node) = round.trial.find(&head) {
        let placement = round.trial.place(&head, node);
        round.accept(&placement);
        round.pass.placements.push(placement);
        return;
    }
    if round.could_preempt(&head) {
        preempt::attempt(round, queue);
    }
    // A Pod that was just nominated has left its queue, whose next Pod is then tried.
    let queue = round.pending.queue_of(&head.uid).unwrap_or(queue);
    let has_relations = round.pending.queue(queue).is_some_and(|queue| queue.has_relations);
    let is_blocked = has_relations && (head.gang.is_some() || round.trial.has_room(&head));
    round.pending.park(queue, is_blocked);
}
