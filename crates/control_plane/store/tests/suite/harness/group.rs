//! Groups of real stores in this process. Their peer ports are in mutual TLS, and each member has a directory of its own.

use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use proto::etcdserverpb::cluster_client::ClusterClient;
use proto::etcdserverpb::kv_client::KvClient;
use proto::etcdserverpb::lease_client::LeaseClient;
use proto::etcdserverpb::maintenance_client::MaintenanceClient;
use proto::etcdserverpb::{
    Member as Listed, MemberAddRequest, MemberListRequest, MemberPromoteRequest, MemberRemoveRequest,
    MemberUpdateRequest, PutRequest, RangeRequest, StatusRequest, StatusResponse,
};
use store::{Join, PeerTls, Peers};
use tempfile::TempDir;
use tests::process::free_port;
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, SemaphorePermit, oneshot};
use tonic::Status;
use tonic::transport::Channel;

use super::certificates::Authority;
use super::{PATIENCE, Process, eventually};

/// More groups at once than this would depose each other's leaders on a small machine.
static TURNS: Semaphore = Semaphore::const_new(2);
/// Signs the certificates of all members.
pub static AUTHORITY: LazyLock<Authority> = LazyLock::new(Authority::new);

/// A member: what outlives its process, and the process while it runs.
pub struct Member {
    pub name: String,
    pub dir: TempDir,
    pub peer: SocketAddr,
    /// The way to its client port, also over a restart.
    pub channel: Channel,
    client: SocketAddr,
    tls: PeerTls,
    snapshot_entries: u64,
    running: Option<Process>,
}

/// Draws an address that nobody listens at.
pub fn address() -> SocketAddr {
    ([127, 0, 0, 1], free_port()).into()
}

impl Member {
    pub async fn new(name: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (peer, client) = (address(), address());
        let endpoint = Channel::from_shared(format!("http://{client}")).unwrap().timeout(PATIENCE);
        let tls = AUTHORITY.issue(&dir.path().join("pki"), &format!("raftsman-peer:{name}"));
        let channel = endpoint.connect_lazy();
        Self { name: name.into(), dir, peer, channel, client, tls, snapshot_entries: 0, running: None }
    }

    pub fn data(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    pub fn url(&self) -> String {
        format!("https://{}", self.peer)
    }

    /// The entry of `--initial-cluster`.
    pub fn entry(&self) -> (String, String) {
        (self.name.clone(), self.url())
    }

    /// Begins to run; the answer tells when it serves.
    pub async fn launch(&mut self, initial: &[(String, String)], join: Join) -> oneshot::Receiver<store::Ready> {
        let listener = listen(self.peer).await;
        let own = initial.iter().find(|(name, _)| *name == self.name);
        let advertise = vec![own.map_or_else(|| self.url(), |(_, url)| url.clone())];
        let peers = Peers { listener, tls: Some(self.tls.clone()), advertise, initial: initial.to_vec(), join };
        self.run(Some(peers)).await
    }

    /// Begins to run without a peer port.
    pub async fn launch_alone(&mut self) -> oneshot::Receiver<store::Ready> {
        self.run(None).await
    }

    async fn run(&mut self, peers: Option<Peers>) -> oneshot::Receiver<store::Ready> {
        let config = store::Config {
            name: self.name.clone(),
            data_dir: self.data(),
            snapshot_entries: self.snapshot_entries,
            peers,
            ..Default::default()
        };
        let (process, ready) = Process::start(config, listen(self.client).await);
        self.running = Some(process);
        ready
    }

    /// Runs and serves.
    pub async fn start(&mut self, initial: &[(String, String)], join: Join) -> store::Ready {
        let ready = self.launch(initial, join).await;
        if let Ok(ready) = tokio::time::timeout(PATIENCE, ready).await.expect("ready in time") {
            return ready;
        }
        let reason = self.refusal().await;
        panic!("{} ended: {reason}", self.name);
    }

    /// Must end by itself; why.
    pub async fn refused(&mut self, initial: &[(String, String)], join: Join) -> String {
        let _ready = self.launch(initial, join).await;
        self.refusal().await
    }

    /// Why it ended by itself.
    pub async fn refusal(&mut self) -> String {
        self.running.take().expect("it runs").end().await.expect_err("a refusal").to_string()
    }

    /// Stops it as SIGTERM does, if it runs.
    pub async fn stop(&mut self) {
        if let Some(process) = self.running.take() {
            process.stop().await.expect("a clean end");
        }
    }

    /// Everything is gone, as after a new disk.
    pub fn wipe(&self) {
        std::fs::remove_dir_all(self.data()).unwrap();
    }

    pub fn kv(&self) -> KvClient<Channel> {
        KvClient::new(self.channel.clone())
    }

    pub fn lease(&self) -> LeaseClient<Channel> {
        LeaseClient::new(self.channel.clone())
    }

    pub fn maintenance(&self) -> MaintenanceClient<Channel> {
        MaintenanceClient::new(self.channel.clone())
    }

    fn cluster(&self) -> ClusterClient<Channel> {
        ClusterClient::new(self.channel.clone())
    }

    pub async fn status(&self) -> Result<StatusResponse, Status> {
        Ok(self.maintenance().status(StatusRequest {}).await?.into_inner())
    }

    pub async fn id(&self) -> u64 {
        self.status().await.unwrap().header.unwrap().member_id
    }

    /// Writes; answers the revision.
    pub async fn put(&self, key: &str, value: &str) -> Result<i64, Status> {
        let put = PutRequest { key: key.to_owned().into(), value: value.to_owned().into(), ..Default::default() };
        Ok(self.kv().put(put).await?.into_inner().header.unwrap().revision)
    }

    /// Waits until a write through this member is acknowledged.
    pub async fn writes(&self, key: &str) {
        eventually(async || self.put(key, "x").await).await;
    }

    /// The value of a key, as the group has it.
    pub async fn get(&self, key: &str) -> Result<Option<String>, Status> {
        self.read(key, false).await
    }

    /// The value of a key, as this member has it.
    pub async fn held(&self, key: &str) -> Result<Option<String>, Status> {
        self.read(key, true).await
    }

    async fn read(&self, key: &str, serializable: bool) -> Result<Option<String>, Status> {
        let range = RangeRequest { key: key.to_owned().into(), serializable, ..Default::default() };
        let kvs = self.kv().range(range).await?.into_inner().kvs;
        Ok(kvs.first().map(|kv| String::from_utf8_lossy(&kv.value).into_owned()))
    }

    pub async fn members(&self) -> Result<Vec<Listed>, Status> {
        Ok(self.cluster().member_list(MemberListRequest { linearizable: true }).await?.into_inner().members)
    }

    pub async fn add(&self, url: &str, learner: bool) -> Result<Listed, Status> {
        let request = MemberAddRequest { peer_urls: vec![url.to_owned()], is_learner: learner };
        Ok(self.cluster().member_add(request).await?.into_inner().member.unwrap())
    }

    pub async fn remove(&self, id: u64) -> Result<(), Status> {
        self.cluster().member_remove(MemberRemoveRequest { id }).await.map(|_| ())
    }

    pub async fn update(&self, id: u64, url: &str) -> Result<(), Status> {
        let request = MemberUpdateRequest { id, peer_urls: vec![url.to_owned()] };
        self.cluster().member_update(request).await.map(|_| ())
    }

    pub async fn promote(&self, id: u64) -> Result<(), Status> {
        self.cluster().member_promote(MemberPromoteRequest { id }).await.map(|_| ())
    }
}

async fn listen(address: SocketAddr) -> TcpListener {
    // The port of the run before may take a moment to be free.
    eventually(async || TcpListener::bind(address).await).await
}

/// Entries of `--initial-cluster`.
pub fn plan(members: &[&Member]) -> Vec<(String, String)> {
    members.iter().map(|member| member.entry()).collect()
}

/// Three members: a, b, c.
pub struct Group {
    members: [Member; 3],
    _turn: SemaphorePermit<'static>,
}

impl Deref for Group {
    type Target = [Member];

    fn deref(&self) -> &[Member] {
        &self.members
    }
}

impl DerefMut for Group {
    fn deref_mut(&mut self) -> &mut [Member] {
        &mut self.members
    }
}

impl Group {
    /// Three that have not been started yet.
    pub async fn new() -> Self {
        let turn = TURNS.acquire().await.unwrap();
        Self { members: [Member::new("a").await, Member::new("b").await, Member::new("c").await], _turn: turn }
    }

    /// Three that have founded a group.
    pub async fn found() -> Self {
        Self::found_with(0).await
    }

    /// Three that have founded a group, with so many entries between two snapshots; 0 is the default.
    pub async fn found_with(snapshot_entries: u64) -> Self {
        let mut group = Self::new().await;
        group.iter_mut().for_each(|member| member.snapshot_entries = snapshot_entries);
        group.start().await;
        group
    }

    /// `--initial-cluster`.
    pub fn plan(&self) -> Vec<(String, String)> {
        self.iter().map(Member::entry).collect()
    }

    /// Starts all of them and waits until all serve.
    pub async fn start(&mut self) {
        let plan = self.plan();
        futures::future::join_all(self.iter_mut().map(|member| member.start(&plan, Join::New))).await;
    }

    /// Starts one again.
    pub async fn restart(&mut self, index: usize) -> store::Ready {
        let plan = self.plan();
        self.members[index].start(&plan, Join::New).await
    }

    /// Stops those that run.
    pub async fn stop(&mut self) {
        for member in self.iter_mut() {
            member.stop().await;
        }
    }

    /// Who leads, once one does.
    pub async fn leader(&self) -> usize {
        eventually(async || {
            for (index, member) in self.iter().enumerate().filter(|(_, member)| member.running.is_some()) {
                if let Ok(status) = member.status().await
                    && status.leader == status.header.unwrap().member_id
                {
                    return Ok(index);
                }
            }
            Err("nobody leads")
        })
        .await
    }

    /// One that runs and does not lead.
    pub async fn follower(&self) -> usize {
        let leader = self.leader().await;
        (0..3).find(|index| *index != leader && self.members[*index].running.is_some()).expect("a follower")
    }
}

/// Copies a folder.
pub fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        match entry.path().is_dir() {
            true => copy(&entry.path(), &target),
            false => drop(std::fs::copy(entry.path(), target).unwrap()),
        }
    }
}
