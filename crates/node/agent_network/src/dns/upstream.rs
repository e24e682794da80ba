//! Names outside the cluster: forwarding to the node's resolvers. Nothing is cached.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hickory_proto::op::{Header, Message, MessageType, Query, ResponseCode};
use hickory_proto::rr::{RData, Record, RecordType};
use hickory_proto::serialize::binary::{BinDecodable, BinDecoder};
use parking_lot::Mutex;
use tokio::net::{TcpStream, UdpSocket};

use super::message::{self, Request};
use super::resolv_conf::ResolvConf;
use super::sockets::Transport;
use super::{hedge, hosts};

/// Shorter than the 5 s after which glibc and musl give up.
const TIMEOUT: Duration = Duration::from_secs(4);
const NEXT_SERVER_AFTER: Duration = Duration::from_secs(1);
const REREAD_AFTER: Duration = Duration::from_secs(1);
/// Of records from the node's `/etc/hosts`.
const HOSTS_TTL_S: u32 = 5;

/// Whether a Pod has the node's loopback interface.
#[derive(Clone, Copy, PartialEq)]
pub enum Loopback {
    Shared,
    Separate,
}

pub struct Upstream {
    resolv_conf: PathBuf,
    /// Cluster DNS's own addresses. Forwarding to one would be a loop.
    own: Vec<IpAddr>,
    files: Mutex<Files>,
}

#[derive(Default)]
struct Files {
    read_at: Option<Instant>,
    servers: Vec<SocketAddr>,
    /// A server that responded when an earlier one did not, and when. It comes first for a while.
    fallback: Option<(SocketAddr, Instant)>,
    hosts: Arc<str>,
}

impl Upstream {
    pub fn new(resolv_conf: PathBuf, own: Vec<IpAddr>) -> Upstream {
        Upstream { resolv_conf, own, files: Mutex::default() }
    }

    fn files(&self) -> parking_lot::MutexGuard<'_, Files> {
        const FALLBACK_FOR: Duration = Duration::from_secs(30);
        let mut files = self.files.lock();
        if files.read_at.is_none_or(|at| at.elapsed() >= REREAD_AFTER) {
            files.read_at = Some(Instant::now());
            files.servers = ResolvConf::read(&self.resolv_conf).servers();
            files.servers.retain(|server| !self.own.contains(&server.ip()));
            files.fallback.take_if(|(_, since)| since.elapsed() >= FALLBACK_FOR);
            files.hosts = hosts::of_node().into();
        }
        files
    }

    /// Returns the response as it came, with the request's ID. `None`: no resolver gave a usable one.
    pub async fn forward(&self, request: &Request) -> Option<Vec<u8>> {
        let servers = {
            let files = self.files();
            let mut servers = files.servers.clone();
            servers.sort_by_key(|server| files.fallback.is_none_or(|(fallback, _)| fallback != *server));
            servers
        };
        let attempt = |server: SocketAddr| async move { Some((server, exchange(server, request).await?)) };
        let attempts: Vec<_> = servers.iter().copied().map(attempt).collect();
        let began = Instant::now();
        let (server, mut response) =
            tokio::time::timeout(TIMEOUT, hedge::first_success(attempts, NEXT_SERVER_AFTER)).await.ok()??;
        if servers.first() != Some(&server) && began.elapsed() >= NEXT_SERVER_AFTER {
            self.files.lock().fallback = Some((server, Instant::now()));
        }
        response[..2].copy_from_slice(&request.bytes[..2]);
        Some(response)
    }

    /// The records of an ExternalName Service's target. As on the node itself, `/etc/hosts` comes first.
    pub async fn resolve(&self, target: &str, record_type: RecordType, loopback: Loopback) -> Option<Vec<Record>> {
        let Some(name) = message::name(target) else { return Some(Vec::new()) };
        let hosts = self.files().hosts.clone();
        // Debian lists the node's own name as 127.0.1.1, which would lead a Pod to itself. Only `localhost` is meant to.
        let misleads =
            |address: &IpAddr| loopback == Loopback::Separate && address.is_loopback() && !name.is_localhost();
        let (skipped, listed): (Vec<_>, Vec<_>) = hosts::addresses(&hosts, target).into_iter().partition(misleads);
        if !listed.is_empty() {
            let records =
                listed.into_iter().map(|address| Record::from_rdata(name.clone(), HOSTS_TTL_S, address.into()));
            return Some(records.filter(|record: &Record| record.record_type() == record_type).collect());
        }
        let mut query = Message::query();
        query.metadata.recursion_desired = true;
        query.add_query(Query::query(name, record_type));
        let mut request = Request { bytes: query.to_vec().ok()?, message: query, transport: Transport::Udp };
        let mut response = self.forward(&request).await?;
        if Header::from_bytes(&response).ok()?.truncation {
            request.transport = Transport::Tcp;
            response = self.forward(&request).await?;
        }
        let mut answers = Message::from_vec(&response).ok()?.answers;
        // systemd-resolved and dnsmasq serve `/etc/hosts` too.
        answers.retain(|record| record.data.ip_addr().is_none_or(|address| !skipped.contains(&address)));
        Some(answers)
    }

    pub async fn addresses(&self, target: &str) -> Option<Vec<Ipv4Addr>> {
        let address = |record: Record| if let RData::A(address) = record.data { Some(address.0) } else { None };
        Some(self.resolve(target, RecordType::A, Loopback::Shared).await?.into_iter().filter_map(address).collect())
    }
}

/// Each exchange has its own random ID and source port, against forged responses.
async fn exchange(server: SocketAddr, request: &Request) -> Option<Vec<u8>> {
    let id: u16 = rand::random();
    let query = [&id.to_be_bytes()[..], &request.bytes[2..]].concat();
    let matches = |response: &[u8]| response_code(response, id, &request.message.queries[0]);
    let (response, code) = if request.transport == Transport::Tcp {
        let mut stream = TcpStream::connect(server).await.ok()?;
        message::write_frame(&mut stream, &query).await.ok()?;
        let response = message::read_frame(&mut stream, u16::MAX).await.ok()?;
        let code = matches(&response)?;
        (response, code)
    } else {
        let any: IpAddr = if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        let socket = UdpSocket::bind((any, 0)).await.ok()?;
        socket.connect(server).await.ok()?;
        socket.send(&query).await.ok()?;
        let accepted = usize::from(request.accepted_bytes());
        let mut buffer = vec![0; accepted + 1];
        loop {
            let length = socket.recv(&mut buffer).await.ok()?;
            match matches(&buffer[..length]) {
                Some(code) if length > accepted => return request.encode(request.response(code).truncate()),
                Some(code) => break (buffer[..length].to_vec(), code),
                None => {}
            }
        }
    };
    (!matches!(code, ResponseCode::ServFail | ResponseCode::Refused | ResponseCode::NotImp)).then_some(response)
}

/// `None`: this is not the response to that query.
fn response_code(response: &[u8], id: u16, query: &Query) -> Option<ResponseCode> {
    let mut decoder = BinDecoder::new(response);
    let header = Header::read(&mut decoder).ok()?;
    let has_question = match header.counts.queries {
        0 => header.response_code != ResponseCode::NoError,
        _ => Query::read(&mut decoder).ok()? == *query,
    };
    (header.id == id && header.message_type == MessageType::Response && has_question).then_some(header.response_code)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The A records of `target` on a Debian node named `db`, whose resolver responds with `answer`.
    async fn resolve(target: &str, loopback: Loopback, answer: &str) -> Vec<String> {
        let (resolver, answer) = (UdpSocket::bind("127.0.0.1:0").await.unwrap(), answer.parse::<IpAddr>().unwrap());
        let upstream = Upstream::new(PathBuf::new(), Vec::new());
        *upstream.files.lock() = Files {
            // So that the real files are never read.
            read_at: Some(Instant::now() + Duration::from_secs(3600)),
            servers: vec![resolver.local_addr().unwrap()],
            fallback: None,
            hosts: "127.0.0.1 localhost\n127.0.1.1 db\n::1 db\n192.0.2.9 other\n".into(),
        };
        tokio::spawn(async move {
            let mut buffer = [0; 512];
            let (length, client) = resolver.recv_from(&mut buffer).await.unwrap();
            let request = Request::parse(buffer[..length].to_vec(), Transport::Udp).unwrap();
            let mut response = request.response(ResponseCode::NoError);
            response.answers.push(Record::from_rdata(request.message.queries[0].name.clone(), 5, answer.into()));
            resolver.send_to(&request.encode(response).unwrap(), client).await.unwrap();
        });
        let records = upstream.resolve(target, RecordType::A, loopback).await.unwrap();
        records.iter().map(|record| record.data.to_string()).collect()
    }

    #[tokio::test]
    async fn the_nodes_loopback_entries_are_only_for_pods_that_share_its_loopback() {
        assert_eq!(resolve("db", Loopback::Shared, "192.0.2.1").await, ["127.0.1.1"]);
        assert_eq!(resolve("db", Loopback::Separate, "192.0.2.1").await, ["192.0.2.1"]);
        assert!(resolve("db", Loopback::Separate, "127.0.1.1").await.is_empty());
        assert_eq!(resolve("other", Loopback::Separate, "192.0.2.1").await, ["192.0.2.9"]);
        assert_eq!(resolve("localhost", Loopback::Separate, "192.0.2.1").await, ["127.0.0.1"]);
    }
}
