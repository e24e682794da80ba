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
                    check_admission(step, job, &charged, findings);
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

fn check_admission(step: &Step, job: Write, charged: &BTreeMap<&str, [&str; 2]>, findings: &mut Findings) {
    let (holds_quota, flavor) = (|job: &Value| job.result().is_none() && !job.is_deleting(), job.new.flavor());
    let used = |queue: &Value| -> i64 {
        let account = [queue.name(), flavor];
        let jobs = step.all("Job").filter(|job| [job.text(QUEUE), job.flavor()] == account && holds_quota(job));
        let pods = step.live_pods().filter(|pod| charged.get(pod.uid()) == Some(&account));
        let orphans = pods.filter(|pod| !step.job_of(pod).is_some_and(holds_quota));
        jobs.map(|job| job.number(COUNT) * job.at("spec.template").cpus()).chain(orphans.map(Object::cpus)).sum()
    };
    let unused = |queue: &Value| queue.quota(flavor).number("nominalQuota") - used(queue);
    let own = step.all("ClusterQueue").find(|queue| queue.name() == job.new.text(QUEUE)).unwrap_or(&Value::Null);
    let mut free: i64 = step.all("ClusterQueue").filter(|queue| queue.shares_quota_with(own)).map(unused).sum();
    if flavor == "cluster-capacity" {
        free += step.all("Node").map(|node| node.number("status.allocatable.cpu")).sum::<i64>();
    }
    if own.quota(flavor).has("borrowingLimit") {
        free = free.min(unused(own) + own.quota(flavor).number("borrowingLimit"));
    }
    findings
        .require(free >= 0, step.at, job.key, || format!("its admission overdraws {} by {} CPUs", own.name(), -free));
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::checkers::replay::fixtures::*;

    #[test]
    fn admissions_must_fit_the_queue() {
        let groups = json!([{"flavors": [{"resources": [{"nominalQuota": "6"}]}]}]);
        let queue = object("ClusterQueue", "q", "", json!({"spec": {"resourceGroups": groups}}));
        let template = json!({"spec": {"containers": [{"resources": {"requests": {"cpu": "2"}}}]}});
        let status = json!({"queue": {"admission": {"clusterQueue": "q", "count": 2}}});
        let job = |name| object("Job", name, "", json!({"spec": {"template": template}, "status": status}));
        assert_last_violates(super::check, [queue, job("a"), job("b")], "overdraws q by 2");
    }
}
