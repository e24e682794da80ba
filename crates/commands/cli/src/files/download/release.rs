//! `job download --release`.

use std::time::Duration;

use api::files::RELEASED_MAX;
use proto::raftsman_v1::{ListResultsResponse, ReleaseResultsRequest};

use crate::connection::Session;
use crate::workload::delivery::report;

/// Enough to outlast an election. Tasks may be waiting for the room.
const PAUSES: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(3)];

/// Releases the complete results among `downloaded`. The files have arrived, so a failure is only a warning.
pub async fn release(session: &Session, downloaded: &ListResultsResponse) {
    let complete = downloaded.results.iter().filter(|result| !result.partial);
    let ids: Vec<String> = complete.map(|result| result.id.clone()).collect();
    for ids in ids.chunks(RELEASED_MAX) {
        let request = ReleaseResultsRequest {
            namespace: session.namespace.clone(),
            results_id: downloaded.results_id.clone(),
            ids: ids.to_vec(),
        };
        if let Err(error) = send(session, &request).await {
            report("Warning", &format!("the results were not released, and stay on the servers: {error}"));
            return;
        }
    }
}

async fn send(session: &Session, request: &ReleaseResultsRequest) -> Result<(), client::Error> {
    let mut pauses = PAUSES.into_iter();
    loop {
        let Err(error) = session.client.release_results(request.clone()).await else { return Ok(()) };
        match pauses.next() {
            Some(pause) if client::files::is_temporary(&error) => {
                tokio::time::sleep(pause).await;
            }
            _ => return Err(error),
        }
    }
}
