//! Carries out a plan's setup and steps.

use std::cell::RefCell;
use std::time::Duration;

use api::kind::Kind;
use api::meta::Object;
use client::{Client, Group, ListOptions, Resource, Write};
use proto::batch_v1::Job;
use proto::core_v1::{Node, Pod, PodCondition, Taint};
use proto::meta_v1::DeleteOptions;
use tokio::time::sleep;

use crate::cluster::{Cluster, node_name};
use crate::manifests;
use crate::network::Conditions;
use crate::plan::{Action, Fault, NAMESPACES, NodeFault, Plan, UserRequest};

/// Creates everything but the Jobs.
pub async fn set_up(client: &Client, plan: &Plan) -> Result<(), client::Error> {
    for name in &NAMESPACES[1..] {
        client.create(manifests::namespace(name)).await?;
    }
    for (name, value) in manifests::PRIORITIES {
        let (of_pods, of_workloads) = manifests::priority_classes(name, value);
        client.create(of_pods).await?;
        client.create(of_workloads).await?;
    }
    let flavors = manifests::flavors(plan);
    for flavor in &flavors {
        client.create(flavor.clone()).await?;
    }
    for queue in &plan.queues {
        client.create(manifests::cluster_queue(queue, &flavors)).await?;
        for namespace in NAMESPACES {
            client.create(manifests::local_queue(namespace, &queue.name)).await?;
        }
    }
    for quota in &plan.resource_quotas {
        client.create(manifests::resource_quota(quota)).await?;
    }
    Ok(())
}

/// Returns when the action's effect has been undone. The API server may refuse a user, for example a retry of a running Job.
pub async fn perform(action: &Action, plan: &Plan, cluster: &RefCell<Cluster>) -> Result<(), client::Error> {
    let client = cluster.borrow().client.clone();
    match action {
        Action::Submit(job) => {
            let user = cluster.borrow().users[job.user].clone();
            user.create(manifests::job(job)).await.map(drop)
        }
        Action::User { job, request } => match plan.job(job) {
            Some(job) => send(&client, job.namespace(), &job.name, *request).await,
            None => Ok(()),
        },
        Action::SetResourceQuota { namespace, cpus } => {
            let Some(quota) = plan.resource_quotas.iter().find(|quota| quota.namespace == *namespace) else {
                return Ok(());
            };
            let changed = manifests::resource_quota(&crate::plan::ResourceQuota { cpus: *cpus, ..quota.clone() });
            client.update(changed).await.map(drop)
        }
        Action::Fault { fault, duration_ms } => inject(*fault, Duration::from_millis(*duration_ms), cluster).await,
    }
}

async fn edit<K: Resource>(
    client: &Client,
    namespace: &str,
    name: &str,
    change: impl Fn(&mut K),
) -> Result<(), client::Error> {
    loop {
        let mut object: K = client.get(namespace, name).await?;
        change(&mut object);
        match client.update(object).await {
            Err(error) if error.is_conflict() => {}
            result => return result.map(drop),
        }
    }
}

pub async fn send(client: &Client, namespace: &str, name: &str, request: UserRequest) -> Result<(), client::Error> {
    match request {
        UserRequest::Suspend(duration_ms) => {
            let set = |suspend| move |job: &mut Job| job.spec.get_or_insert_default().suspend = Some(suspend);
            edit(client, namespace, name, set(true)).await?;
            sleep(Duration::from_millis(duration_ms)).await;
            edit(client, namespace, name, set(false)).await
        }
        UserRequest::Cancel => client.cancel_job(&client.get(namespace, name).await?).await.map(drop),
        UserRequest::Delete => {
            let options = DeleteOptions { propagation_policy: Some("Background".to_owned()), ..Default::default() };
            client.delete::<Job>(namespace, name, options).await.map(drop)
        }
        UserRequest::Retry => {
            let request = proto::raftsman_v1::JobRetryWithRequest {
                namespace: namespace.to_owned(),
                name: name.to_owned(),
                ..Default::default()
            };
            client.retry_job_with(request).await.map(drop)
        }
    }
}

async fn inject(fault: Fault, duration: Duration, cluster: &RefCell<Cluster>) -> Result<(), client::Error> {
    let degrade = |is_scheduler: bool, change: &dyn Fn(&mut Conditions)| {
        for server in &cluster.borrow().servers {
            if is_scheduler { &server.scheduler } else { &server.controllers }.change(change);
        }
    };
    match fault {
        Fault::Slow { is_scheduler, traffic, delay_ms } => {
            degrade(is_scheduler, &|conditions| conditions.slow = Some((traffic, Duration::from_millis(delay_ms))));
            sleep(duration).await;
            degrade(is_scheduler, &|conditions| conditions.slow = None);
        }
        Fault::LostResponses => {
            let set = |loses_responses| {
                for is_scheduler in [false, true] {
                    degrade(is_scheduler, &|conditions| conditions.loses_responses = loses_responses);
                }
            };
            set(true);
            sleep(duration).await;
            set(false);
        }
        Fault::LeaderHandover => cluster.borrow_mut().hand_over(),
        Fault::LeaderCrash => cluster.borrow_mut().crash_leader(),
        Fault::Node { index, kind } => return break_node(index, kind, duration, cluster).await,
    }
    Ok(())
}

async fn break_node(
    index: usize,
    kind: NodeFault,
    duration: Duration,
    cluster: &RefCell<Cluster>,
) -> Result<(), client::Error> {
    let client = cluster.borrow().client.clone();
    let name = node_name(index);
    match kind {
        NodeFault::Drain => {
            let cordon =
                |is_cordoned| move |node: &mut Node| node.spec.get_or_insert_default().unschedulable = is_cordoned;
            edit(&client, "", &name, cordon(true)).await?;
            evict_all(&client, &name).await?;
            sleep(duration).await;
            edit(&client, "", &name, cordon(false)).await?;
        }
        NodeFault::Partition => {
            let connection = cluster.borrow().agents[index].connection.clone();
            connection.change(|conditions| conditions.is_cut = true);
            sleep(duration).await;
            connection.change(|conditions| conditions.is_cut = false);
        }
        NodeFault::Refusal => {
            // A simulated node is never short of anything, so its agent is cut off and its refusals are written for it.
            let connection = cluster.borrow().agents[index].connection.clone();
            connection.change(|conditions| conditions.is_cut = true);
            let refused = refuse_new_pods(&client, &name, duration).await;
            connection.change(|conditions| conditions.is_cut = false);
            refused?;
        }
        NodeFault::AgentRestart => {
            cluster.borrow().stop_agent(index);
            sleep(duration).await;
            cluster.borrow_mut().restart_agent(index, false);
        }
        NodeFault::Replacement => {
            cluster.borrow().stop_agent(index);
            sleep(duration / 2).await;
            client.delete::<Node>("", &name, DeleteOptions::default()).await?;
            sleep(duration / 2).await;
            cluster.borrow_mut().restart_agent(index, true);
        }
    }
    Ok(())
}

/// The node is tainted for the second half of the time.
async fn refuse_new_pods(client: &Client, node: &str, duration: Duration) -> Result<(), client::Error> {
    const ROUNDS: u32 = 16;
    let options = ListOptions { field_selector: api::drain::pod_selector(node), ..Default::default() };
    let earlier = client.list::<Pod>(options.clone()).await?.items;
    let taint = Taint { key: "full".to_owned(), effect: api::taint::NO_SCHEDULE.to_owned(), ..Taint::default() };
    for round in 0..ROUNDS {
        sleep(duration / ROUNDS).await;
        if round == ROUNDS / 2 {
            edit(client, "", node, |node: &mut Node| node.spec.get_or_insert_default().taints.push(taint.clone()))
                .await?;
        }
        let mut pods = client.list::<Pod>(options.clone()).await?.items;
        pods.retain(|pod| earlier.iter().all(|known| known.uid() != pod.uid()));
        for pod in pods {
            let reason = if round % 4 == 3 { "OutOfcpu" } else { api::node_health::OUT_OF_SERVICE };
            match client.update_status(refused(pod, reason)).await {
                Err(error) if !error.is_conflict() && !error.is_not_found() => return Err(error),
                _ => {}
            }
        }
    }
    edit(client, "", node, |node: &mut Node| node.spec.get_or_insert_default().taints.retain(|known| *known != taint))
        .await
}

fn refused(mut pod: Pod, reason: &str) -> Pod {
    let status = pod.status.get_or_insert_default();
    "Failed".clone_into(&mut status.phase);
    reason.clone_into(&mut status.reason);
    status.conditions.retain(|condition| condition.r#type != "DisruptionTarget");
    status.conditions.push(PodCondition {
        r#type: "DisruptionTarget".to_owned(),
        status: "True".to_owned(),
        reason: "TerminationByKubelet".to_owned(),
        ..PodCondition::default()
    });
    pod
}

async fn evict_all(client: &Client, node: &str) -> Result<(), client::Error> {
    let options = ListOptions { field_selector: api::drain::pod_selector(node), ..Default::default() };
    for pod in client.list::<Pod>(options).await?.items {
        let delete = Write::delete(Pod::INFO, pod.namespace(), pod.name(), DeleteOptions::default());
        let writes = vec![delete.because(api::drain::EVICTION, "the node is being drained")];
        client.commit(vec![Group { writes, ..Group::default() }]).await?;
    }
    Ok(())
}
