use std::sync::Arc;
use std::time::Duration;

use super::{Story, job};
use crate::state::{Job, Pod, Storing};

impl Story {
    fn edit_pod(&mut self, name: &str, edit: impl FnOnce(&mut Pod)) {
        self.change(|state| edit(Arc::make_mut(state.pods.get_mut(name).unwrap())));
    }
}

#[test]
fn only_a_transfer_that_makes_progress_may_keep_quota() {
    for (storing, admitted, fails) in
        [(Storing::Stalled, 1, true), (Storing::Stalled, 0, false), (Storing::Progressing, 1, false)]
    {
        let mut story = Story::new();
        story.run("a", job("red", 1));
        story.edit_pod("a-1", |pod| pod.storing = Some(storing));
        story.edit("a", |job| job.admitted = Some(admitted));
        story.wait(20);
        assert_eq!(story.fails("stored"), fails);
    }
}

#[test]
fn a_pod_that_only_stores_leaves_its_room_to_the_next() {
    for (storing, fails) in [(None, true), (Some(Storing::Stalled), false)] {
        let mut story = Story::new();
        story.run("a", job("red", 6));
        story.edit_pod("a-1", |pod| pod.storing = storing);
        story.edit("a", |job| job.admitted = Some(0));
        story.run("b", job("blue", 3));
        assert_eq!([story.fails("quota"), story.fails("nodes")], [fails; 2]);
    }
}

#[test]
fn only_a_failed_rank_may_be_replaced_beside_finished_ones() {
    for (deadline, succeeded, fails) in
        [(Some(Duration::ZERO), 1, true), (Some(Duration::ZERO), 0, false), (None, 1, false)]
    {
        let mut story = Story::new();
        story.run("gang", Job { is_gang: true, parallelism: 2, completions: 2, ..job("red", 1) });
        story.edit_pod("gang-1", |pod| pod.deadline = deadline);
        story.edit_pod("gang-1", |pod| pod.success = Some(false));
        story.edit("gang", |job| job.succeeded = succeeded);
        story.start("gang");
        assert_eq!(story.fails("whole"), fails);
    }
}

#[test]
fn only_an_eviction_for_a_replacement_that_stops_no_rank_leaves_finished_ones() {
    for (reason, is_running, fails) in
        [("PodsReadyTimeout", false, false), ("PodsReadyTimeout", true, true), ("Preempted", false, true)]
    {
        let mut story = Story::new();
        story.run("gang", Job { is_gang: true, parallelism: 2, completions: 2, succeeded: 1, ..job("red", 1) });
        story.edit_pod("gang-1", |pod| pod.is_running = is_running);
        story.edit("gang", |job| job.eviction = Some(reason.to_owned()));
        story.edit_pod("gang-1", |pod| pod.success = Some(false));
        story.start("gang");
        assert_eq!(story.fails("whole"), fails, "{reason}");
    }
}

#[test]
fn a_continuation_needs_a_new_checkpoint() {
    for has_saved in [false, true] {
        let mut story = Story::new();
        story.run("a", job("red", 1));
        story.edit_pod("a-1", |pod| pod.has_saved = has_saved);
        story.edit("a", |job| job.continuations = 1);
        assert_eq!(story.fails("continued"), !has_saved);
    }
}

#[test]
fn a_new_pod_must_not_be_larger_than_its_charge() {
    for (memory, fails) in [(64, false), (128, true)] {
        let mut story = Story::new();
        story.submit("a", Job { charged_memory: 64, ..job("red", 1) });
        let pod = Pod { job: "a".to_owned(), memory, ..Pod::default() };
        story.change(|state| drop(state.pods.insert("a-1".into(), Arc::new(pod))));
        assert_eq!(story.fails("sizes"), fails);
    }
}
