//! A server joins: it is added to the store as a learner, and the store's leader promotes it when it has caught up.

use std::time::Duration;

use api::field::quote;
use api::status::{self, StatusError};
use apiserver_core::storage::client::{self, unavailable};
use http::Uri;
use pki::join_token::Kind;
use proto::etcdserverpb::Member;
use proto::raftsman_v1::{JoinServerRequest, JoinServerResponse};

use super::record::Reservation;
use super::{Joins, conflict, failpoint, members, taken, tokens, unmanaged};
use crate::services::certificates::{Manager, keyring};

/// How long the new server's peer port may take to accept a connection.
const DIAL_TIMEOUT: Duration = Duration::from_secs(5);
const ATTEMPT_MIN: usize = 32;

/// What a request does to the membership.
#[derive(Debug, PartialEq, Eq)]
enum Plan {
    /// An earlier request has added this member.
    Resume(u64),
    /// Add a member, after removing these leftovers of interrupted joins.
    Add { remove: Vec<u64> },
}

impl Joins {
    pub(crate) async fn join_server(&self, request: &JoinServerRequest) -> Result<JoinServerResponse, StatusError> {
        self.keyring()?;
        // Only the holder of a token may wait for the lock. Its reservation is read again afterwards.
        self.authenticate(&request.token, Kind::Server).await?;
        let peer = validate(request, apiserver_core::storage::version::current(&self.registry.caches))?;
        apiserver_core::auth::audit::name(&request.name);
        let _turn = self.server_joins.lock().await;
        let token = self.authenticate(&request.token, Kind::Server).await?;
        let (holder, members) = (tokens::hash(&request.attempt), self.members().await?);
        let mut earlier = token.reservation(&holder).cloned();
        let was_removed = |earlier: &mut Reservation| {
            earlier.member_id != 0 && !members.iter().any(|member| member.id == earlier.member_id)
        };
        if earlier.take_if(was_removed).is_some() {
            self.settle(&token.id, &holder).await?;
        }
        if earlier.is_none() && token.is_used_up() {
            return Err(tokens::used_up(&token));
        }
        let manager = Manager { registry: self.registry.clone(), state: self.certificates.clone() };
        let member_id = match plan(&members, earlier.as_ref(), &request.name, &request.peer_url)? {
            Plan::Resume(id) => id,
            Plan::Add { remove } => {
                keyring::change(&manager, |keyring| keyring::require_settled(keyring)).await?;
                require_reachable(&peer, &members).await?;
                let (name, peer_url) = (request.name.clone(), request.peer_url.clone());
                let wanted = Reservation { holder, name, peer_url, member_id: 0 };
                self.remove_leftovers(&token.id, earlier.unwrap_or_else(|| wanted.clone()), &remove).await?;
                self.add(&token.id, wanted).await?
            }
        };
        let members = self.members().await?.into_iter().map(members::shown).collect();
        // Only now: a rotation of the cluster key waits for every member.
        let (keyring, key) = (self.keyring()?, self.certificates.cluster_keys().current().ok_or_else(unmanaged)?);
        let keyring = keyring.seal(&key).map_err(status::internal_error)?;
        Ok(JoinServerResponse { member_id, members, cluster_key: key.to_text(), keyring })
    }

    async fn remove_leftovers(&self, token: &str, earlier: Reservation, ids: &[u64]) -> Result<(), StatusError> {
        for id in ids {
            // Without the ID, a repeated request does not mistake this removal for an operator's.
            self.reserve(token, Reservation { member_id: 0, ..earlier.clone() }).await?;
            client::membership::remove(self.registry.committer.storage(), *id)
                .await
                .map_err(|error| unavailable(&error))?;
        }
        Ok(())
    }

    async fn add(&self, token: &str, wanted: Reservation) -> Result<u64, StatusError> {
        self.reserve(token, wanted.clone()).await?;
        failpoint("join-server-reserved");
        let member_id = match client::membership::add(self.registry.committer.storage(), &wanted.peer_url).await {
            Ok(id) => id,
            Err(error) if members::is_quorum_refusal(&error) => {
                self.release(token, &wanted.holder).await;
                return Err(too_few_members(&self.members().await?));
            }
            Err(error) => return Err(unavailable(&error)),
        };
        failpoint("join-server-added");
        tracing::info!(server = wanted.name, peer_url = wanted.peer_url, token, "a server is joining");
        self.reserve(token, Reservation { member_id, ..wanted }).await?;
        Ok(member_id)
    }
}

/// Returns the peer URL.
fn validate(request: &JoinServerRequest, cluster_version: u32) -> Result<Uri, StatusError> {
    let JoinServerRequest { name, peer_url, attempt, max_cluster_version, .. } = request;
    if let Some(problem) = api::names::dns_subdomain(name).first() {
        return Err(status::bad_request(format!("invalid server name {}: {problem}", quote(name))));
    }
    if attempt.len() < ATTEMPT_MIN {
        return Err(status::bad_request(format!("`attempt` must have at least {ATTEMPT_MIN} random characters")));
    }
    if *max_cluster_version < cluster_version {
        return Err(conflict(format!(
            "the cluster is at version {cluster_version}, but server {name} supports only version \
             {max_cluster_version}; start it with the release that the other servers run, and without \
             --max-cluster-version"
        )));
    }
    let is_bare = |uri: &Uri| {
        uri.host().zip(uri.port()).is_some_and(|(host, port)| *peer_url == format!("https://{host}:{port}"))
    };
    let invalid = || status::bad_request(format!("invalid peer URL {}: expected https://HOST:PORT", quote(peer_url)));
    peer_url.parse().ok().filter(is_bare).ok_or_else(invalid)
}

/// A member publishes its client URL when it first catches up. Until then it has never served.
fn is_unfinished(member: &Member) -> bool {
    member.client_urls.is_empty()
}

fn plan(members: &[Member], earlier: Option<&Reservation>, name: &str, peer_url: &str) -> Result<Plan, StatusError> {
    if let Some(earlier) = earlier
        && earlier.member_id != 0
        && (earlier.name == name && earlier.peer_url == peer_url)
    {
        return Ok(Plan::Resume(earlier.member_id));
    }
    let is_at = |member: &Member, url: &str| member.peer_urls.iter().any(|own| own == url);
    let is_leftover = |member: &&Member| {
        is_unfinished(member)
            && (is_at(member, peer_url) || earlier.is_some_and(|earlier| is_at(member, &earlier.peer_url)))
    };
    let (leftovers, others): (Vec<&Member>, Vec<&Member>) = members.iter().partition(is_leftover);
    for member in others {
        let existing = members::reference(member);
        let replace = format!("or, to replace it, remove it first (raftsman member remove {existing})");
        if member.name == name {
            return Err(taken(format!("server {name} already exists; choose another --name, {replace}")));
        }
        if is_at(member, peer_url) {
            return Err(taken(format!(
                "server {existing} already has the peer URL {peer_url}; choose another --advertise-address, {replace}"
            )));
        }
        if earlier.is_some_and(|earlier| earlier.member_id == member.id) {
            return Err(taken(format!(
                "this data directory has already joined as server {existing}; start it with its original --name and \
                 address, {replace}"
            )));
        }
        if member.peer_urls.is_empty() {
            return Err(conflict(format!(
                "server {existing} has no peer port, so no server can join it; restart it with --advertise-address"
            )));
        }
    }
    Ok(Plan::Add { remove: leftovers.iter().map(|member| member.id).collect() })
}

/// A member that the others cannot reach never catches up, and blocks later joins until it is removed.
async fn require_reachable(peer: &Uri, members: &[Member]) -> Result<(), StatusError> {
    let address = peer.authority().map_or("", |authority| authority.as_str());
    let unreachable = |reason: &dyn std::fmt::Display| {
        conflict(format!(
            "the cluster cannot connect to this server at {address}: {reason}; set --advertise-address to an address \
             that the other servers can reach, and open the port"
        ))
    };
    let urls = members.iter().flat_map(|member| &member.peer_urls);
    if is_loopback(peer) && !urls.filter_map(|url| url.parse().ok()).any(|url| is_loopback(&url)) {
        return Err(unreachable(&"it is a loopback address"));
    }
    match tokio::time::timeout(DIAL_TIMEOUT, tokio::net::TcpStream::connect(address)).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) => Err(unreachable(&error)),
        Err(_) => Err(unreachable(&"the connection timed out")),
    }
}

fn is_loopback(url: &Uri) -> bool {
    url.host().is_some_and(api::browser::is_loopback)
}

fn too_few_members(members: &[Member]) -> StatusError {
    status::service_unavailable(match members.iter().find(|member| is_unfinished(member)) {
        Some(member) => format!(
            "the server at {} has not finished joining; wait for it, or remove it (raftsman member remove {})",
            member.peer_urls.join(","),
            members::reference(member)
        ),
        None => "too few servers are running to add another; start those that are down, or remove them first \
                 (raftsman member list, raftsman member remove NAME)"
            .to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64, name: &str, host: &str, has_served: bool) -> Member {
        let client_urls = if has_served { vec![format!("https://{host}:2379")] } else { Vec::new() };
        Member { id, name: name.into(), peer_urls: vec![url(host)], client_urls, ..Default::default() }
    }

    fn url(host: &str) -> String {
        format!("https://{host}:2380")
    }

    #[test]
    fn a_repeated_join_resumes_or_replaces_its_own_member() {
        let members = [member(1, "a", "h1", true), member(2, "", "h2", false)];
        let earlier =
            |member_id| Reservation { name: "b".into(), peer_url: url("h2"), member_id, ..Default::default() };
        let replace = || Plan::Add { remove: vec![2] };
        for (earlier, name, host, expected) in [
            (Some(earlier(2)), "b", "h2", Plan::Resume(2)),
            (Some(earlier(2)), "b", "h3", replace()),
            (Some(earlier(2)), "c", "h2", replace()),
            (Some(earlier(0)), "b", "h3", replace()),
            (None, "b", "h2", replace()),
            (None, "c", "h3", Plan::Add { remove: Vec::new() }),
        ] {
            assert_eq!(
                plan(&members, earlier.as_ref(), name, &url(host)).unwrap(),
                expected,
                "{earlier:?} {name} {host}"
            );
        }
    }

    #[test]
    fn a_member_that_has_served_is_never_replaced() {
        let members = [member(1, "a", "h1", true), member(2, "b", "h2", true)];
        let earlier = Reservation { name: "b".into(), peer_url: url("h2"), member_id: 2, ..Default::default() };
        for (earlier, name, host, expected) in [
            (None, "b", "h3", "server b already exists"),
            (None, "c", "h2", "server b already has the peer URL"),
            (Some(&earlier), "c", "h3", "already joined as server b"),
        ] {
            let error = plan(&members, earlier, name, &url(host)).unwrap_err();
            assert!(error.message().contains(expected), "{error}");
        }
    }
}
