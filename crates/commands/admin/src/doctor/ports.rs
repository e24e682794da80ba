//! Whether the daemons' addresses can be bound, and who holds those that cannot.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::path::Path;

use procfs::net::{TcpNetEntry, TcpState};
use procfs::process::{FDTarget, Process, all_processes};
use server::needs::Listener;
use tokio::net::TcpSocket;

use super::report::Check;
use super::target::{Role, Target};

const NAME: &str = "ports";
const DAEMONS: [&str; 7] = ["dev", "server", "agent", "store", "apiserver", "controllers", "scheduler"];
const DEFAULT_PORTS: [u16; 3] = [2379, 2380, 6443];

pub struct Port {
    role: Role,
    listener: Listener,
    state: State,
}

enum State {
    Free(SocketAddr),
    InUse(Holder),
    Unusable(io::Error),
}

enum Holder {
    Raftsman {
        pid: i32,
        daemon: &'static str,
    },
    Other {
        pid: i32,
        command: String,
    },
    /// The open files of another user's processes cannot be seen.
    User {
        uid: u32,
        runs_raftsman: bool,
    },
    Unknown,
}

pub fn gather(targets: &[Target]) -> Vec<Port> {
    let listeners =
        targets.iter().flat_map(|target| target.needs.listeners.iter().map(|listener| (target.role, listener)));
    listeners
        .map(|(role, listener)| Port { role, listener: listener.clone(), state: probe(&listener.address) })
        .collect()
}

/// Like the daemon, takes the first address of a name that can be bound.
fn probe(address: &str) -> State {
    let addresses = match address.to_socket_addrs() {
        Ok(addresses) => addresses,
        Err(error) => return State::Unusable(error),
    };
    let mut state = State::Unusable(io::ErrorKind::AddrNotAvailable.into());
    for address in addresses {
        match bind(address) {
            Ok(()) => return State::Free(address),
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => state = State::InUse(holder(address)),
            Err(_) if matches!(state, State::InUse(_)) => {}
            Err(error) => state = State::Unusable(error),
        }
    }
    state
}

/// Binds without listening. With SO_REUSEADDR that does not get in the way of a daemon that starts at this moment.
fn bind(address: SocketAddr) -> io::Result<()> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)
}

/// Whether two listeners would conflict. `[::]` covers IPv4 too.
fn overlap(one: SocketAddr, other: SocketAddr) -> bool {
    let (a, b) = (one.ip().to_canonical(), other.ip().to_canonical());
    let covers = |all: std::net::IpAddr, ip: std::net::IpAddr| all.is_unspecified() && (all.is_ipv6() || ip.is_ipv4());
    one.port() != 0 && one.port() == other.port() && (a == b || covers(a, b) || covers(b, a))
}

fn holder(address: SocketAddr) -> Holder {
    let mut sockets = [procfs::net::tcp(), procfs::net::tcp6()].into_iter().flatten().flatten();
    let is_it = |socket: &TcpNetEntry| socket.state == TcpState::Listen && overlap(socket.local_address, address);
    let Some(socket) = sockets.find(is_it) else { return Holder::Unknown };
    let mut runs_raftsman = false;
    for process in all_processes().into_iter().flatten().flatten() {
        let daemon = daemon_of(&process);
        let mut files = process.fd().into_iter().flatten().flatten();
        if files.any(|file| matches!(file.target, FDTarget::Socket(inode) if inode == socket.inode)) {
            let pid = process.pid();
            return match daemon {
                Some(daemon) => Holder::Raftsman { pid, daemon },
                None => Holder::Other { pid, command: process.stat().map(|stat| stat.comm).unwrap_or_default() },
            };
        }
        let is_owner = process.uid().is_ok_and(|uid| uid == socket.uid);
        runs_raftsman |= is_owner && daemon.is_some_and(|daemon| may_listen(&process, daemon, address.port()));
    }
    Holder::User { uid: socket.uid, runs_raftsman }
}

/// Whether the port is a default of this daemon, or on its command line.
fn may_listen(process: &Process, daemon: &str, port: u16) -> bool {
    let suffix = format!(":{port}");
    (daemon != "agent" && DEFAULT_PORTS.contains(&port))
        || process
            .cmdline()
            .is_ok_and(|words| words.iter().any(|word| !word.contains("://") && word.ends_with(&suffix)))
}

/// The subcommand, if the process is a Raftsman daemon.
fn daemon_of(process: &Process) -> Option<&'static str> {
    let words = process.cmdline().ok()?;
    let (program, arguments) = words.split_first()?;
    Path::new(program).file_name()?.to_str().filter(|name| name.starts_with("raftsman"))?;
    arguments.iter().find_map(|word| DAEMONS.into_iter().find(|daemon| daemon == word))
}

pub fn judge(ports: &[Port]) -> Vec<Check> {
    if ports.is_empty() {
        return vec![Check::ok(NAME, "the daemon listens on no port")];
    }
    ports.iter().enumerate().map(|(index, port)| judge_one(port, &ports[..index])).collect()
}

fn judge_one(port: &Port, earlier: &[Port]) -> Check {
    let Listener { flag, address } = &port.listener;
    let subject = format!("{address} ({flag})");
    let elsewhere = format!("choose another port with {flag}");
    match &port.state {
        State::Free(bound) => {
            match earlier.iter().find(|other| matches!(other.state, State::Free(taken) if overlap(taken, *bound))) {
                Some(other) => {
                    let rival = format!("{} of `raftsman {}`", other.listener.flag, other.role.name());
                    Check::failure(NAME, format!("{subject} is also the port for {rival}"), elsewhere)
                }
                None => Check::ok(NAME, format!("{subject} is free")),
            }
        }
        State::InUse(holder) => judge_holder(holder, port.role, &subject, &elsewhere),
        State::Unusable(error) => {
            let fix = match error.kind() {
                io::ErrorKind::PermissionDenied => format!("choose a port above 1023 with {flag}, or run as root"),
                _ => format!("set {flag} to HOST:PORT with an address of this machine"),
            };
            Check::failure(NAME, format!("cannot listen on {subject}: {error}"), fix)
        }
    }
}

fn judge_holder(holder: &Holder, role: Role, subject: &str, elsewhere: &str) -> Check {
    let in_use = format!("{subject} is in use");
    match holder {
        Holder::Raftsman { pid, daemon } => {
            let message = format!("{in_use} by a running `raftsman {daemon}` (pid {pid})");
            if *daemon == role.name() {
                return Check::ok(NAME, message);
            }
            Check::warning(NAME, message, format!("to run `raftsman {}` beside it, {elsewhere}", role.name()))
        }
        Holder::Other { pid, command } => {
            Check::failure(NAME, format!("{in_use} by {command:?} (pid {pid})"), format!("stop it, or {elsewhere}"))
        }
        Holder::User { uid, runs_raftsman } => {
            let fix = format!("find the process with `sudo ss -ltnp` and stop it, or {elsewhere}");
            if *runs_raftsman {
                return Check::warning(NAME, format!("{in_use} by uid {uid}, probably by its running Raftsman"), fix);
            }
            Check::failure(NAME, format!("{in_use} by a process of uid {uid}"), fix)
        }
        Holder::Unknown => {
            Check::failure(NAME, in_use, format!("find the process with `sudo ss -atnp` and stop it, or {elsewhere}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::report::Status;
    use super::*;

    fn port(flag: &'static str, state: State) -> Port {
        Port { role: Role::Server, listener: Listener { flag, address: "host:1".into() }, state }
    }

    #[test]
    fn only_a_running_raftsman_may_hold_a_port() {
        for (holder, status, part) in [
            (Holder::Raftsman { pid: 7, daemon: "server" }, Status::Ok, "pid 7"),
            (Holder::Raftsman { pid: 7, daemon: "dev" }, Status::Warning, "`raftsman server` beside it"),
            (Holder::Other { pid: 7, command: "etcd".into() }, Status::Failure, "\"etcd\" (pid 7)"),
            (Holder::User { uid: 9, runs_raftsman: true }, Status::Warning, "uid 9"),
            (Holder::User { uid: 9, runs_raftsman: false }, Status::Failure, "uid 9"),
            (Holder::Unknown, Status::Failure, "sudo ss"),
        ] {
            judge(&[port("--listen-api", State::InUse(holder))])[0].assert(status, &[part, "--listen-api"]);
        }
    }

    #[test]
    fn an_address_that_cannot_be_bound_fails() {
        let judged = |kind: io::ErrorKind| judge(&[port("--listen-api", State::Unusable(kind.into()))]).remove(0);
        judged(io::ErrorKind::PermissionDenied).assert(Status::Failure, &["above 1023"]);
        judged(io::ErrorKind::AddrNotAvailable).assert(Status::Failure, &["an address of this machine"]);
    }

    #[test]
    fn two_flags_cannot_share_a_port() {
        for (first, second, status) in [
            ("127.0.0.1:1", "127.0.0.1:1", Status::Failure),
            ("0.0.0.0:1", "127.0.0.1:1", Status::Failure),
            ("127.0.0.1:1", "[::]:1", Status::Failure),
            ("0.0.0.0:1", "[::1]:1", Status::Ok),
            ("127.0.0.1:1", "127.0.0.2:1", Status::Ok),
            ("127.0.0.1:0", "127.0.0.1:0", Status::Ok),
        ] {
            let free = |flag, address: &str| port(flag, State::Free(address.parse().unwrap()));
            judge(&[free("--listen-api", first), free("--listen-metrics", second)])[1].assert(status, &[]);
        }
    }
}
