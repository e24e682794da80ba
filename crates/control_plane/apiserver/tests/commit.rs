//! A Commit reads and keeps no more of each object than it needs.

use std::collections::BTreeMap;

use proto::core_v1::{Pod, PodStatus, ResourceQuota, ResourceQuotaSpec, ResourceRequirements};
use proto::raftsman_v1 as pb;
use proto::raftsman_v1::commit_service_client::CommitServiceClient;
use proto::raftsman_v1::object::Object;
use proto::raftsman_v1::pod_service_client::PodServiceClient;
use proto::raftsman_v1::resource_quota_service_client::ResourceQuotaServiceClient;
use proto::resource::Quantity;
use tonic::transport::Channel;

use crate::plane::{self, Plane, create, meta, namespace, pod};

const CONTROLLER: &str = "controller";

/// Commits each write as a group of its own.
async fn commit(channel: &Channel, token: Option<&str>, writes: Vec<pb::Write>) -> Vec<pb::GroupResult> {
    let groups = writes.into_iter().map(|write| pb::Group { writes: vec![write], ..Default::default() }).collect();
    let mut request = tonic::Request::new(pb::CommitRequest { groups, ..Default::default() });
    if let Some(token) = token {
        request.metadata_mut().insert("authorization", format!("Bearer {token}").parse().expect("a header"));
    }
    CommitServiceClient::new(channel.clone()).commit(request).await.expect("a response").into_inner().groups
}

fn codes(results: &[pb::GroupResult]) -> Vec<i32> {
    results.iter().map(|result| result.error.as_ref().map_or(200, |error| error.code)).collect()
}

async fn get(plane: &Plane, namespace: &str, name: &str) -> Pod {
    let request = pb::GetRequest { namespace: namespace.into(), name: name.into(), ..Default::default() };
    PodServiceClient::new(plane.channel.clone()).get(request).await.expect("the Pod").into_inner()
}

fn cpus(amount: &str) -> BTreeMap<String, Quantity> {
    [("cpu".to_owned(), api::quantity::Quantity::parse(amount).expect("a quantity").into())].into()
}

fn create_pod(namespace: &str, name: &str, requested: &str) -> pb::Write {
    let mut pod = pod(namespace, name);
    pod.spec.get_or_insert_default().containers[0].resources =
        Some(ResourceRequirements { requests: cpus(requested), ..Default::default() });
    create(Object::Pod(Box::new(pod)))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quota_sees_whole_pods_and_the_response_identifies_each() {
    let plane = plane::start().await;
    let limited = namespace(&plane, "limited").await;
    let free = namespace(&plane, "free").await;
    let spec = ResourceQuotaSpec { hard: cpus("3"), ..Default::default() };
    let quota = ResourceQuota { metadata: Some(meta(&limited, "quota")), spec: Some(spec), status: None };
    assert_eq!(codes(&commit(&plane.channel, None, vec![create(Object::ResourceQuota(Box::new(quota)))]).await), [200]);
    // If the cache got the quota in the middle of the next Commit, the last group would get the room. A read waits for it.
    let read = pb::GetRequest { namespace: limited.clone(), name: "quota".into(), ..Default::default() };
    ResourceQuotaServiceClient::new(plane.channel.clone()).get(read).await.expect("the quota");

    let pods = [(&limited, "a"), (&free, "a"), (&free, "b"), (&limited, "b")];
    let results =
        commit(&plane.channel, None, pods.map(|(namespace, name)| create_pod(namespace, name, "2")).into()).await;
    assert_eq!(codes(&results), [200, 200, 200, 403]);
    for ((namespace, name), result) in pods.into_iter().zip(&results).take(3) {
        let stored = get(&plane, namespace, name).await.metadata.expect("metadata");
        let expected = pb::Written {
            namespace: stored.namespace,
            name: stored.name,
            uid: stored.uid,
            resource_version: stored.resource_version,
        };
        assert_eq!(result.written, [expected]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pod_that_runs_or_has_a_finalizer_is_not_retired() {
    let mut plane = plane::start().await;
    let namespace = namespace(&plane, "retire").await;
    let server = plane.guarded(&[(CONTROLLER, "system:control-plane")]).await;
    let controller = Channel::from_shared(format!("http://{server}")).expect("a URL").connect_lazy();
    for (name, phase, finalizer) in [("runs", "Running", None), ("held", "Succeeded", Some("example.com/x"))] {
        let mut pod = pod(&namespace, name);
        pod.spec.get_or_insert_default().node_name = "n1".into();
        pod.metadata.get_or_insert_default().finalizers.extend(finalizer.map(String::from));
        pod.status = Some(PodStatus { phase: phase.into(), ..Default::default() });
        let object = Object::Pod(Box::new(pod));
        let report = pb::write::Op::UpdateStatus(pb::Object { object: Some(object.clone()) });
        for write in [create(object), pb::Write { op: Some(report) }] {
            assert_eq!(codes(&commit(&controller, Some(CONTROLLER), vec![write]).await), [200]);
        }
        let before = get(&plane, &namespace, name).await;

        let retire = pb::Delete {
            resource: "pods".into(),
            namespace: namespace.clone(),
            name: name.into(),
            retire: true,
            ..Default::default()
        };
        let results =
            commit(&controller, Some(CONTROLLER), vec![pb::Write { op: Some(pb::write::Op::Delete(retire)) }]).await;
        let refusal = results[0].error.as_ref().expect("a refusal");
        assert!(refusal.message.contains("only finished ones without finalizers"), "{}", refusal.message);
        assert_eq!(get(&plane, &namespace, name).await, before);
    }
}
