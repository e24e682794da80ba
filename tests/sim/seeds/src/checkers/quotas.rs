//! No ResourceQuota, queue or cohort is overdrawn. `quiescence` finds quota that is never returned.

use std::collections::BTreeMap;

use serde_json::Value;

use super::replay::{Step, Write, replay};
use crate::object::Object;
use crate::record::{Findings, Record};

const COUNT: &str = "status.queue.admission.count";
const QUEUE: &str = "status.queue.admission.clusterQueue";

pub fn check(record: &Record, findings: &mut Findings) {
    // The ClusterQueue and flavor of each Pod, which stays charged after its Job is deleted.
    let mut charged = BTreeMap::new();
    for branch in &record.branches {
        replay(branch, |step| {
            for pod in step.created("Pod") {
                charged.extend(step.job_of(pod.new).map(|job| (pod.new.uid(), [job.text(QUEUE), job.flavor()])));
                check_namespace(step, pod, findings);
            }
            for job in step.writes("Job").filter(|job| job.new.has("status.queue") && !job.new.is_deleting()) {
                let pods = step.live_pods().filter(|pod| pod.owner() == job.new.uid()).count() as i64;
                let count = job.new.number(COUNT);
                findings.require(pods <= count, step.at, job.key, || format!("has {pods} Pods, but quota for {count}"));
                if job.increase(COUNT) > 0 || job.increase("status.queue.admission.granted") > 0 {
                    for resource in ["cpu", "memory"] {
                        check_admission(step, job, resource, &charged, findings);
                    }
                }
            }
        });
    }
}

fn check_namespace(step: &Step, pod: Write, findings: &mut Findings) {
    let is_local = |object: &&Value| object.namespace() == pod.new.namespace();
    for quota in step.all("ResourceQuota").filter(is_local) {
        let cpus: Vec<i64> = step.live_pods().filter(is_local).map(Object::cpus).collect();
        for (resource, used) in [("pods", cpus.len() as i64), ("requests.cpu", cpus.iter().sum())] {
            let Some(hard) = quota.at("spec.hard").get(resource).map(|hard| hard.number("")) else { continue };
            findings
                .require(used <= hard, step.at, pod.key, || format!("its namespace uses {used} of {hard} {resource}"));
        }
    }
}

/// A ClusterQueue's entry for a resource in a flavor.
fn quota<'a>(queue: &'a Value, flavor: &str, resource: &str) -> &'a Value {
    let flavors = queue.at("spec.resourceGroups")[0].list("flavors").iter().filter(|it| it.text("name") == flavor);
    flavors.flat_map(|it| it.list("resources")).find(|it| it["name"] == resource).unwrap_or(&Value::Null)
}

fn check_admission(
    step: &Step,
    job: Write,
    resource: &str,
    charged: &BTreeMap<&str, [&str; 2]>,
    findings: &mut Findings,
) {
    let (holds_quota, flavor) = (|job: &Value| job.result().is_none() && !job.is_deleting(), job.new.flavor());
    let request = |pod: &Value| if resource == "cpu" { pod.cpus() } else { pod.memory() };
    // A queue without any quota borrows everything.
    let is_limited = |queue: &Value| {
        let groups = queue.list("spec.resourceGroups");
        groups.iter().all(|group| group.list("coveredResources").iter().any(|it| it == resource))
    };
    let used = |queue: &Value| -> i64 {
        let account = [queue.name(), flavor];
        let jobs = step.all("Job").filter(|job| [job.text(QUEUE), job.flavor()] == account && holds_quota(job));
        let pods = step.live_pods().filter(|pod| charged.get(pod.uid()) == Some(&account));
        let orphans = pods.filter(|pod| !step.job_of(pod).is_some_and(holds_quota));
        jobs.map(|job| job.number(COUNT) * request(job.at("spec.template"))).chain(orphans.map(request)).sum()
    };
    let unused = |queue: &Value| quota(queue, flavor, resource).number("nominalQuota") - used(queue);
    let own = step.all("ClusterQueue").find(|queue| queue.name() == job.new.text(QUEUE)).unwrap_or(&Value::Null);
    if !is_limited(own) || request(job.new.at("spec.template")) == 0 {
        return;
    }
    let mut free: i64 =
        step.all("ClusterQueue").filter(|queue| queue.shares_quota_with(own) && is_limited(queue)).map(unused).sum();
    if flavor == "cluster-capacity" {
        free += step.all("Node").map(|node| node.at("status.allocatable")[resource].number("")).sum::<i64>();
    }
    if quota(own, flavor, resource).has("borrowingLimit") {
        free = free.min(unused(own) + quota(own, flavor, resource).number("borrowingLimit"));
    }
    findings.require(free >= 0, step.at, job.key, || {
        format!("its admission overdraws {} by {} {resource}", own.name(), -free)
    });
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::checkers::replay::fixtures::*;

    #[test]
    fn admissions_must_fit_the_queue() {
        for (name, quota, request) in [("cpu", "6", "2"), ("memory", "6Gi", "2Gi")] {
            let flavors = json!([{"resources": [{"name": name, "nominalQuota": quota}]}]);
            let groups = json!([{"coveredResources": [name], "flavors": flavors}]);
            let queue = object("ClusterQueue", "q", "", json!({"spec": {"resourceGroups": groups}}));
            let template = json!({"spec": {"containers": [{"resources": {"requests": {name: request}}}]}});
            let status = json!({"queue": {"admission": {"clusterQueue": "q", "count": 2}}});
            let job = |name| object("Job", name, "", json!({"spec": {"template": template}, "status": status}));
            assert_last_violates(super::check, [queue, job("a"), job("b")], "overdraws q by 2");
        }
    }
}
