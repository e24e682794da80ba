//! Small outputs: what a Pod leaves as its termination message reaches the Pods of the Jobs that wait for its own.
//!
//! ```text
//!  Pod of extract      --counted-->  status.outputs of extract  --met-->  status.dependencies of load  --created-->  Pod of load
//!  terminationMessage                                                                      annotation output.raftsman.io/extract
//!                                                                                          variable   OUTPUT_EXTRACT
//! ```
//!
//! A Pod gets the whole output of a dependency or none of it.

use std::collections::BTreeSet;

use api::dependency::{self, INDEX_COMPLETE};
use api::indexes::{Indexes, is_indexed};
use api::proto::batch_v1::{Job, JobDependency, JobDependencyStatus, JobOutput, JobSpec};
use api::proto::core_v1::Pod;

use super::template::{tell, variable};

/// Bytes that the outputs in one status may have together.
const BYTES_MAX: usize = 64 << 10;
/// What an output takes beside its text.
const BESIDE: usize = 16;

/// The annotations begin with this.
const ANNOTATION: &str = dependency::OUTPUT_ANNOTATION;

/// Whether the Job keeps the outputs of its Pods: only if each has an index, or there is but one. Others could not be told apart.
pub(super) fn keeps(spec: &JobSpec) -> bool {
    is_indexed(spec) || spec.completions == Some(1)
}

/// Adds an output; `false`: there is no room for it. Where several Pods of one index succeed, the first counts.
pub(super) fn add(outputs: &mut Vec<JobOutput>, index: Option<i32>, text: &str) -> bool {
    if outputs.iter().any(|output| output.index == index) {
        return true;
    }
    let fits = size(outputs) + text.len() + BESIDE <= BYTES_MAX;
    if fits {
        outputs.push(JobOutput { index, text: text.to_owned() });
    }
    fits
}

fn size(outputs: &[JobOutput]) -> usize {
    outputs.iter().map(|output| output.text.len() + BESIDE).sum()
}

/// The bytes that remain for the outputs of further dependencies.
pub(super) fn room<'a>(known: impl Iterator<Item = &'a JobDependencyStatus>) -> usize {
    BYTES_MAX.saturating_sub(known.map(|known| size(&known.outputs)).sum())
}

/// Why outputs do not reach a dependent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Missing {
    #[error(
        "they were not kept (an output must be UTF-8 text shorter than 4 KiB, a Job keeps 64 KiB if it is Indexed or has one \
         completion, and a CronJob keeps 256 KiB of its deleted runs)"
    )]
    NotKept,
    #[error("the outputs of all dependencies exceed 64 KiB")]
    NoRoom,
}

/// Copies all outputs of a finished Job, or none.
pub(super) fn take_all(known: &mut JobDependencyStatus, parent: &Job, room: &mut usize) -> Result<(), Missing> {
    let Some(status) = &parent.status else { return Ok(()) };
    if status.outputs_left_out > 0 {
        return Err(Missing::NotKept);
    }
    *room = room.checked_sub(size(&status.outputs)).ok_or(Missing::NoRoom)?;
    known.outputs.clone_from(&status.outputs);
    Ok(())
}

/// Copies the outputs for the indexes that have just `opened`. A Job that is not Indexed has one output for all of them.
pub(super) fn take_indexes(
    known: &mut JobDependencyStatus,
    parent: &Job,
    opened: &Indexes,
    room: &mut usize,
) -> Result<(), Missing> {
    let Some(status) = parent.status.as_ref().filter(|_| !opened.is_empty()) else { return Ok(()) };
    let Some(completions) = parent.spec.as_ref().filter(|spec| is_indexed(spec)).and_then(|spec| spec.completions)
    else {
        return if known.outputs.is_empty() { take_all(known, parent, room) } else { Ok(()) };
    };
    let mut taken: BTreeSet<i32> = known.outputs.iter().filter_map(|output| output.index).collect();
    let mut result = Ok(());
    for output in &status.outputs {
        if output.index.is_some_and(|index| opened.contains(index) && taken.insert(index)) {
            match room.checked_sub(output.text.len() + BESIDE) {
                Some(rest) => {
                    *room = rest;
                    known.outputs.push(output.clone());
                }
                None => result = Err(Missing::NoRoom),
            }
        }
    }
    // The status does not say which were left out, so any index without an output may be one of them.
    let shared = opened.common(&Indexes::between(0, completions));
    if status.outputs_left_out > 0 && shared.iter().any(|index| !taken.contains(&index)) {
        return Err(Missing::NotKept);
    }
    result
}

/// Gives a new Pod the outputs of the Jobs for which its own has waited.
pub(super) fn give(pod: &mut Pod, dependencies: &[JobDependency], known: &[JobDependencyStatus], index: Option<i32>) {
    for (on, known) in dependencies.iter().zip(known) {
        let by_index = on.condition == INDEX_COMPLETE;
        let is_own = |output: &&JobOutput| !by_index || output.index.is_none() || output.index == index;
        let mut own: Vec<_> = known.outputs.iter().filter(is_own).collect();
        own.sort_by_key(|output| output.index);
        let texts: Vec<&str> = own.into_iter().map(|output| output.text.as_str()).collect();
        if texts.is_empty() {
            continue;
        }
        let annotation = format!("{ANNOTATION}{}", dependency::output_name(on));
        let variable = variable(&dependency::output_variable(on), format!("metadata.annotations['{annotation}']"));
        pod.metadata.get_or_insert_default().annotations.insert(annotation, texts.join("\n"));
        tell(pod.spec.get_or_insert_default(), &variable);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_two_pods_of_an_index_the_first_counts() {
        let mut outputs = Vec::new();
        for (index, text) in [(Some(1), "a"), (Some(1), "b"), (Some(2), "c")] {
            assert!(add(&mut outputs, index, text));
        }
        let texts: Vec<&str> = outputs.iter().map(|output| output.text.as_str()).collect();
        assert_eq!(texts, ["a", "c"]);
    }
}
