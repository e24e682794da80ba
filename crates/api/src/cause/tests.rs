use proto::batch_v1::Job;
use serde_json::{Value, json};

use super::*;
use crate::time::Instant;
use crate::{status, verdict, why};

const NOW: Instant = Instant::UNIX_EPOCH;
/// What a reader of messages would take for every kind of cause.
const DECOY: &str = "retrying: 0/1 nodes are available: 1 Insufficient cpu, 1 node(s) had untolerated taint(s): secret \"x\" \
    not found, exceeded quota: q, limit 1Gi: preempting rule at index 9; not found: z. It would not fit even if the nodes were empty.";

fn job(status: Value) -> Job {
    let spec = json!({"activeDeadlineSeconds": 60, "template": {"spec": {"containers": [{"name": "main"}]}}});
    let job = json!({"metadata": {"name": "j", "namespace": "ns", "uid": "u"}, "spec": spec, "status": status});
    proto::json::decode(job.to_string().as_bytes()).unwrap().value
}

fn waiting(reason: &str, message: &str) -> Job {
    job(json!({"active": 1, "waiting": {"reason": reason, "message": message, "pods": 1}}))
}

fn condition(kind: &str, status: &str, reason: &str, message: &str) -> Value {
    json!([{"type": kind, "status": status, "reason": reason, "message": message}])
}

fn failed(reason: &str, message: &str) -> Job {
    let failures = json!([{"reason": reason, "message": message, "container": "main", "pods": 1}]);
    job(
        json!({"failed": 1, "failures": failures, "conditions": condition("Failed", "True", "BackoffLimitExceeded", "")}),
    )
}

fn ended(reason: &str, message: &str) -> Job {
    job(
        json!({"conditions": condition("Failed", "True", reason, message), "dependencies": [{"name": "up", "state": "Failed"}]}),
    )
}

fn queued(reason: &str, message: &str) -> Job {
    job(json!({"queue": {"name": "q"}, "conditions": condition("QuotaReserved", "False", reason, message)}))
}

/// Jobs as 0.3.0 stored them, whose objects are called `name`, each with a part of the right next step.
fn released(name: &str) -> Vec<(Job, String)> {
    let unschedulable = |why: &str| waiting("Unschedulable", &format!("0/2 nodes are available: {why}"));
    let quota = format!("exceeded quota: {name}, requested: cpu=2, used: cpu=3, limited: cpu=4");
    let root = |reason, message| {
        let root = json!({"verdict": "Failed", "job": name, "reason": reason, "message": message});
        job(json!({"rootCause": root, "conditions": condition("Failed", "True", "DependencyFailed", "")}))
    };
    let depends = |note: &str| {
        let message = format!("Waiting for {name} (Complete); {note}: {name}");
        let conditions = condition(crate::dependency::CONDITION, "False", "WaitingForDependencies", &message);
        let mut job = job(json!({"conditions": conditions, "dependencies": [{"name": name, "state": "Waiting"}]}));
        let on = proto::batch_v1::JobDependency { name: name.to_owned(), ..Default::default() };
        job.spec.as_mut().unwrap().depends_on.push(on);
        job
    };
    let policy = format!("Container main for pod ns/{name} failed with exit code 3 matching FailJob rule at index 1");
    let failures =
        json!([{"reason": "Error", "exitCode": 127, "pods": 5}, {"reason": "Error", "exitCode": 3, "pods": 1}]);
    let cases = [
        (
            unschedulable(&format!("persistentvolumeclaim {name:?} not found; create it.")),
            "Create the PersistentVolumeClaim NAME in",
        ),
        (unschedulable(&format!("2 Insufficient example.com/{name}.")), "request for example.com/NAME with"),
        (
            unschedulable("2 Insufficient cpu. It would not fit even if the nodes were empty."),
            "No suitable node is large enough",
        ),
        (
            unschedulable(&format!("2 Too many pods. Reserved node {name}; expected to start when running Pods end.")),
            "its reserved node",
        ),
        (
            unschedulable(&format!("2 node(s) were unschedulable. Claim \"c\" is on node {name}, which is cordoned.")),
            "uncordon NAME`",
        ),
        (
            unschedulable("2 node(s) had untolerated taint(s). 2 node(s) have disk pressure."),
            "Free disk space on the nodes",
        ),
        (unschedulable("2 node(s) had untolerated taint(s)."), "Find the taint"),
        (waiting("NodeUnreachable", name), "the agent on NAME runs"),
        (waiting("FailedCreate", &quota), "It continues when other Pods"),
        (
            waiting("FailedCreate", &format!("serviceaccount {name:?} not found")),
            "create serviceaccount NAME -n ns`. The Job then",
        ),
        (waiting("FailedCreate", &format!("no PriorityClass with name {name} was found")), "Remove the cause"),
        (
            waiting("FailedMount", &format!("volume \"v\" : secret {name:?} not found")),
            "create secret generic NAME -n ns",
        ),
        (waiting("FailedMount", &format!("volume {name:?} : no response")), "Fix the cause on the node"),
        (
            waiting("PodsReadyTimeout", &format!("FailedMount: configmap {name:?} not found")),
            "create configmap NAME -n ns",
        ),
        (waiting("StoringFiles", "retrying: the disk is nearly full"), "Free disk space on the Pod's node"),
        (waiting("StoringFiles", "1.0 of 2.0 MiB"), "It continues by itself"),
        (failed("OOMKilled", "limit 64Mi"), "--memory 128Mi`"),
        (failed("OOMKilled", ""), "Set resources.requests.memory"),
        (
            failed("DeadlineExceeded", "Pod was active on the node longer than the specified deadline"),
            "in the Pod template",
        ),
        (
            failed("Evicted", "default-scheduler: preempting to accommodate a higher priority pod"),
            "higher priorityClassName",
        ),
        (
            failed("Evicted", &format!("Usage of EmptyDir volume {name:?} exceeds the limit \"1Mi\".")),
            "Raise the storage limit",
        ),
        (
            failed("Evicted", &format!("The node was low on resource: memory. Container {name} was using 1Gi.")),
            "See why the node evicted",
        ),
        (failed("CollectFailed", &format!("the collected path {name:?} does not exist")), "correct --collect"),
        (
            ended("DeadlineExceeded", "Job ran longer than the run time limit of its queue (9s)"),
            "up to the max-run-time",
        ),
        (ended("DeadlineExceeded", "Job was active longer than specified deadline"), "--timeout 2m`"),
        (ended("DependencyFailed", "The Job up that this one depends on failed: Error"), "also retries this Job"),
        (ended("DependencyFailed", "This Job uses X, but outputs of the Job up are missing: too large"), "--rerun`"),
        (
            job(json!({"failures": failures, "conditions": condition("Failed", "True", "PodFailurePolicy", &policy)})),
            "Read the logs and fix",
        ),
        (root("OOMKilled", "out of memory (OOMKilled), limit 1Gi"), "retry NAME -n ns --memory 2Gi`"),
        (
            root("DeadlineExceeded", "exceeded its deadline of 30s (activeDeadlineSeconds)"),
            "retry NAME -n ns --timeout 1m`",
        ),
        (depends("not found"), "Create the Job NAME,"),
        (depends("failed"), "Retry the failed dependency: `raftsman job retry NAME -n ns`"),
        (
            queued("Misconfigured", &format!("ClusterQueue c lists a ResourceFlavor that does not exist: {name}")),
            "create the ResourceFlavor",
        ),
        (
            queued("Misconfigured", &format!("LocalQueue {name} does not exist in namespace ns")),
            "create or repair the queue",
        ),
    ];
    cases.into_iter().map(|(job, step)| (job, step.replace("NAME", name))).collect()
}

/// The Job with typed causes, and `text` in place of every message.
fn reworded(mut job: Job, text: &str) -> Job {
    macro_rules! reword {
        ($($all:expr),*) => {$(
            for part in $all.iter_mut() {
                (part.causes, part.message) = (part.diagnosis().stored(), text.to_owned());
            }
        )*};
    }
    let status = job.status.as_mut().unwrap();
    reword!(status.conditions, status.waiting, status.failures, status.root_cause);
    job
}

#[test]
fn messages_of_older_releases_get_the_right_advice_whatever_their_objects_are_called() {
    let keywords =
        ["preserved-data", "persistent", "limit", "preempted", "selector", "PodSecurity", "ErrImage", "FetchingFiles"];
    for name in ["a"].into_iter().chain(keywords) {
        for (job, step) in released(name) {
            let why = why::of(&job, NOW);
            assert!(why.next_step.contains(&step), "{step:?} is not in {why:?}");
        }
    }
}

#[test]
fn no_verdict_and_no_advice_depends_on_a_message() {
    let decided = |job: &Job| {
        let (why, causes) = why::with_causes(job, NOW);
        (verdict::Verdict::of(job, NOW), why.state, why.reason, why.next_step, causes)
    };
    for (job, _) in released("a") {
        for text in ["", "something else", DECOY] {
            assert_eq!(decided(&reworded(job.clone(), text)), decided(&job), "{text:?}");
        }
    }
}

#[test]
fn the_causes_of_every_message_are_limited() {
    let many = vec![Cause::from(CauseType::Other); BYTES_MAX];
    let kept = bounded(&many, BYTES_MAX).len();
    assert!((1..many.len()).contains(&kept));
    let typed = |count: usize| json!({"causes": vec![json!({"type": "Other"}); count]});
    let job = |count| {
        let typed = typed(count);
        let status = json!({
            "conditions": [typed], "failures": [typed], "incidents": [typed], "waiting": typed, "rootCause": typed,
            "queue": {"eviction": typed},
        });
        proto::json::decode::<Job>(json!({"status": status}).to_string().as_bytes()).unwrap().value
    };
    let pod = |count| {
        let typed = typed(count);
        let container = json!([{"state": {"waiting": typed}, "lastState": {"terminated": typed}}]);
        let mut status = json!({"conditions": [typed], "causes": typed["causes"]});
        for list in ["initContainerStatuses", "containerStatuses", "ephemeralContainerStatuses"] {
            status[list] = container.clone();
        }
        proto::json::decode::<proto::core_v1::Pod>(json!({"status": status}).to_string().as_bytes()).unwrap().value
    };
    let mut limited_job = job(many.len());
    limit_in_job(limited_job.status.as_mut().unwrap());
    assert_eq!(limited_job, job(kept));
    let mut limited_pod = pod(many.len());
    limit_in_pod(limited_pod.status.as_mut().unwrap());
    assert_eq!(limited_pod, pod(kept));
}

#[test]
fn an_api_error_carries_its_causes_but_not_to_kubernetes_clients() {
    let plain = status::forbidden(status::Subject { group: "", resource: "pods" }, "p", DECOY);
    let typed = plain.clone().because([CauseType::ServiceAccountMissing.named("robot")]);
    assert_eq!(typed.status().diagnosis().causes, [CauseType::ServiceAccountMissing.named("robot")]);
    assert_eq!(&typed.kubernetes_status(), plain.status());
}

#[test]
fn older_messages_name_the_same_images_and_keys_as_stored_causes() {
    for (reason, message, cause) in [
        ("ImagePullBackOff", r#""app:1": not found"#, CauseType::ImageUnavailable.named("app:1")),
        ("CreateContainerConfigError", "couldn't find key k in Secret ns/db", CauseType::KeyMissing.named("db/k")),
    ] {
        assert_eq!(legacy::wait(reason, message), [cause]);
    }
}

#[test]
fn stored_causes_are_bounded_and_printable() {
    let causes = vec![CauseType::Node.named("\x1b[2J".repeat(500)); 1000];
    let read = proto::batch_v1::JobWaiting { causes, ..Default::default() }.diagnosis();
    assert!((1..=4).contains(&read.causes.len()) && !read.causes[0].name.contains('\x1b'));
}

#[test]
fn only_counts_of_nodes_are_left_out_of_an_outline() {
    let outline = |cause: Cause| format!("{:?}", Diagnosis::new("", cause).outline());
    assert_eq!(outline(CauseType::PIDPressure.counted(1)), outline(CauseType::PIDPressure.counted(2)));
    assert_ne!(outline(CauseType::IncompleteGang.counted(1)), outline(CauseType::IncompleteGang.counted(2)));
}
