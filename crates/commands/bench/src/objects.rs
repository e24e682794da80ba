//! Creates and deletes the objects of one run.

use api::meta::Object;
use cli::connection::Session;
use client::{ListOptions, Resource};
use exit_code::Failure;
use futures::StreamExt;
use proto::meta_v1::DeleteOptions;

/// The label by which one run's objects are known.
pub const RUN_LABEL: &str = "raftsman.io/bench";
/// Objects that are created side by side.
pub const CALLS_AT_ONCE: usize = 8;

pub fn new_run() -> String {
    uuid::Uuid::new_v4().simple().to_string()[..8].to_owned()
}

pub async fn create_all<K: Resource>(session: &Session, objects: impl Iterator<Item = K>) -> Result<(), Failure> {
    let calls = objects.map(|object| session.client.create(object));
    let mut created = futures::stream::iter(calls).buffer_unordered(CALLS_AT_ONCE);
    while let Some(done) = created.next().await {
        done?;
    }
    Ok(())
}

/// Deletes the run's objects of a kind; what they own goes with them.
pub async fn remove<K: Resource>(session: &Session, run: &str) -> Result<(), Failure> {
    let options = ListOptions {
        namespace: session.namespace.clone(),
        label_selector: format!("{RUN_LABEL}={run}"),
        ..Default::default()
    };
    let objects = session.client.list::<K>(options).await?.items;
    let deletions = objects.iter().map(|object| {
        let how = DeleteOptions { propagation_policy: Some("Background".to_owned()), ..Default::default() };
        session.client.delete::<K>(object.namespace(), object.name(), how)
    });
    let mut deleted = futures::stream::iter(deletions).buffer_unordered(CALLS_AT_ONCE);
    while let Some(done) = deleted.next().await {
        match done {
            Err(error) if !error.is_not_found() => return Err(error.into()),
            _ => {}
        }
    }
    Ok(())
}
