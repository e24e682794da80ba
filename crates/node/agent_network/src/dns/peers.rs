//! The Pods of a subdomain, for `/etc/hosts` where cluster DNS does not serve them. Every release of the API server streams them.

use std::collections::HashSet;
use std::time::Duration;

use client::{Client, Error};
use pacing::Backoff;
use proto::core_v1::Pod;
use proto::raftsman_v1::PodPeer;
use tokio::sync::{Semaphore, SemaphorePermit};

/// How long a Pod's first container waits for the names of its peers.
const FIRST_WITHIN: Duration = Duration::from_secs(2);
/// Before a stream that has ended is opened again.
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(2));

/// So many Pods follow their peers at a time. Each has a stream, and the server takes about a thousand of them on the connection on
/// which the node renews its lease, too.
static PLACES: Semaphore = Semaphore::const_new(500);

/// What a worker knows of its Pod's peers.
#[derive(Default)]
pub struct Peers {
    known: Vec<PodPeer>,
    /// A server has sent them.
    is_known: bool,
    /// A container has waited for them.
    were_awaited: bool,
    stream: Option<Box<Following>>,
}

struct Following {
    answers: client::peers::Peers,
    _place: SemaphorePermit<'static>,
}

impl Peers {
    pub fn known(&self) -> &[PodPeer] {
        &self.known
    }

    pub fn is_known(&self) -> bool {
        self.is_known
    }

    /// Gives the Pod's first container the time to learn which peers exist already. Cancel-safe.
    pub async fn wait_for_first(&mut self, client: &Client, pod: &Pod) {
        if !self.were_awaited && !self.is_known {
            // On a timeout, the file is rewritten when they arrive.
            tokio::time::timeout(FIRST_WITHIN, self.change(client, pod)).await.ok();
        }
        self.were_awaited = true;
    }

    /// Waits for the next list. Cancel-safe.
    pub async fn change(&mut self, client: &Client, pod: &Pod) {
        let mut backoff = RETRY;
        loop {
            // Boxed: a worker without peers must not have room for it.
            match Box::pin(self.next(client, pod)).await {
                Ok(Some(told)) => return self.take(told),
                Ok(None) => {}
                Err(error) => tracing::debug!(%error, "cannot update a Pod's peer addresses"),
            }
            self.stream = None;
            tokio::time::sleep(backoff.fail_with_jitter(rand::random())).await;
        }
    }

    async fn next(&mut self, client: &Client, pod: &Pod) -> Result<Option<Vec<PodPeer>>, Error> {
        let stream = match &mut self.stream {
            Some(stream) => stream,
            closed => {
                let metadata = pod.metadata.clone().unwrap_or_default();
                let _place = PLACES.acquire().await.expect("the semaphore is never closed");
                let answers = client.peers(&metadata.namespace, &metadata.name).await?;
                closed.insert(Box::new(Following { answers, _place }))
            }
        };
        stream.answers.next().await
    }

    /// Whoever was known keeps its place. So a list that grows is the old one with more at its end, and a program that is just reading
    /// `/etc/hosts`, piece by piece, misses nobody.
    fn take(&mut self, told: Vec<PodPeer>) {
        self.is_known = true;
        let mut new: HashSet<PodPeer> = told.iter().cloned().collect();
        self.known.retain(|peer| new.remove(peer));
        self.known.extend(told.into_iter().filter(|peer| new.remove(peer)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_was_known_keeps_its_place() {
        let mut peers = Peers::default();
        let mut after = |told: &[&str]| {
            peers.take(told.iter().map(|name| PodPeer { hostname: name.to_string(), ip: String::new() }).collect());
            peers.known.iter().map(|peer| peer.hostname.as_str()).collect::<String>()
        };
        assert_eq!(after(&["b", "d"]), "bd");
        assert_eq!(after(&["a", "b", "c", "c", "d"]), "bdac");
        assert_eq!(after(&["a", "c", "d"]), "dac");
    }
}
