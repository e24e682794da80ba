//! Keeps the server running and its files current for as long as Pods need it.

use std::fs::{self, File};
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use api::cluster_dns::{API_PROXY_PORT, DNS_PORT};
use client::Client;
use pacing::Complaint;
use tokio::net::UnixStream;
use tokio::process::Command;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until};

use super::containers::Containers;
use super::control::{self, Build, Connection};
use super::error::Error;
use super::sockets::{self, LOOPBACK_DNS_PORT, Socket, Transport};
use super::state::{self, ApiServer, Config, PodNetwork};
use super::zone::{Zone, ZoneCache};
use crate::cluster_view::ClusterView;

const TICK: Duration = Duration::from_secs(1);
/// On the Pod network, each round of probes reconciles too.
const PROBED_TICK: Duration = Duration::from_secs(10);
/// The server is stopped if no container has started for this long and none runs.
const IDLE_AFTER: Duration = Duration::from_secs(30);
/// A port that another program holds is not tried more often, so that we do not take it while that program restarts.
const BIND_RETRY: Duration = Duration::from_secs(60);
/// Changes of Services are coalesced for at least this long. A Pod's start does not wait for it.
const PAUSE: Duration = Duration::from_millis(20);

#[derive(Clone, Debug)]
pub struct Settings {
    /// An executable that calls `server::main` when its `argv[0]` is `server::PROCESS_NAME`.
    pub program: PathBuf,
    /// Names the node's resolvers.
    pub resolv_conf: PathBuf,
    /// Whether cluster DNS may bind ports 53 and 443 on a loopback address.
    pub loopback: bool,
}

/// Asks for a server that has the latest view.
pub struct Request {
    /// `None`: the Pod needs the loopback address.
    pub pod_network: Option<PodNetwork>,
    /// Carries the loopback address, if the server listens there.
    pub response: oneshot::Sender<Result<Option<Ipv4Addr>, Error>>,
}

pub struct Supervisor<'a> {
    data_dir: &'a Path,
    directory: PathBuf,
    settings: &'a Settings,
    client: &'a Client,
    view: &'a ClusterView,
    zones: &'a ZoneCache,
    build: Build,
    config: Config,
    written_config: Option<Config>,
    written_zone: Option<Arc<Zone>>,
    /// The server has not read the latest files.
    is_stale: bool,
    sockets: Vec<Socket>,
    server: Option<Connection>,
    /// The server is of another build, or lacks a socket.
    must_replace: bool,
    idle_check_at: Instant,
    /// The network probes keep renewing this, which must not keep the loopback ports bound.
    pod_network_until: Instant,
    /// Set once binding the loopback address has failed.
    bind_retry_at: Option<Instant>,
}

impl<'a> Supervisor<'a> {
    /// Adopts the server that an earlier agent has left running.
    pub async fn recover(
        data_dir: &'a Path,
        settings: &'a Settings,
        client: &'a Client,
        view: &'a ClusterView,
        zones: &'a ZoneCache,
    ) -> Supervisor<'a> {
        let (directory, build) = (state::directory(data_dir), control::build_of(&settings.program));
        let mut config: Config = state::read(&directory, state::CONFIG).unwrap_or_default();
        config.resolv_conf.clone_from(&settings.resolv_conf);
        let (server, must_replace, sockets) = match Connection::open(&directory).await {
            Ok((server, running, sockets)) => (Some(server), running != build, sockets),
            Err(_) => (None, false, Vec::new()),
        };
        Supervisor {
            data_dir,
            directory,
            settings,
            client,
            view,
            zones,
            build,
            config,
            written_config: None,
            written_zone: None,
            is_stale: false,
            sockets,
            server,
            must_replace,
            idle_check_at: Instant::now(),
            pod_network_until: Instant::now(),
            bind_retry_at: None,
        }
    }

    /// Never returns.
    pub async fn run(mut self, requests: &mut mpsc::Receiver<Request>) {
        let (mut views, mut complaint) = (self.view.subscribe(), Complaint::default());
        let (mut tick_at, mut resume_at) = (Instant::now(), Instant::now());
        loop {
            let is_in_use = self.config.is_in_use();
            let changed = async {
                sleep_until(resume_at).await;
                views.changed().await
            };
            tokio::select! {
                Some(request) = requests.recv() => {
                    let result = self.serve(request.pod_network).await;
                    // The Pod may have been deleted.
                    request.response.send(result).ok();
                    continue;
                }
                () = exited(&mut self.server) => {
                    tracing::warn!(log = %self.directory.join(state::LOG).display(), "the cluster DNS process has exited");
                    self.server = None;
                    sleep_until(resume_at).await;
                }
                Ok(()) = changed, if is_in_use => {}
                () = sleep_until(tick_at), if is_in_use => self.stop_if_idle().await,
            }
            let began = Instant::now();
            let result = self.reconcile().await;
            // A large zone takes at most a fifth of a CPU.
            let pause = if result.is_ok() { (began.elapsed() * 4).clamp(PAUSE, TICK) } else { TICK };
            resume_at = Instant::now() + pause;
            if tick_at <= began || result.is_err() {
                let is_probed = result.is_ok() && began < self.pod_network_until;
                tick_at = Instant::now() + if is_probed { PROBED_TICK } else { TICK };
                if let Some(dropped) = state::take_dropped(&self.directory) {
                    tracing::warn!("cluster DNS has dropped {dropped}; lower the client's concurrency");
                }
            }
            match result {
                Err(error) if complaint.is_new(&error) => tracing::warn!(%error, "cannot update cluster DNS"),
                Err(_) => {}
                Ok(()) => complaint = Complaint::default(),
            }
        }
    }

    async fn serve(&mut self, pod_network: Option<PodNetwork>) -> Result<Option<Ipv4Addr>, Error> {
        let needed_until = if pod_network.is_some() { &mut self.pod_network_until } else { &mut self.idle_check_at };
        *needed_until = Instant::now() + IDLE_AFTER;
        if pod_network.is_some() {
            self.config.pod_network = pod_network;
        } else if !self.settings.loopback {
            return Ok(None);
        } else if self.config.loopback.is_none() && self.bind_retry_at.is_none_or(|at| Instant::now() >= at) {
            self.config.loopback = Some(sockets::loopback_address(rand::random()));
        }
        self.reconcile().await?;
        Ok(self.config.loopback)
    }

    async fn reconcile(&mut self) -> Result<(), Error> {
        // One listener's failure must not keep the other from being served.
        let bound = self.bind();
        if self.sockets.is_empty() {
            return bound;
        }
        // On a full disk, a server with the old files is better than none.
        let written = self.write().await;
        if self.is_stale
            && let Some(server) = &mut self.server
            && let Err(error) = server.command(control::LOAD).await
        {
            tracing::warn!(%error, "the cluster DNS process does not respond; starting another");
            self.server = None;
        }
        self.is_stale = false;
        if self.server.is_none() || self.must_replace {
            let log = self.directory.join(state::LOG);
            match self.spawn(&log).await {
                Ok(server) => self.replace(server).await,
                Err(source) => return written.and(Err(Error::Start { log, source })),
            }
        }
        bound.and(written)
    }

    /// Makes the sockets match the configuration.
    fn bind(&mut self) -> Result<(), Error> {
        let (loopback, gateway) = (self.config.loopback, self.config.pod_network.map(|network| network.gateway));
        self.sockets.retain(|socket| [loopback, gateway].contains(&Some(*socket.address.ip())));
        if let Some(ip) = loopback
            && let Err(error) =
                self.bind_all(ip, &[(LOOPBACK_DNS_PORT, Transport::Udp), (LOOPBACK_DNS_PORT, Transport::Tcp)])
        {
            if let (Error::Bind { address, source }, None) = (error, self.bind_retry_at) {
                tracing::info!(%address, error = %source, "cannot listen for DNS; Pods get Service names through /etc/hosts");
            }
            self.config.loopback = None;
            self.bind_retry_at = Some(Instant::now() + BIND_RETRY);
        }
        let ports = [(DNS_PORT, Transport::Udp), (DNS_PORT, Transport::Tcp), (API_PROXY_PORT, Transport::Tcp)];
        gateway.map_or(Ok(()), |ip| self.bind_all(ip, &ports))
    }

    /// Binds all that are missing, or none.
    fn bind_all(&mut self, ip: Ipv4Addr, ports: &[(u16, Transport)]) -> Result<(), Error> {
        let mut new = Vec::new();
        for &(port, transport) in ports {
            let address = SocketAddrV4::new(ip, port);
            if !self.sockets.iter().any(|socket| (socket.address, socket.transport) == (address, transport)) {
                new.push(Socket::bind(address, transport).map_err(|source| Error::Bind { address, source })?);
            }
        }
        self.must_replace |= !new.is_empty();
        self.sockets.append(&mut new);
        Ok(())
    }

    /// Without a view, the zone stays as it is.
    async fn write(&mut self) -> Result<(), Error> {
        self.config.api_servers = ApiServer::all(self.client);
        if self.written_config.as_ref() != Some(&self.config) {
            state::write(&self.directory, state::CONFIG, &self.config)?;
            (self.written_config, self.is_stale) = (Some(self.config.clone()), true);
        }
        let Some(zone) = self.view.current().map(|view| self.zones.get(&view)) else { return Ok(()) };
        if !self.written_zone.as_ref().is_some_and(|written| Arc::ptr_eq(written, &zone)) {
            let (directory, copy) = (self.directory.clone(), zone.clone());
            let write = move || state::write(&directory, state::ZONE, &*copy);
            threads::blocking(write).await.map_err(|_| Error::ShuttingDown)??;
            (self.written_zone, self.is_stale) = (Some(zone), true);
        }
        Ok(())
    }

    /// Returns when the new server is serving.
    async fn spawn(&self, log: &Path) -> io::Result<Connection> {
        let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
        // The last words of a server that has crashed stay until the file grows large.
        let is_large = fs::metadata(log).is_ok_and(|file| file.len() > 64 << 10);
        let log = if is_large { File::create(log) } else { File::options().create(true).append(true).open(log) };
        let mut child = {
            let mut command = Command::new(&self.settings.program);
            command.arg0(control::PROCESS_NAME).arg(self.data_dir).env_clear().current_dir("/").process_group(0);
            command.stdin(OwnedFd::from(theirs)).stdout(Stdio::null());
            command.stderr(log.map_or_else(|_| Stdio::null(), Stdio::from)).spawn()?
        };
        threads::spawn(async move { child.wait().await });
        ours.set_nonblocking(true)?;
        let mut server = Connection::new(UnixStream::from_std(ours)?);
        server.hand_over(&self.build, &self.sockets).await?;
        server.command(control::LOAD).await?;
        Ok(server)
    }

    async fn replace(&mut self, server: Connection) {
        tracing::debug!(addresses = ?self.sockets.iter().map(|socket| socket.address).collect::<Vec<_>>(), "cluster DNS is serving");
        self.must_replace = false;
        if let Some(mut previous) = self.server.replace(server) {
            // If this fails, it notices that its control socket has been replaced.
            previous.command(control::DRAIN).await.ok();
        }
    }

    async fn stop_if_idle(&mut self) {
        if Instant::now() < self.idle_check_at {
            return;
        }
        self.idle_check_at = Instant::now() + IDLE_AFTER;
        let mut containers = Containers::new(self.data_dir);
        if threads::blocking(move || containers.any_running()).await.unwrap_or(true) {
            return;
        }
        if Instant::now() < self.pod_network_until {
            self.must_replace |= self.config.loopback.take().is_some();
            return;
        }
        (self.config.loopback, self.config.pod_network, self.written_config) = (None, None, None);
        self.sockets.clear();
        stop(&self.directory, self.server.take()).await;
    }
}

/// Ends the server, and those that are still draining. The zone stays, for a container that restarts during an outage.
pub async fn stop(directory: &Path, server: Option<Connection>) {
    if let Some(mut server) = server {
        // If this fails, it notices that its control socket is gone.
        server.command(control::EXIT).await.ok();
    }
    for name in [state::CONTROL, state::CONFIG, state::LOOPBACK_PROXY] {
        fs::remove_file(directory.join(name)).ok();
    }
}

async fn exited(server: &mut Option<Connection>) {
    match server {
        Some(server) => while server.receive().await.is_some() {},
        None => std::future::pending().await,
    }
}
