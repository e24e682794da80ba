//! No node is overcommitted, no Pod is bound twice, and no gang starts in part.

use std::collections::BTreeMap;

use super::replay::{json, replay};
use crate::object::Object;
use crate::record::{Findings, Record};

const NODE: &str = "spec.nodeName";
const GANG: &str = "spec.gang.name";

pub fn check(record: &Record, findings: &mut Findings) {
    for branch in &record.branches {
        // Members that have ended count too, because the scheduler may not have seen that yet.
        let mut members = BTreeMap::<&str, i64>::new();
        for pod in branch.initial.values().map(|stored| json(stored)).filter(|pod| pod.has(NODE)) {
            *members.entry(pod.text(GANG)).or_default() += 1;
        }
        replay(branch, |step| {
            let binds = || step.writes("Pod").filter(|pod| !pod.new.is_null() && pod.old.at(NODE) != pod.new.at(NODE));
            binds().for_each(|pod| *members.entry(pod.new.text(GANG)).or_default() += 1);
            for pod in binds() {
                let node = pod.new.text(NODE);
                findings.require(!pod.old.has(NODE), step.at, pod.key, || format!("bound again, to {node:?}"));
                let pods = || step.live_pods().filter(|pod| pod.text(NODE) == node);
                for (used, path, unit) in [
                    (pods().map(Object::cpus).sum::<i64>(), "status.allocatable.cpu", "CPUs"),
                    (pods().map(Object::memory).sum(), "status.allocatable.memory", "GiB"),
                ] {
                    let all = step.all("Node").find(|it| it.name() == node).map_or(0, |it| it.number(path));
                    findings.require(used <= all, step.at, pod.key, || {
                        format!("{node} has Pods for {used} of {all} {unit}")
                    });
                }
                let (bound, needed) = (members[pod.new.text(GANG)], pod.new.number("spec.gang.minCount"));
                if needed > 0 {
                    findings.require(bound >= needed, step.at, pod.key, || {
                        format!("bound with {bound} of {needed} members")
                    });
                }
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::checkers::replay::fixtures::*;

    #[test]
    fn pods_must_fit_their_node() {
        let node = object("Node", "n", "", json!({"status": {"allocatable": {"cpu": "3"}}}));
        let spec = json!({"nodeName": "n", "containers": [{"resources": {"requests": {"cpu": "2"}}}]});
        let pod = |name| object("Pod", name, "", json!({"spec": spec}));
        assert_last_violates(super::check, [node, pod("a"), pod("b")], "4 of 3 CPUs");
    }
}
