//! The API objects that a plan describes.

use api::meta::Object;
use proto::batch_v1::Job;
use proto::core_v1::{Namespace, ResourceQuota};
use proto::kueue_v1beta2::{ClusterQueue, LocalQueue, ResourceFlavor, WorkloadPriorityClass};
use proto::scheduling_v1::PriorityClass;
use serde_json::{Value, json};

use crate::cluster::node_name;
use crate::plan::{self, Feature, GRACE_SECONDS, Plan, Policy, QUEUE_RUN_SECONDS};

/// The names and values of both kinds of priority class.
pub const PRIORITIES: [(&str, i32); 2] = [("high", 100), ("top", 200)];

fn object<K: proto::Root>(manifest: &Value) -> K {
    proto::json::decode(manifest.to_string().as_bytes()).expect("the manifest has the kind's schema").value
}

pub fn namespace(name: &str) -> Namespace {
    object(&json!({"metadata": {"name": name}}))
}

pub fn flavors(plan: &Plan) -> Vec<ResourceFlavor> {
    if !plan.has_flavors {
        return vec![object(&json!({"metadata": {"name": "any"}}))];
    }
    let of_node =
        |name| object(&json!({"metadata": {"name": name}, "spec": {"nodeLabels": {"kubernetes.io/hostname": name}}}));
    (0..plan.node_cpus.len()).map(node_name).map(of_node).collect()
}

pub fn priority_classes(name: &str, value: i32) -> (PriorityClass, WorkloadPriorityClass) {
    let manifest = json!({"metadata": {"name": name}, "value": value});
    (object(&manifest), object(&manifest))
}

pub fn cluster_queue(queue: &plan::Queue, flavors: &[ResourceFlavor]) -> ClusterQueue {
    let mut quota = json!({"name": "cpu", "nominalQuota": queue.nominal.to_string()});
    let mut annotations = json!({});
    let mut spec = json!({"namespaceSelector": {}});
    if queue.is_strict {
        spec["queueingStrategy"] = json!("StrictFIFO");
    }
    if queue.preempts_lower_priority {
        spec["preemption"]["withinClusterQueue"] = json!("LowerPriority");
    }
    if queue.limits_run_time {
        annotations[api::queue_policy::MAX_RUN_TIME] = json!(format!("{QUEUE_RUN_SECONDS}s"));
    }
    if queue.requeues_early {
        annotations[api::queue_policy::REQUEUE_AFTER] = json!(format!("{}s", GRACE_SECONDS / 2));
    }
    if queue.is_in_cohort {
        spec["cohortName"] = json!("all");
        if let Some(limit) = queue.borrowing_limit {
            quota["borrowingLimit"] = json!(limit.to_string());
        }
        if queue.reclaims {
            spec["preemption"]["reclaimWithinCohort"] = json!("Any");
        }
        if queue.preempts_for_fair_share {
            annotations[api::queue_policy::FAIR_PREEMPTION] = json!("true");
            annotations[api::queue_policy::MIN_RUN_TIME] = json!("3s");
        }
    }
    for policy in &queue.policies {
        match policy {
            Policy::FairUsers => annotations[api::queue_policy::FAIR_USERS] = json!("true"),
            Policy::TripleWeight => spec["fairSharing"]["weight"] = json!("3"),
            Policy::PreemptsNewer => spec["preemption"]["withinClusterQueue"] = json!("LowerOrNewerEqualPriority"),
            Policy::ReclaimsOnlyLowerPriority if queue.is_in_cohort => {
                spec["preemption"]["reclaimWithinCohort"] = json!("LowerPriority");
            }
            Policy::ReclaimsOnlyLowerPriority => {}
            Policy::PrefersPreempting => spec["flavorFungibility"]["whenCanPreempt"] = json!("MayStopSearch"),
            Policy::AvoidsBorrowing => spec["flavorFungibility"]["whenCanBorrow"] = json!("TryNextFlavor"),
        }
    }
    let flavors = Vec::from_iter(flavors.iter().map(|flavor| json!({"name": flavor.name(), "resources": [quota]})));
    spec["resourceGroups"] = json!([{"coveredResources": ["cpu"], "flavors": flavors}]);
    object(&json!({"metadata": {"name": queue.name, "annotations": annotations}, "spec": spec}))
}

pub fn local_queue(namespace: &str, name: &str) -> LocalQueue {
    object(&json!({"metadata": {"namespace": namespace, "name": name}, "spec": {"clusterQueue": name}}))
}

pub fn resource_quota(quota: &plan::ResourceQuota) -> ResourceQuota {
    let mut spec = json!({"hard": {"requests.cpu": quota.cpus.to_string()}});
    if let Some(pods) = quota.pods {
        spec["hard"]["pods"] = json!(pods.to_string());
    }
    if let Some(terminating) = quota.terminating {
        spec["scopes"] = json!([if terminating { "Terminating" } else { "NotTerminating" }]);
    }
    object(&json!({"metadata": {"namespace": quota.namespace, "name": "quota"}, "spec": spec}))
}

/// The settings of simulated containers for their checkpoints.
fn storing(job: &plan::Job) -> String {
    if !job.has(Feature::Storing) {
        return String::new();
    }
    let store = if job.has(Feature::FullFileQuota) { "30s,stall=true" } else { "2500ms" };
    let unsaved = if job.has(Feature::Unsaved) { 50 } else { 0 };
    format!(",store={store},unsaved={unsaved},torn={}", job.has(Feature::Torn))
}

/// The settings of simulated containers that hang or run out of memory. They affect the same Pods as `exit`.
fn troubles(job: &plan::Job) -> &'static str {
    match (job.has(Feature::Stalls), job.has(Feature::Growth)) {
        (true, true) => ",hang=true,needs=200Mi,percent=30",
        (true, false) => ",hang=true,percent=30",
        (false, true) => ",needs=200Mi,indexes=0+2",
        (false, false) => "",
    }
}

/// A feature that refines another, such as `RestartAll`, has no effect without it.
pub fn job(job: &plan::Job) -> Job {
    let stop_seconds = if job.has(Feature::SlowStop) { GRACE_SECONDS - 2 } else { 1 };
    let exit = match job.has(Feature::Slices) {
        true => "85,percent=50",
        // Such failures are free, so a gang must get through an attempt without any.
        false if job.has(Feature::Torn) && job.has(Feature::Storing) => "1,percent=15",
        false if job.has(Feature::Failures) => "1,percent=40",
        false => "0",
    };
    let behaviour = format!("run={}ms,stop={stop_seconds}s,exit={exit}{}{}", job.run_ms, storing(job), troubles(job));
    let priority = PRIORITIES[usize::from(job.has_top_priority)].0;
    let is_parallel = job.has(Feature::Array) || job.has(Feature::Gang);
    let parallelism = if is_parallel { job.parallelism } else { 1 };
    let mut metadata = json!({"namespace": job.namespace(), "name": job.name});
    let mut spec =
        json!({"completionMode": "Indexed", "parallelism": parallelism, "completions": parallelism, "backoffLimit": 0});
    let container = json!({"name": "main", "image": "x", "resources": {"requests": {"cpu": job.cpus.to_string()}}});
    let mut pod =
        json!({"restartPolicy": "Never", "terminationGracePeriodSeconds": GRACE_SECONDS, "containers": [container]});
    for feature in &job.features {
        match feature {
            Feature::Queue => metadata["labels"][api::queue::QUEUE_LABEL] = json!(job.queue),
            Feature::Array => spec["completions"] = json!(job.completions),
            Feature::MinParallelism if job.has(Feature::Array) => {
                metadata["annotations"][api::queue::MIN_PARALLELISM] = json!((parallelism - 1).to_string());
            }
            Feature::Gang => spec["scheduling"]["schedulingPolicy"]["gang"] = json!({}),
            Feature::RestartAll if job.has(Feature::Gang) && !job.has(Feature::Array) => {
                spec["scheduling"]["restart"] = json!("All")
            }
            Feature::Dependency if !job.depends_on.is_empty() => {
                spec["dependsOn"] = json!([{"name": job.depends_on, "condition": "Finished", "files": false}]);
            }
            Feature::Retries => spec["backoffLimit"] = json!(2),
            Feature::FailurePolicy => {
                let rule = json!({"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget"}]});
                spec["podFailurePolicy"] = json!({"rules": [rule]});
            }
            Feature::JobDeadline => spec["activeDeadlineSeconds"] = json!(job.limit_seconds),
            Feature::ExecutionLimit => {
                metadata["labels"][api::queue::MAX_EXEC_TIME_LABEL] = json!(job.limit_seconds.to_string());
            }
            Feature::PodDeadline => pod["activeDeadlineSeconds"] = json!(job.limit_seconds),
            Feature::TaskTimeout => pod["runDeadlineSeconds"] = json!(job.limit_seconds),
            Feature::Checkpoint => {
                // A simulated container starts over, so one that outlasts its queue's limit would use every continuation.
                let checkpoint = json!({
                    "path": "state",
                    "exitCode": job.has(Feature::Slices).then_some(85),
                    "maxContinuations": (job.run_ms > QUEUE_RUN_SECONDS * 1000).then_some(3),
                });
                pod["volumes"] = json!([{"name": "work", "files": {"checkpoint": checkpoint}}]);
                pod["containers"][0]["volumeMounts"] = json!([{"name": "work", "mountPath": "/work"}]);
            }
            Feature::Stalls => pod["stallDeadlineSeconds"] = json!(job.limit_seconds),
            Feature::Growth => {
                pod["containers"][0]["resources"]["limits"] = json!({"memory": "64Mi"});
                spec["memoryRetry"] = json!({"max": "256Mi"});
            }
            Feature::Requeue => spec["requeueLimit"] = json!(3),
            Feature::WorkloadPriority => metadata["labels"][api::queue::PRIORITY_LABEL] = json!(priority),
            Feature::PodPriority => pod["priorityClassName"] = json!(priority),
            Feature::MinParallelism | Feature::RestartAll | Feature::Dependency => {}
            Feature::Failures | Feature::SlowStop | Feature::ResourceQuota => {}
            Feature::Storing | Feature::FullFileQuota | Feature::Slices | Feature::Unsaved | Feature::Torn => {}
        }
    }
    spec["template"] = json!({"metadata": {"annotations": {"raftsman.io/simulate": behaviour}}, "spec": pod});
    object(&json!({"metadata": metadata, "spec": spec}))
}
