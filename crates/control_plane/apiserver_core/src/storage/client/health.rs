//! What the store reports about itself: its alarms, its cluster version and its members.

use std::collections::BTreeSet;
use std::time::Duration;

use proto::etcd::Alarm;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::cluster_client::ClusterClient;
use proto::etcdserverpb::maintenance_client::MaintenanceClient;
use tonic::{Response, Status};

use super::{READ_TIMEOUT, Repeat, Storage, in_time, is_away};

const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// The names of the alarms that affect this server: the cluster's, and LOWDISK of the member in this process. A store
/// that does not respond has none.
pub async fn alarms(storage: &Storage) -> BTreeSet<String> {
    let is_beside = storage.endpoints.home_is_here();
    let server = if is_beside { storage.endpoints.home() } else { storage.server() };
    let mut client = MaintenanceClient::new(server.line);
    let status = in_time(STATUS_TIMEOUT, client.status(pb::StatusRequest {})).await.unwrap_or_default();
    let names = status.errors.iter().filter_map(|error| Some(Alarm::parse(error)?.name));
    names.filter(|name| is_beside || *name != proto::LOW_DISK_ALARM).map(str::to_owned).collect()
}

/// The store's quota in bytes, or 0 if it reports none, as etcd before 3.6. `None` if the store does not respond.
pub async fn quota(storage: &Storage) -> Option<u64> {
    let mut client = MaintenanceClient::new(storage.server().line);
    match in_time(STATUS_TIMEOUT, client.status(pb::StatusRequest {})).await {
        Ok(status) => Some(u64::try_from(status.db_size_quota).unwrap_or(0)),
        Err(status) if is_away(&status) => None,
        // etcd may deny this call.
        Err(_) => Some(0),
    }
}

/// The used bytes of the store's quota, and that quota, which etcd before 3.6 reports as 0.
pub async fn space(storage: &Storage) -> Option<(u64, u64)> {
    let mut client = MaintenanceClient::new(storage.server().line);
    let status = in_time(STATUS_TIMEOUT, client.status(pb::StatusRequest {})).await.ok()?;
    // etcd's file does not shrink after deletions, but its free pages are used again. That matters only near the quota.
    let reuses_pages = status.db_size > status.db_size_quota / 2 && cluster_version(storage).await.ok()?.is_none();
    let used = if reuses_pages { status.db_size_in_use } else { status.db_size };
    used.try_into().ok().zip(status.db_size_quota.try_into().ok())
}

/// What Raftsman's store says about its cluster version.
#[derive(Debug)]
pub struct StoreVersion {
    pub version: u32,
    /// The members that keep it below the baseline, by name, or by hexadecimal ID if they have never started.
    pub held_back_by: Vec<String>,
}

impl StoreVersion {
    fn read(response: &Response<pb::MemberListResponse>) -> Option<StoreVersion> {
        let headers = response.metadata();
        let version = headers.get(proto::CLUSTER_VERSION_HEADER)?.to_str().ok()?.parse().ok()?;
        let ids = headers.get_all(proto::HELD_BACK_BY_HEADER).iter().filter_map(|id| id.to_str().ok()?.parse().ok());
        let name = |id: u64| {
            let named = response.get_ref().members.iter().find(|member| member.id == id && !member.name.is_empty());
            named.map_or_else(|| format!("{id:x}"), |member| member.name.clone())
        };
        Some(StoreVersion { version, held_back_by: ids.map(name).collect() })
    }
}

/// The store's cluster version; `None` if the store is etcd.
pub async fn cluster_version(storage: &Storage) -> Result<Option<u32>, Status> {
    Ok(store_version(storage).await?.map(|store| store.version))
}

/// `None` if the store is etcd.
pub async fn store_version(storage: &Storage) -> Result<Option<StoreVersion>, Status> {
    let call = |line| async move {
        let version = match ClusterClient::new(line).member_list(pb::MemberListRequest { linearizable: false }).await {
            Ok(response) => StoreVersion::read(&response),
            Err(status) if is_away(&status) => return Err(status),
            // etcd may deny this call.
            Err(_) => None,
        };
        Ok(Response::new(version))
    };
    storage.send("member_list", READ_TIMEOUT, Repeat::Always, call).await
}

/// The names of the store's members, as of now.
pub async fn member_names(storage: &Storage) -> Result<Vec<String>, Status> {
    let call =
        |line| async move { ClusterClient::new(line).member_list(pb::MemberListRequest { linearizable: true }).await };
    let list = storage.send("member_list", READ_TIMEOUT, Repeat::Always, call).await?;
    Ok(list.members.into_iter().map(|member| member.name).collect())
}
