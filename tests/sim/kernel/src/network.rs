//! Relays every TCP connection. As in TCP, bytes arrive in order, and a partition holds them back until it ends.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, ErrorKind, Read};
use std::net::{Ipv4Addr, Shutdown};

use socket2::{Socket, Type};

use crate::fault::Rule;
use crate::os::{self, Epoll};
use crate::protocol::{Address, FILLER_BYTES, LISTENER, MILLISECOND, NETWORK_SOCKET, RELAY, SECOND, socket_name};
use crate::world::{MachineId, World};

/// A sender blocks when this much is in flight.
const WINDOW_BYTES: usize = 4 << 20;
const RETRANSMISSION: u64 = 200 * MILLISECOND;
const FIRST_PORT: u16 = 32768;

enum Packet {
    Data(Vec<u8>),
    Fin,
    Reset,
}

/// The kernel's socket toward one process, and what that process has sent.
#[derive(Default)]
struct End {
    machine: MachineId,
    /// `None`: the machine has lost power, or the connection is not established yet.
    socket: Option<Socket>,
    is_readable: bool,
    has_finished: bool,
    /// With their arrival times.
    in_flight: VecDeque<(u64, Packet)>,
    bytes_in_flight: usize,
}

struct Connection {
    /// The client's and the server's.
    ends: [End; 2],
    /// The client's.
    port: u16,
    server_port: u16,
    /// The addresses, until the connection is established.
    pending: Option<(Address, Address)>,
}

pub struct Network {
    listener: Socket,
    /// A token is twice the connection's ID, plus the index of the end.
    epoll: Epoll,
    /// The machine that has last bound each address.
    owners: BTreeMap<Address, MachineId>,
    connections: BTreeMap<u64, Connection>,
    /// Times at which a connection needs attention.
    timers: BTreeSet<(u64, u64)>,
    last_id: u64,
    last_port: u16,
    buffer: Vec<u8>,
}

impl Network {
    pub fn new() -> io::Result<Network> {
        let (listener, epoll) = (os::listen(Type::STREAM, NETWORK_SOCKET)?, Epoll::new()?);
        let (owners, connections, timers) = Default::default();
        let buffer = vec![0; FILLER_BYTES];
        Ok(Network { listener, epoll, owners, connections, timers, last_id: 0, last_port: 0, buffer })
    }

    pub fn next_port(&mut self) -> u16 {
        loop {
            self.last_port = self.last_port.wrapping_add(1).max(FIRST_PORT);
            if self.connections.values().all(|connection| connection.port != self.last_port) {
                return self.last_port;
            }
        }
    }

    pub fn bound(&mut self, address: Address, machine: MachineId) {
        self.owners.insert(address, machine);
    }

    pub fn next_timer(&self) -> Option<u64> {
        Some(self.timers.first()?.0)
    }

    /// Accepts the socket that a process has just connected to the kernel. Returns the errno of its `connect`, or 0.
    pub fn connect(&mut self, machine: MachineId, from: Address, to: Address, world: &World) -> io::Result<i32> {
        let (socket, _) = self.listener.accept4(libc::SOCK_NONBLOCK)?;
        self.last_id += 1;
        self.epoll.add(&socket, self.last_id * 2)?;
        let ends = [End { machine, socket: Some(socket), ..End::default() }, End::default()];
        let mut connection =
            Connection { ends, port: from.get().port(), server_port: to.get().port(), pending: Some((from, to)) };
        let errno = self.establish(self.last_id, &mut connection, world)?;
        if errno != libc::ECONNREFUSED {
            self.connections.insert(self.last_id, connection);
        }
        Ok(errno)
    }

    fn establish(&mut self, id: u64, connection: &mut Connection, world: &World) -> io::Result<i32> {
        let Some((from, to)) = connection.pending else { return Ok(0) };
        let addresses = [to, Address::new(Ipv4Addr::UNSPECIFIED, to.get().port())];
        let Some((&address, &server)) = addresses.iter().find_map(|address| self.owners.get_key_value(address)) else {
            return Ok(libc::ECONNREFUSED);
        };
        let client = connection.ends[0].machine;
        let rule = world.rule(client, server, connection.server_port);
        if world.reaches(client, server) && world.reaches(server, client) && rule != Some(Rule::Drop) {
            if matches!(rule, Some(Rule::Reject | Rule::RejectNew)) {
                return Ok(libc::ECONNREFUSED);
            }
            let socket = os::bind(Type::STREAM, &socket_name(RELAY, from, to))?;
            match socket.connect(&os::abstract_address(&socket_name(LISTENER, address, Address::default()))?) {
                Ok(()) => {
                    self.epoll.add(&socket, id * 2 + 1)?;
                    connection.ends[1] = End { machine: server, socket: Some(socket), ..End::default() };
                    connection.pending = None;
                    return Ok(0);
                }
                // The backlog is full.
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(_) => return Ok(libc::ECONNREFUSED),
            }
        }
        self.timers.insert((world.now + SECOND, id));
        Ok(libc::EINPROGRESS)
    }

    /// Takes what processes have sent, and delivers what is due.
    pub fn poll(&mut self, world: &mut World) -> io::Result<()> {
        for (token, events) in self.epoll.events()? {
            let id = token / 2;
            let Some(connection) = self.connections.get_mut(&id) else { continue };
            connection.ends[token as usize % 2].is_readable |= events != libc::EPOLLOUT;
            if connection.pending.is_none() {
                self.timers.insert((world.now, id));
            } else if events & libc::EPOLLHUP != 0 {
                self.connections.remove(&id);
            }
        }
        while let Some(&(_, id)) = self.timers.first().filter(|(time, _)| *time <= world.now) {
            self.timers.pop_first();
            if let Some(mut connection) = self.connections.remove(&id)
                && self.advance(id, &mut connection, world)?
            {
                self.connections.insert(id, connection);
            }
        }
        Ok(())
    }

    /// Returns whether the connection stays open.
    fn advance(&mut self, id: u64, connection: &mut Connection, world: &mut World) -> io::Result<bool> {
        if connection.pending.is_some() {
            match (self.establish(id, connection, world)?, &mut connection.ends[0].socket) {
                (0, Some(client)) => client.read_exact(&mut self.buffer[..FILLER_BYTES])?,
                (errno, _) => return Ok(errno == libc::EINPROGRESS),
            }
        }
        let [client, server] = &mut connection.ends;
        let port = connection.server_port;
        match world.rule(client.machine, server.machine, port) {
            Some(Rule::Drop) => return Ok(true),
            Some(Rule::Reject) => return Ok(false),
            _ => {}
        }
        if !(self.relay(id, port, client, server, world)? && self.relay(id, port, server, client, world)?) {
            return Ok(false);
        }
        let arrivals = connection.ends.iter().filter_map(|end| Some(end.in_flight.front()?.0));
        self.timers.extend(arrivals.filter(|time| *time > world.now).map(|time| (time, id)));
        Ok(!connection.ends.iter().all(|end| end.has_finished && end.in_flight.is_empty()))
    }

    /// Advances one direction. Returns false when a reset arrives.
    fn relay(&mut self, id: u64, port: u16, from: &mut End, to: &mut End, world: &mut World) -> io::Result<bool> {
        let max_bytes = match world.rule(from.machine, to.machine, port) {
            Some(Rule::DropLargerThan(bytes)) => bytes,
            _ => usize::MAX,
        };
        while world.reaches(from.machine, to.machine)
            && let Some((_, packet)) = from.in_flight.front_mut().filter(|(time, _)| *time <= world.now)
        {
            let sent = match (packet, &to.socket) {
                (Packet::Reset, _) => return Ok(false),
                (Packet::Data(bytes), _) if bytes.len() > max_bytes => break,
                (_, None) => Err(ErrorKind::BrokenPipe.into()),
                (Packet::Fin, Some(socket)) => socket.shutdown(Shutdown::Write).map(|()| true),
                (Packet::Data(bytes), Some(socket)) => socket.send(bytes).map(|count| {
                    from.bytes_in_flight -= bytes.drain(..count).len();
                    bytes.is_empty()
                }),
            };
            match sent {
                Ok(true) => drop(from.in_flight.pop_front()),
                Ok(false) => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(_) => {
                    from.drop_in_flight();
                    // What it sent before it closed comes first.
                    self.receive(id, to, from.machine, world)?;
                    to.in_flight.push_back((world.arrival(to.machine, from.machine), Packet::Reset));
                }
            }
        }
        self.receive(id, from, to.machine, world).map(|()| true)
    }

    fn receive(&mut self, id: u64, end: &mut End, to: MachineId, world: &mut World) -> io::Result<()> {
        let Some(socket) = &mut end.socket else { return Ok(()) };
        while end.is_readable && !end.has_finished && end.bytes_in_flight < WINDOW_BYTES {
            let packet = match socket.read(&mut self.buffer) {
                Ok(0) => Packet::Fin,
                Ok(count) => {
                    world.record(("send", id, end.machine, to, count), &self.buffer[..count])?;
                    end.bytes_in_flight += count;
                    Packet::Data(self.buffer[..count].to_vec())
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    end.is_readable = false;
                    break;
                }
                Err(_) => Packet::Reset,
            };
            end.has_finished = !matches!(packet, Packet::Data(_));
            end.in_flight.push_back((world.arrival(end.machine, to), packet));
        }
        Ok(())
    }

    /// Lets each connection find out that a link works again.
    pub fn retransmit(&mut self, world: &mut World) {
        let established = self.connections.iter().filter(|(_, connection)| connection.pending.is_none());
        self.timers.extend(established.map(|(id, _)| (world.now + world.rng.delay(RETRANSMISSION), *id)));
    }

    pub fn reset(&mut self, machine: MachineId) {
        self.connections.retain(|_, Connection { ends: [a, b], .. }| (a.machine == machine) == (b.machine == machine));
    }

    /// The machine forgets its connections without telling the peers.
    pub fn lose_power(&mut self, machine: MachineId, world: &World) {
        self.connections.retain(|_, Connection { ends, .. }| {
            let peers = [ends[1].machine, ends[0].machine];
            for (end, peer) in ends.iter_mut().zip(peers).filter(|(end, _)| end.machine == machine) {
                end.socket = None;
                if !world.reaches(machine, peer) {
                    end.drop_in_flight();
                }
            }
            ends.iter().any(|end| end.socket.is_some())
        });
    }
}

impl End {
    fn drop_in_flight(&mut self) {
        (self.in_flight, self.bytes_in_flight) = Default::default();
    }
}
