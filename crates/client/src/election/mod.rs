//! Election: of all candidates for a claim one has it, and leads.
//!
//! The claim is a key in the store. It goes by itself when its lease is no longer renewed. The revision in which it was taken is
//! the epoch. A leader sends claim and epoch with all its writes (that is its fence), and the store refuses them once somebody
//! else has taken the claim. So a leader that notices late that it has lost the claim can do no harm, and a claim may be taken
//! away from a leader at any time.
//!
//! ```text
//!             free, or held and we are preferred
//!  Following ------------------------------------> Leading (renews at a third of the lease)
//!      ^                                              |
//!      +-- a later epoch seen, renewal refused, ------+
//!          or a whole lease without a renewal
//! ```
//!
//! A leader goes on while a server does not answer, or is behind. It stops only when it sees a later epoch, when a renewal is
//! refused, or when its lease has ended.
//!
//! A follower may find the claim under its own name: the answer that gave it the claim was lost, or it had given the claim up too
//! early. Nobody renews such a claim, so the follower takes it again, in a new epoch. If another process runs under the same
//! name, that one just loses the claim.

mod mirror;

use std::time::Duration;

use http::uri::PathAndQuery;
use proto::raftsman_v1::{
    ClaimRequest, ClaimResponse, ElectionWatchRequest, ElectionWatchResponse, Fence, ReleaseRequest, ReleaseResponse,
    RenewRequest, RenewResponse,
};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::client::{Client, Stream};
use crate::error::Error;
use crate::servers::Server;

const RETRY: Duration = Duration::from_millis(500);
/// Whoever has lost the claim waits so long before taking it away again: if two are preferred at once, each gets something done.
const STEAL_BACK_AFTER: Duration = Duration::from_secs(1);
/// How long giving the claim up may hold up a stop.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// What to run for.
#[derive(Clone, Debug)]
pub struct Candidacy {
    /// The claim: `controllers`, `scheduler`.
    pub claim: String,
    /// Who we are, for people to read. No other candidate may have this name.
    pub holder: String,
    /// Seconds after which the store gives up a claim that is not renewed; 2 to 60.
    pub lease_seconds: i32,
}

/// Runs for a claim until `shutdown`, then gives it up.
///
/// The receiver has the fence while we lead, and None otherwise. While `prefer` is true, the claim is taken away from whoever
/// has it.
pub fn run(
    client: Client,
    candidacy: Candidacy,
    prefer: watch::Receiver<bool>,
    shutdown: CancellationToken,
) -> (watch::Receiver<Option<Fence>>, tokio::task::JoinHandle<()>) {
    let fence = watch::Sender::new(None);
    let receiver = fence.subscribe();
    let now = Instant::now();
    let elector = Elector { client, candidacy, prefer, fence, steal_after: now, lead_until: now };
    (receiver, tokio::spawn(elector.run(shutdown)))
}

struct Elector {
    client: Client,
    candidacy: Candidacy,
    prefer: watch::Receiver<bool>,
    fence: watch::Sender<Option<Fence>>,
    /// Until then another's claim is respected.
    steal_after: Instant,
    /// Until then the claim is ours, unless somebody took it away: the last renewal was sent one lease before.
    lead_until: Instant,
}

impl Elector {
    async fn run(mut self, shutdown: CancellationToken) {
        while let Some(()) = shutdown.run_until_cancelled(self.run_once()).await {
            tokio::select! {
                () = tokio::time::sleep(RETRY) => {}
                () = shutdown.cancelled() => {}
            }
        }
        let held = self.fence.send_replace(None);
        if let Some(fence) = held {
            let path = path("Release");
            let request = ReleaseRequest { claim: fence.claim, epoch: fence.epoch };
            let release = self.client.call::<_, ReleaseResponse>(path, request);
            match tokio::time::timeout(RELEASE_TIMEOUT, release).await {
                Ok(Ok(_)) => tracing::info!(claim = %self.candidacy.claim, "released the leader lock"),
                Ok(Err(error)) => {
                    tracing::warn!(claim = %self.candidacy.claim, %error, "cannot release the leader lock")
                }
                Err(_) => tracing::warn!(claim = %self.candidacy.claim, "timed out releasing the leader lock"),
            }
        }
    }

    /// One watch of the claim, for as long as it goes well.
    async fn run_once(&mut self) {
        let request = ElectionWatchRequest { claim: self.candidacy.claim.clone() };
        let server = self.client.server();
        // Nothing is renewed before it is open, so this must not take long.
        let opening = self.client.stream::<_, ElectionWatchResponse>(path("Watch"), request);
        let opened = match tokio::time::timeout(self.lease() / 3, opening).await {
            Ok(opened) => opened,
            Err(_) => Err(self.unanswered(&server)),
        };
        let stream = match opened {
            Ok(stream) => stream,
            Err(error) => {
                tracing::warn!(claim = %self.candidacy.claim, %error, "cannot watch the leader lock");
                return self.hold_without_watch().await;
            }
        };
        if let Err(error) = self.compete(stream).await {
            tracing::warn!(claim = %self.candidacy.claim, %error, "leader election failed; retrying");
        }
    }

    /// Follows the claim's holder, takes the claim when we may, and renews it while it is ours.
    async fn compete(&mut self, mut stream: Stream<ElectionWatchResponse>) -> Result<(), Error> {
        // A server that is behind may still tell of holders before us: those are no news.
        let mut holder = self.fence.borrow().as_ref().map(|fence| self.ours(fence.epoch)).unwrap_or_default();
        let mut known = false;
        // The watch's last word.
        let mut told = ElectionWatchResponse::default();
        let mut renew_at = Instant::now();
        // A `prefer` whose sender is gone never changes again.
        let mut prefer_open = true;
        loop {
            let ours = self.fence.borrow().clone();
            match ours {
                Some(fence) if known && fence.epoch != holder.epoch => {
                    self.lost("another candidate acquired the leader lock")
                }
                None if known && self.may_take(&holder) => {
                    if let Some(epoch) = self.claim(holder.epoch).await? {
                        holder = self.ours(epoch);
                        renew_at = Instant::now() + self.lease() / 3;
                    } else {
                        // Somebody was faster: the watch is about to say who.
                        known = false;
                    }
                }
                _ => {}
            }
            let leading = self.fence.borrow().is_some();
            tokio::select! {
                next = stream.next() => match next?.inspect(|next| told = next.clone()) {
                    // Either a server that is behind tells of the time before us, or we have lost the claim: a renewal shows
                    // which.
                    Some(next) if leading && next.holder.is_empty() => renew_at = Instant::now(),
                    Some(next) if leading && next.epoch < holder.epoch => {}
                    Some(next) => {
                        holder = next;
                        known = true;
                    }
                    None => return Ok(()),
                },
                () = tokio::time::sleep_until(self.steal_after), if !leading && self.steal_after > Instant::now() => {}
                changed = self.prefer.changed(), if prefer_open => prefer_open = changed.is_ok(),
                () = tokio::time::sleep_until(renew_at), if leading => {
                    renew_at = self.renew().await;
                    if self.fence.borrow().is_none() {
                        // The watch may have told before that the claim is free, and it tells nothing twice.
                        (holder, known) = (told.clone(), true);
                    }
                }
            }
        }
    }

    /// The watch can't be had: whoever leads goes on for as long as the lease lasts.
    async fn hold_without_watch(&mut self) {
        if self.fence.borrow().is_some() {
            self.renew().await;
        }
    }

    /// Takes the claim if it is free or held under `seen_epoch`; the new epoch when it is ours.
    async fn claim(&mut self, seen_epoch: i64) -> Result<Option<i64>, Error> {
        let request = ClaimRequest {
            claim: self.candidacy.claim.clone(),
            holder: self.candidacy.holder.clone(),
            lease_seconds: self.candidacy.lease_seconds,
            steal_epoch: seen_epoch,
        };
        let (asked_at, server) = (Instant::now(), self.client.server());
        let asking = self.client.call::<_, ClaimResponse>(path("Claim"), request);
        // An answer that comes after the lease has ended is worth nothing.
        let answer = match tokio::time::timeout(self.lease(), asking).await {
            Ok(answer) => answer?,
            Err(_) => return Err(self.unanswered(&server)),
        };
        if !answer.won {
            return Ok(None);
        }
        tracing::info!(claim = %self.candidacy.claim, epoch = answer.epoch, "leading");
        self.lead_until = asked_at + self.lease();
        let fence = Fence { claim: self.candidacy.claim.clone(), epoch: answer.epoch };
        tokio::spawn(mirror::write(self.client.clone(), self.candidacy.clone(), fence.clone()));
        self.fence.send_replace(Some(fence));
        Ok(Some(answer.epoch))
    }

    /// Renews the claim, or gives it up for lost; answers when to do so again.
    async fn renew(&mut self) -> Instant {
        let asked_at = Instant::now();
        match self.ask_renewal().await {
            Ok(()) => {
                self.lead_until = asked_at + self.lease();
                return asked_at + self.lease() / 3;
            }
            // No answer, or one of a server that has none of its store.
            Err(error) if error.is_unreachable() || error.is_servers_fault() => {
                tracing::warn!(claim = %self.candidacy.claim, %error, "cannot renew the leader lock");
                if Instant::now() >= self.lead_until {
                    self.lost("the lease expired before it was renewed");
                }
            }
            Err(error) => self.lost(&error.to_string()),
        }
        Instant::now() + RETRY
    }

    /// Asks one server alone: if no answer comes, we know which server to leave.
    async fn ask_renewal(&self) -> Result<(), Error> {
        let epoch = self.fence.borrow().as_ref().map_or(0, |fence| fence.epoch);
        let request = RenewRequest { claim: self.candidacy.claim.clone(), epoch };
        let server = self.client.server();
        let renewal = self.client.call_on::<_, RenewResponse>(&server, path("Renew"), request);
        // A call that hangs must not outlive the lease.
        match tokio::time::timeout(self.lease() / 3, renewal).await {
            Ok(answer) => answer.map(|_| ()),
            Err(_) => Err(self.unanswered(&server)),
        }
    }

    /// The error of a call that took too long; others are tried from now on.
    fn unanswered(&self, server: &Server) -> Error {
        self.client.move_on(server);
        Error::timeout(&server.url)
    }

    /// The claim as the watch tells it while we hold it.
    fn ours(&self, epoch: i64) -> ElectionWatchResponse {
        ElectionWatchResponse { holder: self.candidacy.holder.clone(), epoch }
    }

    /// It is free, or we are preferred, or it is under our own name, so nobody renews it.
    fn may_take(&self, holder: &ElectionWatchResponse) -> bool {
        let steals = || *self.prefer.borrow() || holder.holder == self.candidacy.holder;
        holder.holder.is_empty() || (Instant::now() >= self.steal_after && steals())
    }

    fn lost(&mut self, why: &str) {
        self.steal_after = Instant::now() + STEAL_BACK_AFTER;
        tracing::warn!(claim = %self.candidacy.claim, why, "no longer leading");
        self.fence.send_replace(None);
    }

    fn lease(&self) -> Duration {
        Duration::from_secs(u64::try_from(self.candidacy.lease_seconds).unwrap_or(2).max(2))
    }
}

fn path(method: &str) -> PathAndQuery {
    format!("/raftsman.v1.ElectionService/{method}").parse().expect("methods are identifiers")
}
