//! Carries out a plan's setup and steps.

use std::cell::RefCell;
use std::time::Duration;

use api::kind::Kind;
use api::meta::Object;
use client::{Client, Group, ListOptions, Resource, Write};
use proto::batch_v1::Job;
use proto::core_v1::{Node, Pod};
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

async fn evict_all(client: &Client, node: &str) -> Result<(), client::Error> {
    let options = ListOptions { field_selector: api::drain::pod_selector(node), ..Default::default() };
    for pod in client.list::<Pod>(options).await?.items {
        let delete = Write::delete(Pod::INFO, pod.namespace(), pod.name(), DeleteOptions::default());
        let writes = vec![delete.because(api::drain::EVICTION, "the node is being drained")];
        client.commit(vec![Group { writes, ..Group::default() }]).await?;
    }
    Ok(())
}
