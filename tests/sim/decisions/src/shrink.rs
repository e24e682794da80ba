//! Reduces a failing plan to one in which everything that is left matters.

use std::io;

use crate::plan::{Action, Plan};

/// Each plan that lacks one step, one feature of a Job, or one ResourceQuota.
fn simplifications(plan: &Plan) -> Vec<Plan> {
    let edited = |edit: &dyn Fn(&mut Plan)| {
        let mut simpler = plan.clone();
        edit(&mut simpler);
        simpler
    };
    let mut plans = Vec::new();
    for index in (0..plan.steps.len()).rev() {
        plans.push(edited(&|plan| drop(plan.steps.remove(index))));
    }
    for (index, step) in plan.steps.iter().enumerate() {
        let Action::Submit(job) = &step.action else { continue };
        for feature in &job.features {
            let mut simpler = job.clone();
            simpler.features.remove(feature);
            plans.push(edited(&|plan| plan.steps[index].action = Action::Submit(simpler.clone())));
        }
    }
    for index in 0..plan.resource_quotas.len() {
        plans.push(edited(&|plan| drop(plan.resource_quotas.remove(index))));
    }
    plans
}

/// Returns a plan that still `fails`, but none of whose simplifications does.
pub fn shrink(mut plan: Plan, mut fails: impl FnMut(&Plan) -> io::Result<bool>) -> io::Result<Plan> {
    loop {
        let before = plan.clone();
        let mut position = 0;
        while let Some(simpler) = simplifications(&plan).into_iter().nth(position) {
            if fails(&simpler)? {
                plan = simpler;
            } else {
                position += 1;
            }
        }
        if plan == before {
            return Ok(plan);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::Feature;

    #[test]
    fn only_what_the_failure_needs_is_left() {
        let has_gang = |plan: &Plan| {
            plan.steps.iter().any(|step| matches!(&step.action, Action::Submit(job) if job.has(Feature::Gang)))
        };
        let plan = (0..).map(crate::generate::plan).find(has_gang).unwrap();
        let shrunk = shrink(plan, |plan| Ok(has_gang(plan))).unwrap();
        let [step] = &shrunk.steps[..] else { panic!("{shrunk:?}") };
        assert!(matches!(&step.action, Action::Submit(job) if job.features == [Feature::Gang].into()));
        assert!(shrunk.resource_quotas.is_empty());
    }
}
