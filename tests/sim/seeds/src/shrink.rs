//! Drops a plan's steps while the failure remains: first groups of related steps, then ever smaller chunks.

use std::collections::BTreeMap;

use crate::plan::{Plan, Step};

/// The indices of steps that a failure probably needs all or none of: the actions, those on Jobs that the violation
/// does not name, the faults, and each kind of fault.
pub fn groups(plan: &Plan, violation: &str) -> Vec<Vec<usize>> {
    let (mut actions, mut unrelated, mut kinds) = (Vec::new(), Vec::new(), BTreeMap::<_, Vec<_>>::new());
    let is_named = |job: &str| violation.split(|c: char| !c.is_alphanumeric()).any(|word| word == job);
    for (index, (_, step)) in plan.steps.iter().enumerate() {
        match step {
            Step::Fault(fault) => kinds.entry(fault.kind as u8).or_default().push(index),
            Step::Action(action) => {
                actions.push(index);
                unrelated.extend(action.job().filter(|job| !is_named(job)).map(|_| index));
            }
        }
    }
    let faults = kinds.values().flatten().copied().collect();
    [actions, unrelated, faults].into_iter().chain(kinds.into_values()).collect()
}

/// Returns the indices of the steps that remain after at most `max_runs` calls of `fails`.
pub fn shrink(
    steps: usize,
    groups: &[Vec<usize>],
    mut max_runs: usize,
    mut fails: impl FnMut(&[usize]) -> bool,
) -> Vec<usize> {
    let (mut kept, mut chunk) = (Vec::from_iter(0..steps), steps);
    let mut try_without = |kept: &mut Vec<usize>, dropped: &[usize]| {
        let candidate: Vec<usize> = kept.iter().copied().filter(|step| !dropped.contains(step)).collect();
        if candidate.len() < kept.len() && max_runs > 0 {
            max_runs -= 1;
            if fails(&candidate) {
                *kept = candidate;
            }
        }
    };
    groups.iter().for_each(|group| try_without(&mut kept, group));
    loop {
        chunk = chunk.min(kept.len()).div_ceil(2).max(1);
        // From the end, because dropping a step changes the thread schedule of everything after it.
        kept.clone().rchunks(chunk).for_each(|dropped| try_without(&mut kept, dropped));
        if chunk == 1 {
            return kept;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_only_the_steps_that_the_failure_needs() {
        for needed in [&[][..], &[0], &[59], &[3, 4, 41]] {
            assert_eq!(shrink(60, &[], 40, |kept| needed.iter().all(|step| kept.contains(step))), needed);
        }
    }

    #[test]
    fn three_runs_drop_the_faults_and_the_other_jobs() {
        let plan = (1..).map(Plan::generate).find(|plan| plan.settings.nodes > 0).unwrap();
        let job = |index: usize| match &plan.steps[index].1 {
            Step::Action(action) => action.job(),
            Step::Fault(_) => Some("a fault".to_owned()),
        };
        let (needed, name) = (0..).filter_map(|index| Some((index, job(index)?))).find(|it| it.1 != "a fault").unwrap();
        let groups = groups(&plan, &format!("/registry/pods/default/{name}-0-abcde: has not ended"));
        let kept = shrink(plan.steps.len(), &groups, 3, |kept| kept.contains(&needed));
        assert!(kept.contains(&needed) && kept.into_iter().filter_map(job).all(|job| job == name));
    }

    #[test]
    fn returns_a_failing_plan_when_the_runs_are_used_up() {
        let mut runs = 0;
        let kept = shrink(60, &[], 3, |kept| {
            runs += 1;
            kept.contains(&7)
        });
        assert_eq!((runs, kept), (3, Vec::from_iter(0..15)));
    }
}
