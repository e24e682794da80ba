//! Queries and responses, from bytes to bytes.

use std::net::Ipv4Addr;

use hickory_proto::op::{Edns, Message, Query};
use hickory_proto::rr::RecordType::{self, A, AAAA, CNAME, NS, PTR, SOA, SRV, TXT};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;

use super::records::{Outcome, respond};
use crate::dns::lookup::Scope;
use crate::dns::message::{Request, name};
use crate::dns::sockets::Transport;
use crate::dns::zone::Zone;

fn zone() -> Zone {
    let port = |port: u16| json!([{"name": "sql", "protocol": "tcp", "port": port}]);
    let endpoints = json!([{"address": "10.48.0.2", "hostname": "w-0"}, {"address": "10.48.0.3"}]);
    let many: Vec<_> = (0..300).map(|host| json!({"address": Ipv4Addr::from(0x0a30_0100 + host)})).collect();
    let zone = json!({
        "ranges": ["10.48.0.0/12", "10.47.0.0/16"],
        "services": {
            "default": {"kubernetes": {"cluster_ip": "10.47.0.1"}},
            "n": {
                "db": {
                    "cluster_ip": "10.47.0.5", "ports": port(5432),
                    "groups": [{"ports": port(6432), "endpoints": [{"address": "192.0.2.7"}]}],
                },
                "idle": {"cluster_ip": "10.47.0.6"},
                "job": {"ports": port(80), "groups": [{"ports": port(80), "endpoints": endpoints}]},
                "unready": {},
                "node": {"groups": [{"ports": [], "endpoints": [{"address": "192.0.2.1", "hostname": "h", "is_pod": true}]}]},
                "large": {"groups": [{"ports": port(80), "endpoints": many}]},
                "alias": {"external_name": "db.n.svc.cluster.local"},
                "dangling": {"external_name": "none.n.svc.cluster.local"},
                "loop": {"external_name": "loop.n.svc.cluster.local"},
                "outside": {"external_name": "db.example.org"},
                "literal": {"external_name": "192.0.2.9"},
            },
        },
    });
    serde_json::from_value::<Zone>(zone).unwrap().indexed()
}

fn query(dotted: &str, record_type: RecordType) -> Message {
    let mut query = Message::query();
    query.metadata.id = 0;
    query.add_query(Query::query(name(&dotted.replace('$', "svc.cluster.local")).unwrap(), record_type));
    query
}

fn exchange(query: &Message, transport: Transport, scope: Scope<'_>) -> Result<Message, String> {
    let request = Request::parse(query.to_vec().unwrap(), transport).unwrap();
    match respond(&request, Some(&zone()), scope) {
        Outcome::Respond(response) => Ok(Message::from_vec(&request.encode(response).unwrap()).unwrap()),
        Outcome::Forward => Err("forwarded".into()),
        Outcome::Complete(_, target) => Err(format!("completed from {target}")),
    }
}

/// `$` stands for `svc.cluster.local`.
fn check(scope: Scope<'_>, cases: &[(&str, RecordType, &str)]) {
    for &(name, record_type, expected) in cases {
        let summary = exchange(&query(name, record_type), Transport::Udp, scope).map(|response| {
            let data: Vec<_> = response.answers.iter().map(|record| record.data.to_string()).collect();
            let has_soa = response.authorities.iter().any(|record| record.record_type() == SOA);
            match (u16::from(response.response_code), data.is_empty(), has_soa) {
                (0, false, false) => data.join(", ").replace("svc.cluster.local.", "$"),
                (0, true, true) => "NODATA".into(),
                (3, true, true) => "NXDOMAIN".into(),
                (2, true, false) => "SERVFAIL".into(),
                _ => response.to_string(),
            }
        });
        assert_eq!(summary.unwrap_or_else(|other| other), expected, "{name} {record_type}");
    }
}

#[test]
fn records_follow_the_specification() {
    let cases = [
        ("db.n.$", A, "10.47.0.5"),
        ("DB.n.SVC.Cluster.LOCAL", A, "10.47.0.5"),
        ("db.n.$", AAAA, "NODATA"),
        ("db.other.$", A, "NXDOMAIN"),
        ("db.n.n.$", A, "NXDOMAIN"),
        ("idle.n.$", A, "10.47.0.6"),
        ("_sql._tcp.db.n.$", SRV, "0 100 5432 db.n.$"),
        ("_sql._tcp.db.n.$", A, "NODATA"),
        ("_sql._udp.db.n.$", SRV, "NXDOMAIN"),
        ("_tcp.db.n.$", SRV, "NODATA"),
        ("job.n.$", A, "10.48.0.2, 10.48.0.3"),
        ("w-0.job.n.$", A, "10.48.0.2"),
        ("w-0.job.n.$", AAAA, "NODATA"),
        ("10-48-0-3.job.n.$", A, "10.48.0.3"),
        ("w-1.job.n.$", A, "NXDOMAIN"),
        ("_sql._tcp.job.n.$", SRV, "0 50 80 10-48-0-3.job.n.$, 0 50 80 w-0.job.n.$"),
        ("unready.n.$", A, "NXDOMAIN"),
        ("10-48-0-9.n.pod.cluster.local", A, "10.48.0.9"),
        ("10-48-0-256.n.pod.cluster.local", A, "NXDOMAIN"),
        ("5.0.47.10.in-addr.arpa", PTR, "db.n.$"),
        ("2.0.48.10.in-addr.arpa", PTR, "w-0.job.n.$"),
        ("9.0.48.10.in-addr.arpa", PTR, "NXDOMAIN"),
        ("7.2.0.192.in-addr.arpa", PTR, "forwarded"),
        ("1.2.0.192.in-addr.arpa", PTR, "forwarded"),
        ("n.$", A, "NODATA"),
        ("$", A, "NODATA"),
        ("cluster.local", SOA, "ns.dns.cluster.local. hostmaster.cluster.local. 1 7200 1800 86400 5"),
        ("cluster.local", NS, "ns.dns.cluster.local."),
        ("dns-version.cluster.local", TXT, "1.1.0"),
        ("example.org", A, "forwarded"),
        ("alias.n.$", A, "db.n.$, 10.47.0.5"),
        ("alias.n.$", AAAA, "db.n.$"),
        ("dangling.n.$", A, "none.n.$"),
        ("loop.n.$", A, "SERVFAIL"),
        ("outside.n.$", A, "completed from db.example.org"),
        ("outside.n.$", CNAME, "db.example.org."),
        ("literal.n.$", A, "192.0.2.9"),
    ];
    check(Scope::PodNetwork, &cases);
}

#[test]
fn without_the_pod_network_a_service_resolves_to_its_endpoints() {
    let cases = [
        ("db.n.$", A, "192.0.2.7"),
        ("_sql._tcp.db.n.$", SRV, "0 100 6432 192-0-2-7.db.n.$"),
        ("192-0-2-7.db.n.$", A, "192.0.2.7"),
        ("idle.n.$", A, "NODATA"),
        ("kubernetes.default.$", A, "127.1.2.3"),
        ("9.0.48.10.in-addr.arpa", PTR, "forwarded"),
    ];
    check(Scope::Host { nameserver: None, api_host: &|| Some("127.1.2.3".into()) }, &cases);
}

#[test]
fn a_response_is_truncated_to_what_the_client_accepts() {
    let mut large = query("large.n.$", A);
    let size = |query: &Message, transport| {
        let response = exchange(query, transport, Scope::PodNetwork).unwrap();
        (response.answers.len(), response.truncation, response.edns.is_some())
    };
    // The encoder needs room for a name before it compresses it, which may cost the last record.
    assert!(matches!(size(&large, Transport::Udp), (28..=29, true, false)));
    assert_eq!(size(&large, Transport::Tcp), (300, false, false));
    large.edns.insert(Edns::new()).set_max_payload(4096);
    assert!(matches!(size(&large, Transport::Udp), (72..=73, true, true)));
    large.edns.insert(Edns::new()).set_version(1);
    assert_eq!(u16::from(exchange(&large, Transport::Udp, Scope::PodNetwork).unwrap().response_code), 16);
}

#[test]
fn a_damaged_query_gets_a_valid_response_or_none() {
    let (zone, mut random) = (zone(), StdRng::seed_from_u64(1));
    let mut valid = query("_sql._tcp.job.n.$", SRV);
    valid.edns = Some(Edns::new());
    let (valid, mut responses) = (valid.to_vec().unwrap(), 0);
    for _ in 0..5000 {
        let mut bytes = valid.clone();
        for _ in 0..random.random_range(1..4) {
            bytes[random.random_range(0..valid.len())] = random.random();
        }
        bytes.truncate(random.random_range(0..valid.len() * 4));
        let response = match Request::parse(bytes.clone(), Transport::Udp) {
            Err(response) => response,
            Ok(request) => match respond(&request, Some(&zone), Scope::PodNetwork) {
                Outcome::Respond(response) => request.encode(response),
                _ => None,
            },
        };
        let Some(response) = response else { continue };
        assert_eq!(response[..2], bytes[..2]);
        assert!(bytes[2] & 0x80 == 0 && response.len() <= 1232 && Message::from_vec(&response).is_ok(), "{bytes:?}");
        responses += 1;
    }
    assert!(responses > 1000);
}
