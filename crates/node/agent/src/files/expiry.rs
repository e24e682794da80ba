//! Removes the entries of the spool whose Job has neither an object nor a record, because nobody can fetch those any more.
//!
//! Only the servers know that. Without their word, everything stays.

use std::time::Duration;

use api::files::{CHECKED_JOBS_MAX, CHECKED_JOBS_SINCE};
use client::Client;
use proto::raftsman_v1::CheckJobsRequest;

use super::spool::Spool;

/// By then, the spool has usually loaded the entries of an earlier agent.
const FIRST_DELAY: Duration = Duration::from_secs(5);
const INTERVAL: Duration = Duration::from_secs(60);

/// Never returns.
pub async fn run(client: &Client, spool: &Spool) {
    tokio::time::sleep(FIRST_DELAY).await;
    loop {
        if let Err(error) = check(client, spool).await {
            tracing::debug!(%error, "cannot ask whether kept files are still needed; keeping them");
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

async fn check(client: &Client, spool: &Spool) -> Result<(), client::Error> {
    let jobs = spool.jobs();
    if jobs.is_empty() || client.cluster_version().await? < CHECKED_JOBS_SINCE {
        return Ok(());
    }
    for batch in jobs.chunks(CHECKED_JOBS_MAX) {
        let response = client.check_jobs(CheckJobsRequest { jobs: batch.to_vec() }).await?;
        spool.expire(&response.gone_uids);
    }
    Ok(())
}
