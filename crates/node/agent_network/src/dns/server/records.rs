//! Builds the response to a query from the zone. No I/O.

use std::net::Ipv4Addr;

use api::cluster_dns::DOMAIN;
use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::rdata::{A, CNAME, NS, PTR, SOA, SRV, TXT};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};

use crate::dns::lookup::{self, NAME_SERVER, Node, Ports, SCHEMA_VERSION, Scope};
use crate::dns::message::{Request, name};
use crate::dns::sockets::Transport;
use crate::dns::zone::Zone;

/// Of records, and of their absence.
const TTL_S: u32 = 5;

/// More records than fit into a response. Building all of a large Service's would waste time.
const UDP_RECORDS_MAX: usize = 80;
const TCP_RECORDS_MAX: usize = 4100;

pub enum Outcome {
    Respond(Message),
    Forward,
    /// The response ends in a CNAME to this name outside the cluster, and lacks that name's records.
    Complete(Message, String),
}

pub fn respond(request: &Request, zone: Option<&Zone>, scope: Scope<'_>) -> Outcome {
    let query = &request.message.queries[0];
    let error = |code| Outcome::Respond(request.response(code));
    if request.message.version() > 0 {
        return error(ResponseCode::BADVERS);
    }
    if query.query_class != DNSClass::IN || matches!(query.query_type, RecordType::AXFR | RecordType::IXFR) {
        return error(ResponseCode::Refused);
    }
    let labels: Vec<String> =
        query.name.iter().map(|label| String::from_utf8_lossy(label).to_ascii_lowercase()).collect();
    let labels: Vec<&str> = labels.iter().map(String::as_str).collect();
    let Some(zone) = zone else {
        return if lookup::is_in_domain(&labels) { error(ResponseCode::ServFail) } else { Outcome::Forward };
    };
    let found = match query.query_type {
        RecordType::CNAME | RecordType::ANY => Some((Vec::new(), lookup::lookup(zone, scope, &labels))),
        _ => lookup::follow(zone, scope, &labels),
    };
    let Some((mut aliases, node)) = found else { return error(ResponseCode::ServFail) };

    let (mut response, mut owner) = (request.response(ResponseCode::NoError), query.name.clone());
    response.metadata.authoritative = true;
    for alias in &aliases {
        let Some(target) = name(alias) else { return error(ResponseCode::ServFail) };
        response.answers.push(record(&owner, RData::CNAME(CNAME(target.clone()))));
        owner = target;
    }
    match (node, aliases.pop()) {
        (Node::Outside, None) => return Outcome::Forward,
        (Node::Outside, Some(target)) => return Outcome::Complete(response, target),
        // The name that was asked for exists. NXDOMAIN would send the resolver on to the next search domain.
        (Node::Absent, Some(_)) => {}
        (Node::Absent, None) => response.metadata.response_code = ResponseCode::NXDomain,
        (node, _) => {
            let data = data(node, request, &mut response.additionals);
            response.answers.extend(data.into_iter().map(|data| record(&owner, data)));
        }
    }
    if response.answers.is_empty() {
        let apex = if lookup::is_in_domain(&labels) { DOMAIN } else { "in-addr.arpa" };
        response.authorities.push(record(&constant(apex), soa()));
    }
    Outcome::Respond(response)
}

/// The node's records of the requested type.
fn data(node: Node<'_>, request: &Request, additionals: &mut Vec<Record>) -> Vec<RData> {
    use RecordType as Type;
    let limit = if request.transport == Transport::Udp { UDP_RECORDS_MAX } else { TCP_RECORDS_MAX };
    match (node, request.message.queries[0].query_type) {
        (Node::Addresses(addresses) | Node::Service(addresses, _), Type::A | Type::ANY) => {
            rotated(&addresses, request.message.id).take(limit).map(|address| RData::A(A(address))).collect()
        }
        (Node::Service(_, ports) | Node::Ports(ports), Type::SRV | Type::ANY) => srv(&ports, limit, additionals),
        (Node::Pointers(names), Type::PTR | Type::ANY) => {
            names.iter().take(limit).filter_map(|target| Some(RData::PTR(PTR(name(target)?)))).collect()
        }
        (Node::Alias(target), _) => name(&target).map(|target| RData::CNAME(CNAME(target))).into_iter().collect(),
        (Node::Apex, Type::SOA | Type::ANY) => vec![soa()],
        (Node::Apex, Type::NS) => vec![RData::NS(NS(constant(NAME_SERVER)))],
        (Node::Version, Type::TXT | Type::ANY) => {
            TXT::try_from(SCHEMA_VERSION.to_owned()).map(RData::TXT).into_iter().collect()
        }
        _ => Vec::new(),
    }
}

/// Spreads clients that use the first address.
fn rotated(addresses: &[Ipv4Addr], id: u16) -> impl Iterator<Item = Ipv4Addr> {
    let (front, back) = addresses.split_at(usize::from(id) % addresses.len().max(1));
    back.iter().chain(front).copied()
}

fn srv(ports: &Ports<'_>, limit: usize, additionals: &mut Vec<Record>) -> Vec<RData> {
    let targets = ports.targets(limit);
    let weight = u16::try_from(100 / targets.len().max(1)).unwrap_or(1).max(1);
    let mut data = Vec::new();
    for target in targets {
        let Some(host) = name(&target.name) else { continue };
        additionals.push(record(&host, RData::A(A(target.address))));
        data.push(RData::SRV(SRV::new(0, weight, target.port, host)));
    }
    additionals.dedup();
    data.dedup();
    data
}

/// The zone cannot be transferred, so only the last field, the TTL of negative responses, has an effect.
fn soa() -> RData {
    RData::SOA(SOA::new(constant(NAME_SERVER), constant("hostmaster.cluster.local"), 1, 7200, 1800, 86400, TTL_S))
}

fn record(owner: &Name, data: RData) -> Record {
    Record::from_rdata(owner.clone(), TTL_S, data)
}

fn constant(dotted: &'static str) -> Name {
    name(dotted).expect("the name is valid")
}
