//! The server's life: it takes its sockets from the agent, obeys that agent and its successors, and exits when nobody needs it.

use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use api::cluster_dns::API_PROXY_PORT;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use tokio::net::{UnixListener, UnixStream};
use tokio_util::task::TaskTracker;

use super::shared::Shared;
use super::{drops, listeners, proxy};
use crate::dns::containers::Containers;
use crate::dns::control::{self, Build, Connection};
use crate::dns::sockets::{LOOPBACK_PROXY_PORT, Socket, Transport};
use crate::dns::state;

const TICK: Duration = Duration::from_millis(250);
/// Limits the lines in the agent's log.
const REPORT_DROPS_EVERY: Duration = Duration::from_secs(10);
/// While an agent gives the orders and no loopback port has to be taken over.
const SUPERVISED_TICK: Duration = Duration::from_secs(5);
/// A container that was being started when the agent died has no record yet, so one observation is not enough.
const UNUSED_TICKS_MAX: u32 = 8;

/// Runs the server for the data directory in the first argument. Standard input is the connection to the agent.
pub fn main() -> ExitCode {
    let run = || {
        let data_dir =
            std::env::args_os().nth(1).ok_or_else(|| io::Error::other("only the agent starts this process"))?;
        // Otherwise `ps` shows the last component of /proc/self/exe.
        nix::sys::prctl::set_name(c"raftsman-dns").ok();
        let (_, open_files) = getrlimit(Resource::RLIMIT_NOFILE)?;
        setrlimit(Resource::RLIMIT_NOFILE, open_files, open_files)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let result = runtime.block_on(serve(&PathBuf::from(data_dir)));
        runtime.shutdown_background();
        result
    };
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            writeln!(io::stderr(), "{}: {error}", control::PROCESS_NAME).ok();
            ExitCode::FAILURE
        }
    }
}

async fn serve(data_dir: &Path) -> io::Result<()> {
    let stdin = std::os::unix::net::UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    stdin.set_nonblocking(true)?;
    let agent = Connection::new(UnixStream::from_std(stdin)?);
    let (build, sockets) = agent.take_over().await?;
    let copies = sockets.iter().map(Socket::try_clone).collect::<io::Result<_>>()?;
    let shared = Arc::new(Shared::new(state::directory(data_dir), copies));
    let (listener, inode) = control::listen(&shared.directory)?;
    for socket in sockets {
        match socket.address.port() {
            API_PROXY_PORT | LOOPBACK_PROXY_PORT => proxy::start(&shared, socket)?,
            _ => listeners::start(&shared, socket)?,
        }
    }
    // Its tasks end when the server drains and its last connection closes.
    shared.tasks.close();
    let agents = TaskTracker::new();
    agents.spawn(obey(shared.clone(), agent));
    tokio::select! {
        () = accept_agents(&shared, &listener, &build, &agents) => {}
        () = until_unused(&shared, data_dir, inode, &agents) => {}
        () = report_drops(&shared) => {}
        () = shared.tasks.wait() => {}
    }
    shared.drops.publish(&shared.directory);
    Ok(())
}

/// Never returns.
async fn report_drops(shared: &Shared) {
    let by_kernel = || -> u64 {
        let sockets = shared.sockets.lock();
        let udp = sockets.iter().filter(|socket| socket.transport == Transport::Udp);
        udp.map(|socket| u64::from(drops::by_kernel(&socket.fd))).sum()
    };
    let mut total = by_kernel();
    loop {
        tokio::time::sleep(REPORT_DROPS_EVERY).await;
        let before = std::mem::replace(&mut total, by_kernel());
        shared.drops.add("queries of a flood, in the kernel", total.saturating_sub(before), None);
        shared.drops.publish(&shared.directory);
    }
}

async fn accept_agents(shared: &Arc<Shared>, listener: &UnixListener, build: &Build, agents: &TaskTracker) {
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(TICK).await;
            continue;
        };
        let agent = Connection::new(stream);
        let sockets: io::Result<Vec<_>> = shared.sockets.lock().iter().map(Socket::try_clone).collect();
        if let Ok(sockets) = sockets
            && agent.hand_over(build, &sockets).await.is_ok()
        {
            agents.spawn(obey(shared.clone(), agent));
        }
    }
}

async fn obey(shared: Arc<Shared>, mut agent: Connection) {
    while let Some(command) = agent.receive().await {
        match command {
            control::LOAD => {
                let shared = shared.clone();
                if threads::blocking(move || shared.load()).await.is_err() {
                    return;
                }
            }
            control::DRAIN => drain(&shared),
            control::EXIT => std::process::exit(0),
            // The agent takes a closed connection for a failure, and starts another server.
            _ => return,
        }
        if agent.send(command).await.is_err() {
            return;
        }
    }
}

fn drain(shared: &Shared) {
    shared.draining.cancel();
    shared.sockets.lock().clear();
}

/// Returns when the data directory is gone, or when there is neither an agent nor a running container.
async fn until_unused(shared: &Arc<Shared>, data_dir: &Path, inode: u64, agents: &TaskTracker) {
    let (mut containers, mut unused_ticks) = (Containers::new(data_dir), 0);
    while unused_ticks < UNUSED_TICKS_MAX {
        match std::fs::metadata(shared.directory.join(state::CONTROL)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return,
            Ok(control) if control.ino() != inode => drain(shared),
            _ => {}
        }
        // Pods may have cached the address that they got from the previous server.
        if let Some(ip) = shared.loaded().config.loopback
            && shared.directory.join(state::LOOPBACK_PROXY).exists()
        {
            proxy::listen_on_loopback(shared, ip);
        }
        unused_ticks = if agents.is_empty() && !containers.any_running() { unused_ticks + 1 } else { 0 };
        let is_supervised = !agents.is_empty() && shared.loaded().config.loopback.is_none();
        tokio::time::sleep(if is_supervised { SUPERVISED_TICK } else { TICK }).await;
    }
}
