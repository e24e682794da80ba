//! Hearing of all objects of a kind, over every server that dies.
//!
//! A server forgets the past beyond some thousand changes. Then the objects that there are come first again.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::time::Duration;

use client::watch::{Event, WatchOptions};
use client::{Client, Config, Resource};

use crate::members::Members;
use crate::patience::seconds;

pub enum Heard<K> {
    /// Whatever was heard before is over: all objects that there are follow as added ones.
    Anew,
    Change(Event<K>),
}

/// A client of all members.
pub async fn connect(members: &Members) -> Client {
    let mut config = Config::from_kubeconfig(members.pki().join("admin.kubeconfig")).unwrap();
    config.servers = (0..members.count()).map(|index| members.api_url(index)).collect();
    Client::connect(&config).unwrap()
}

/// Never ends.
pub async fn hear<K: Resource>(client: Client, mut take: impl FnMut(Heard<K>)) {
    let mut options = WatchOptions::default();
    loop {
        if let Ok(mut watch) = client.watch::<K>(options.clone()).await {
            if options.resource_version.is_empty() {
                take(Heard::Anew);
            }
            // A server that is dead says nothing.
            while let Ok(told) = tokio::time::timeout(seconds(2), watch.next()).await {
                match told {
                    Ok(Some(batch)) => {
                        batch.events.into_iter().for_each(|event| take(Heard::Change(event)));
                        if batch.revision > 0 {
                            options.resource_version = batch.revision.to_string();
                        }
                    }
                    Err(error) if error.is_expired() => {
                        options.resource_version.clear();
                        break;
                    }
                    _ => break,
                }
            }
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}
