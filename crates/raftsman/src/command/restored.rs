//! `raftsman job resume --restored` and `raftsman cron resume --restored`: end the pause of `snapshot restore --paused`.

use api::meta::Object;
use client::{ListOptions, Resource};

use super::connection::{Connection, change};
use crate::failure::Failure;

/// Resumes the objects of one kind in all namespaces. `resume` changes an object if a restore has paused it, and returns
/// whether it did. An object that cannot be resumed is reported, and the others are still resumed.
pub async fn resume_all<K: Resource>(connection: &Connection, resume: fn(&mut K) -> bool) -> Result<(), Failure> {
    let client = connection.open()?.client;
    let mut objects = client.list::<K>(ListOptions::default()).await?.items;
    objects.retain_mut(resume);
    if objects.is_empty() {
        eprintln!("No {} is paused by a restore.", K::INFO.kind);
    }
    let mut failed = 0;
    for object in &objects {
        let (namespace, name) = (object.namespace(), object.name());
        let shown = format!("{}.{}/{name}", K::INFO.singular(), K::INFO.group);
        match change(&client, namespace, name, resume).await {
            Ok(true) => println!("{shown} resumed in namespace {namespace}"),
            // Somebody has resumed, suspended or deleted it since the list.
            Ok(false) => {}
            Err(error) if error.is_not_found() => {}
            Err(error) if error.is_unreachable() || error.is_unauthorized() => return Err(error.into()),
            Err(error) => {
                eprintln!("raftsman: cannot resume {shown} in namespace {namespace}: {error}");
                failed += 1;
            }
        }
    }
    match failed {
        0 => Ok(()),
        _ => Err(Failure::Failed(format!("{failed} of {} were not resumed; run the command again", objects.len()))),
    }
}
