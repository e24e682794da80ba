//! The health of each member of the store. Every member is asked for its own state, so this works without a quorum.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use connection_error::{Cause, Defect};
use futures::future::{join_all, select_ok};
use proto::etcd::Alarm;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::cluster_client::ClusterClient;
use proto::etcdserverpb::kv_client::KvClient;
use proto::etcdserverpb::maintenance_client::MaintenanceClient;
use proto::member_fault::MemberFault;
use proto::raftsman_v1::MemberHealth;
use tonic::Status;

use super::{Storage, StoreServer, in_time};

/// How long a member may take for one request. An election fits in.
const TIMEOUT: Duration = Duration::from_secs(4);

/// One member.
pub struct Member {
    pub health: MemberHealth,
    /// The connection to it; `None` if it does not respond.
    pub server: Option<StoreServer>,
    /// How many seconds its clock is ahead.
    pub clock_offset: Option<i64>,
    /// The alarms that it reports, its own and those of others.
    errors: Vec<String>,
}

impl Member {
    /// Whether it is a voter that has served a linearizable read.
    pub fn has_quorum(&self) -> bool {
        self.health.health == "healthy" && self.health.role != "learner"
    }
}

/// The members, sorted by name.
///
/// # Errors
/// If no known member responds. The source of that error is the error of the last call.
pub async fn probe(storage: &Storage) -> Result<Vec<Member>, Status> {
    let (via, listed) = match list(storage.server()).await {
        Ok(listed) => listed,
        Err(_) => select_ok(storage.endpoints.all().into_iter().map(|server| Box::pin(list(server)))).await?.0,
    };
    let via_id = listed.header.map_or(0, |header| header.member_id);
    let probes = listed.members.into_iter().map(|member| {
        // The member in this process may publish a URL that cannot be reached from here.
        let server = match member.client_urls.first() {
            _ if member.id == via_id => Ok(via.clone()),
            Some(url) => storage.endpoints.reach(url).map_err(|error| error.to_string()),
            None => Err("it has not published a client URL".to_owned()),
        };
        probe_one(storage, member, server)
    });
    let mut members = join_all(probes).await;
    // A member that is down may still have an alarm.
    let errors: BTreeSet<String> = members.iter().flat_map(|member| member.errors.clone()).collect();
    for member in &mut members {
        let alarms = errors.iter().filter_map(|error| Alarm::parse(error)).filter(|it| it.member == member.health.id);
        member.health.alarms = alarms.map(|alarm| alarm.name.to_owned()).collect();
    }
    members.sort_by(|a, b| a.health.name.cmp(&b.health.name));
    Ok(members)
}

/// Defragments the member in this process, if there is one.
///
/// # Errors
/// While it has not caught up.
pub async fn defragment_own(storage: &Storage) -> Result<(), Status> {
    if !storage.endpoints.home_is_here() {
        return Ok(());
    }
    let line = storage.endpoints.home().line;
    in_time(TIMEOUT, KvClient::new(line.clone()).range(crate::model::keys::nothing())).await?;
    // The revisions that replayed compactions have dropped are deleted in the background.
    tokio::time::sleep(Duration::from_secs(1)).await;
    MaintenanceClient::new(line).defragment(pb::DefragmentRequest {}).await?;
    tracing::info!("defragmented this member's database");
    Ok(())
}

/// Whether this process also runs a member of the store.
pub fn is_embedded(storage: &Storage) -> bool {
    storage.endpoints.home_is_here()
}

/// The fault that the member in this process reports, if there is such a member.
pub async fn own_fault(storage: &Storage) -> Option<MemberFault> {
    if !is_embedded(storage) {
        return None;
    }
    let mut cluster = ClusterClient::new(storage.endpoints.home().line);
    let listed = cluster.member_list(pb::MemberListRequest { linearizable: false }).await;
    MemberFault::read(listed.ok()?.metadata())
}

async fn list(server: StoreServer) -> Result<(StoreServer, pb::MemberListResponse), Status> {
    let mut cluster = ClusterClient::new(server.line.clone());
    match in_time(TIMEOUT, cluster.member_list(pb::MemberListRequest { linearizable: false })).await {
        Ok(listed) => Ok((server, listed)),
        Err(status) => {
            let mut named = Status::unavailable(format!("{}: {}", server.url, cause(&status)));
            named.set_source(Arc::new(status));
            Err(named)
        }
    }
}

async fn probe_one(storage: &Storage, member: pb::Member, server: Result<StoreServer, String>) -> Member {
    let role = match () {
        () if member.name.is_empty() => "unstarted",
        () if member.is_learner => "learner",
        () => "unknown",
    };
    let mut health = MemberHealth {
        id: member.id,
        name: member.name,
        role: role.to_owned(),
        health: "unreachable".to_owned(),
        client_urls: member.client_urls,
        ..MemberHealth::default()
    };
    let asked = match &server {
        Ok(server) => ask(server, member.is_learner, &mut health).await,
        Err(error) => Err(error.clone()),
    };
    match asked.and_then(|errors| Ok((errors, server?))) {
        Ok((errors, server)) => {
            let clock_offset = super::clock::offset(storage, &server).await;
            Member { health, server: Some(server), clock_offset, errors }
        }
        Err(error) => {
            let error = date_problem(storage, &member.peer_urls).await.unwrap_or(error);
            Member { health: MemberHealth { error, ..health }, server: None, clock_offset: None, errors: Vec::new() }
        }
    }
}

/// A member whose clock makes certificates invalid gets no quorum, and then serves only its peer port.
async fn date_problem(storage: &Storage, peer_urls: &[String]) -> Option<String> {
    let error = storage.endpoints.rejection(peer_urls.first()?).await?;
    let is_about_dates = Cause::of(&error).defect().is_some_and(Defect::is_about_dates);
    is_about_dates.then(|| format!("{error}; check its clock"))
}

/// Fills in what the member says about itself, and returns its list of errors.
async fn ask(server: &StoreServer, is_learner: bool, health: &mut MemberHealth) -> Result<Vec<String>, String> {
    let (mut kv, mut maintenance) = (KvClient::new(server.line.clone()), MaintenanceClient::new(server.line.clone()));
    // A learner serves only serializable reads.
    let read =
        in_time(TIMEOUT, kv.range(pb::RangeRequest { serializable: is_learner, ..crate::model::keys::nothing() }));
    let (read, response) = tokio::join!(read, tokio::time::timeout(TIMEOUT, maintenance.status(pb::StatusRequest {})));
    let response = response.map_err(|_| "no response")?.map_err(|status| cause(&status))?;
    let header = |name: &str| response.metadata().get(name).and_then(|value| value.to_str().ok());
    let status = response.get_ref();
    if status.header.as_ref().is_some_and(|header| header.member_id != health.id) {
        return Err("another member responds at its client URL".to_owned());
    }
    if health.role == "unknown" {
        health.role = if status.leader == health.id && read.is_ok() { "leader" } else { "follower" }.to_owned();
    }
    health.health = if read.is_ok() { "healthy" } else { "unhealthy" }.to_owned();
    health.revision = status.header.as_ref().map_or(0, |header| header.revision);
    health.release = header(proto::RELEASE_HEADER).unwrap_or_default().to_owned();
    health.cluster_version = header(proto::CLUSTER_VERSION_HEADER).and_then(|text| text.parse().ok()).unwrap_or(0);
    match MemberFault::read(response.metadata()) {
        // Unlike a network fault, this does not imply that the other members have a quorum. The member counts as down.
        Some(fault @ MemberFault::DiskHung) if read.is_err() => health.error = fault.to_string(),
        Some(fault) => health.problem = fault.to_string(),
        None => {}
    }
    health.database_bytes = status.db_size;
    Ok(status.errors.clone())
}

/// The innermost reason, such as "Connection refused".
fn cause(status: &Status) -> String {
    let innermost = std::error::Error::source(status).map(connection_error::root);
    innermost.map_or_else(|| status.message().to_owned(), ToString::to_string)
}
