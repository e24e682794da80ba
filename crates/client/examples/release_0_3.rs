//! A program written against release 0.3.0 of `client`, `api` and `proto`. It must keep compiling, so do not adapt it to a
//! change of these crates.
//!
//! `release_0_3 KUBECONFIG` runs a Job, and prints why it waits or has failed.

use client::api::job_state::JobState;
use client::api::meta::Object;
use client::api::{placement, why};
use client::watch::{Batch, Event, WatchOptions};
use client::{Client, Config, Error, ListOptions, Page};
use proto::batch_v1::Job;
use proto::core_v1::Pod;
use proto::raftsman_v1::explain_service_client::ExplainServiceClient;
use proto::raftsman_v1::explain_service_server::{ExplainService, ExplainServiceServer};
use proto::raftsman_v1::{ExplainRequest, JobExplanation};
use tonic::{Request, Response, Status};

const JOB: &str = r#"{
    "metadata": {"generateName": "example-", "namespace": "default"},
    "spec": {"template": {"spec": {
        "restartPolicy": "Never", "containers": [{"name": "main", "image": "busybox", "command": ["true"]}]
    }}}
}"#;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let kubeconfig = std::env::args().nth(1).ok_or("usage: release_0_3 KUBECONFIG")?;
    let client = Client::connect(&Config::from_kubeconfig(kubeconfig)?)?;
    let job = client.create(proto::json::decode::<Job>(JOB.as_bytes())?.value).await.map_err(describe)?;
    follow(&client, &job).await.map_err(describe)?;

    // The generated client calls the generated server without a socket.
    let mut explainer = ExplainServiceClient::new(ExplainServiceServer::new(Explainer));
    let request = ExplainRequest { name: job.name().to_owned(), ..ExplainRequest::default() };
    let response: Result<Response<JobExplanation>, Status> = explainer.explain(request).await;
    assert_eq!(response.map(drop).map_err(|status| status.code()), Err(tonic::Code::NotFound));
    Ok(())
}

async fn follow(client: &Client, job: &Job) -> Result<(), Error> {
    let options = WatchOptions {
        namespace: job.namespace().to_owned(),
        label_selector: String::new(),
        field_selector: format!("metadata.name={}", job.name()),
        resource_version: String::new(),
    };
    let mut watch = client.watch::<Job>(options).await?;
    while let Some(Batch { revision, events }) = watch.next().await? {
        for event in events {
            let job = match event {
                Event::Added(job) | Event::Modified(job) => job,
                Event::Deleted(_) => return Ok(()),
                Event::Bookmark { initial_end: _ } => continue,
            };
            let why::Why { state, reason, line, next_step, running } = why::of(&job, client.now());
            println!("{revision}: {}, {running} running. {reason} {line} {next_step}", state.word());
            match state {
                JobState::Complete | JobState::Failed => return Ok(()),
                JobState::Waiting => print_placement(client, job.namespace()).await?,
                _ => {}
            }
        }
    }
    Ok(())
}

async fn print_placement(client: &Client, namespace: &str) -> Result<(), Error> {
    let Page { metadata: _, items } = client.list::<Pod>(ListOptions::namespace(namespace)).await?;
    for condition in items.iter().filter_map(|pod| pod.status.as_ref()).flat_map(|status| &status.conditions) {
        let message = &condition.message;
        if let Some(placement::Reservation { node, other_nodes, start }) = placement::reservation(message) {
            println!("has reserved {node} and {other_nodes} more; starts by {start:?}");
        } else if placement::never_fits(message) {
            println!("{}", placement::NEVER_FITS);
        } else if placement::awaits_usable_nodes(message) {
            println!("waits for a usable node");
        }
    }
    Ok(())
}

/// Has no wildcard, so a new variant breaks it.
fn describe(error: Error) -> String {
    match error {
        Error::Api { status } => format!("{}: {}", status.reason, status.message),
        Error::Transport { server, status } => format!("{server}: {}", status.code()),
        Error::Config(message) | Error::Limit(message) => message,
    }
}

struct Explainer;

#[tonic::async_trait]
impl ExplainService for Explainer {
    async fn explain(&self, request: Request<ExplainRequest>) -> Result<Response<JobExplanation>, Status> {
        Err(Status::not_found(request.into_inner().name))
    }
}
