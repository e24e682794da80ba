//! A Job and its retries. Commands take the name of the first try to mean the latest, as dependencies do.

use api::meta::Object;
use api::retry;
use client::ListOptions;
use proto::batch_v1::Job;

use crate::command::connection::Session;

/// The Job of this name and its retries, the latest last. For the name of a retry, only that one.
///
/// # Errors
/// NotFound if there is none.
pub async fn all(session: &Session, name: &str) -> Result<Vec<Job>, client::Error> {
    let first = session.client.get::<Job>(&session.namespace, name).await;
    let first = match first {
        Ok(job) if retry::known_as(&job) != name => return Ok(vec![job]),
        Err(error) if !error.is_not_found() => return Err(error),
        first => first,
    };
    // Retries from before the first try belong to an earlier Job of that name.
    let created = first.as_ref().ok().and_then(Object::created_at);
    let mut retries = retries(session, name).await?;
    retries.retain(|job| job.created_at() >= created);
    retries.sort_by_key(retry::order);
    match first {
        Err(not_found) if retries.is_empty() => Err(not_found),
        first => Ok(first.into_iter().chain(retries).collect()),
    }
}

/// The Job that this name means. Says so on stderr if that is a retry.
pub async fn latest(session: &Session, name: &str) -> Result<Job, client::Error> {
    let job = all(session, name).await?.pop().expect("there is at least one try");
    if job.name() != name {
        eprintln!("raftsman: using {}, the latest retry of the Job {name}", job.name());
    }
    Ok(job)
}

async fn retries(session: &Session, name: &str) -> Result<Vec<Job>, client::Error> {
    let all = ListOptions::namespace(&session.namespace);
    let selected = ListOptions { field_selector: format!("status.retryOf={name}"), ..all.clone() };
    let mut jobs = match session.client.list::<Job>(selected).await {
        // Release 0.1 cannot select by this field.
        Err(error) if error.reason() == "BadRequest" => session.client.list::<Job>(all).await?.items,
        listed => listed?.items,
    };
    jobs.retain(|job| job.name() != name && retry::known_as(job) == name);
    Ok(jobs)
}
