use std::collections::BTreeSet;

use super::*;

fn assert_all(reasons: &str, holds: impl Fn(Properties) -> bool) {
    for reason in reasons.split_whitespace() {
        assert!(ALL.contains(&reason) && holds(of(reason)), "{reason}: {:?}", of(reason));
    }
}

#[test]
fn released_reasons_keep_their_classification() {
    assert_all(
        "BackOff CrashLoopBackOff ContainerCreating NodeUnreachable SchedulingGated WaitingForQuota WaitingForNodes
         WaitingForPreemptedWorkloads PendingEvaluation Suspended Inadmissible Preempted WaitingForResources
         DrainingConnections FetchingFiles StoringFiles",
        |reason| reason.passes_by_itself,
    );
    assert_all(
        "Unschedulable OtherScheduler NotScheduled NotStarted NodeNotFound FailedMount FailedCreatePodSandBox
         ImagePullBackOff ErrImageNeverPull InvalidImageName CreateContainerConfigError CreateContainerError
         RunContainerError FailedCreate ExceedsMaxQuota NoMatchingFlavor Misconfigured PodsReadyTimeout",
        |reason| !reason.passes_by_itself && !reason.is_normal_turn,
    );
    assert_all(
        "DeadlineExceeded RunDeadlineExceeded DeadlineSignaled NotContinued CreateContainerConfigError
         InvalidImageName WaitingForResources",
        |reason| !reason.can_be_nodes_fault,
    );
    assert_all(
        "Error OOMKilled Unhealthy StartError StartDeadlineExceeded Evicted FilesUnavailable CollectFailed NotStarted
         ContainerCreating FailedMount FailedCreatePodSandBox ImagePullBackOff RunContainerError FetchingFiles",
        |reason| reason.can_be_nodes_fault,
    );
    assert_all(
        "WaitingForDependencies WaitingForSlot WaitingForQuota WaitingForNodes WaitingForPreemptedWorkloads
         PendingEvaluation",
        |reason| reason.is_normal_turn,
    );
}

#[test]
fn an_unknown_reason_needs_attention_and_can_be_the_nodes_fault() {
    let unknown = of("FromALaterRelease");
    assert!(!unknown.passes_by_itself && unknown.can_be_nodes_fault && !unknown.is_normal_turn);
}

#[test]
fn a_normal_turn_passes_and_blames_no_node() {
    for reason in ALL.iter().filter(|reason| of(reason).is_normal_turn) {
        assert!(of(reason).passes_by_itself && !of(reason).can_be_nodes_fault, "{reason}");
    }
}

#[test]
fn the_reference_lists_exactly_these_reasons() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/reasons.md");
    let page = std::fs::read_to_string(path).unwrap();
    let tables = page.split("\n\n").filter(|block| block.starts_with("| Reason |"));
    let first_cells = tables.flat_map(str::lines).filter_map(|row| row.split('|').nth(1));
    let mut documented: BTreeSet<&str> = first_cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).collect();
    // These are made from the name of a resource.
    documented.retain(|reason| !["OutOfcpu", "OutOfmemory", "OutOfpods"].contains(reason));
    let declared: BTreeSet<&str> = ALL.iter().copied().collect();
    assert_eq!(declared.len(), ALL.len(), "a reason is declared twice");
    let different: Vec<_> = declared.symmetric_difference(&documented).collect();
    assert!(different.is_empty(), "only in the table or only in reasons.md: {different:?}");
}
