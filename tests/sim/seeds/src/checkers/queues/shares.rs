//! Queues that own no quota and always have a task waiting share their cohort by their weights. A seed has one cohort.

use serde_json::Value;

use super::resource::Resource;
use super::state::{Gone, State};
use super::trace::Trace;
use crate::object::Object;
use crate::record::Findings;

/// The seconds in which the tasks from before end.
const WARM_UP: usize = 8;
const MEASURED_AT_LEAST: usize = 20;
/// Of the total. A task takes an eighth of the cluster.
const TOLERANCE: f64 = 0.1;

pub fn check(trace: &Trace, findings: &mut Findings) {
    if findings.exempts(!trace.is_exact, "whole branch: faults") {
        return;
    }
    let states = trace.seconds().map(|at| trace.state_at(at));
    let samples: Vec<_> = states.map(|state| (busy(state), state)).collect();
    for period in samples.chunk_by(|a, b| a.0 == b.0).filter(|it| it.len() >= WARM_UP + MEASURED_AT_LEAST) {
        let (names, last) = &period[period.len() - 1];
        let queues = || names.iter().map(|name| last.named("ClusterQueue", name));
        let used = |queue| {
            period[WARM_UP..]
                .iter()
                .map(|(_, state)| state.used(queue, Resource::Cpu.in_flavor(""), &Gone::new()))
                .sum::<i64>()
        };
        for queue in queues().filter(|_| names.len() > 1) {
            let share = used(queue) as f64 / queues().map(used).sum::<i64>() as f64;
            let due = queue.weight() as f64 / queues().map(Object::weight).sum::<i64>() as f64;
            findings.require((share - due).abs() <= TOLERANCE, last.at, queue.name(), || {
                format!("has had a share of {share:.2} for {} s, but its weight is {due:.2}", period.len() - WARM_UP)
            });
        }
    }
}

fn busy<'a>(state: &State<'a>) -> Vec<&'a str> {
    let is_busy = |queue: &&Value| {
        let mut jobs =
            state.all("Job").filter(|job| job.text("status.queue.name") == queue.name() && !job.is_suspended());
        let flavors = queue.at("spec.resourceGroups")[0].list("flavors");
        flavors.iter().all(|flavor| flavor["resources"][0].number("nominalQuota") == 0)
            && jobs.any(|job| {
                job.number("spec.completions") - job.number("status.succeeded") > job.number("spec.parallelism")
            })
    };
    state.all("ClusterQueue").filter(is_busy).map(Object::name).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::fixtures::Script;

    #[test]
    fn shares_must_follow_the_weights() {
        for (weight, violations) in [("3", 0), ("1", 2)] {
            let mut script = Script::new();
            script.spec = json!({"completions": 99, "parallelism": 4});
            script.commit([("red", json!({"spec": {"resourceGroups": [], "fairSharing": {"weight": weight}}}))]);
            script.run("a", "red", 4, &["n1", "n1", "n2"]).run("b", "guest", 4, &["n2"]);
            script.wait(30).expect(super::check, violations);
        }
    }
}
