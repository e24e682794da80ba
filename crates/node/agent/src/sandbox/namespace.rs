//! Work inside a Pod's namespaces.

use std::fs::File;
use std::io::{self, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};

use nix::sched::{CloneFlags, setns};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::oneshot;

use super::error::Error;

/// Runs `work` on a new thread. A thread that has changed its namespace must never return to a pool.
pub async fn on_own_thread<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    let (sender, result) = oneshot::channel();
    threads::start("namespace", move || drop(sender.send(work())))?;
    result.await.map_err(io::Error::other)?
}

/// Runs `work` in a network namespace.
pub async fn in_network<T: Send + 'static>(
    namespace: PathBuf,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    on_own_thread(move || {
        setns(File::open(namespace)?, CloneFlags::CLONE_NEWNET)?;
        Ok(work())
    })
    .await
}

/// Sets sysctls, given by their paths below `/proc/sys`, in a network namespace.
pub async fn set_sysctls(namespace: &Path, sysctls: Vec<(String, String)>) -> Result<(), Error> {
    if sysctls.is_empty() {
        return Ok(());
    }
    // Outside the initial namespace, the kernel hides the node-wide parameters or makes them read-only.
    let set = |(path, value): (String, String)| {
        let file = File::options().write(true).open(Path::new("/proc/sys").join(&path));
        file.and_then(|mut file| file.write_all(value.as_bytes())).map_err(|source| Error::Sysctl { path, source })
    };
    let entered = in_network(namespace.to_owned(), move || sysctls.into_iter().try_for_each(set)).await;
    entered.map_err(|source| Error::Namespace { action: "enter", kind: "network", source })?
}

/// Connects to a port of `localhost` in a network namespace. A socket stays in the namespace in which it was created.
pub async fn connect(namespace: PathBuf, port: u16) -> io::Result<TcpStream> {
    let (ipv4, ipv6) = in_network(namespace, || (TcpSocket::new_v4(), TcpSocket::new_v6())).await?;
    let connect = async |socket: io::Result<TcpSocket>, address: IpAddr| socket?.connect((address, port).into()).await;
    match connect(ipv4, Ipv4Addr::LOCALHOST.into()).await {
        Ok(stream) => Ok(stream),
        Err(error) => connect(ipv6, Ipv6Addr::LOCALHOST.into()).await.map_err(|_| error),
    }
}
