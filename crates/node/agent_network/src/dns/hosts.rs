//! `/etc/hosts`: the node's, and a Pod's.

use std::collections::HashSet;
use std::net::{IpAddr, Ipv4Addr};

use api::cluster_dns::DOMAIN;
use api::pod_spec as spec;
use proto::core_v1::Pod;
use proto::raftsman_v1::PodPeer;

use crate::hostname::{hostname, namespace};

pub const HOSTS: &str = "/etc/hosts";

/// The most that Services add to a Pod's file. Every lookup reads all of it.
pub const SERVICE_BYTES_MAX: usize = 1 << 20;

const LOOPBACK: &str = "127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback";

/// A name of the cluster.
#[derive(Debug, PartialEq)]
pub struct Entry {
    pub namespace: String,
    pub service: String,
    /// `None`: the entry is the Service's own.
    pub hostname: Option<String>,
    pub addresses: Vec<Ipv4Addr>,
}

pub fn of_node() -> String {
    let bytes = std::fs::read(HOSTS).unwrap_or_else(|_| LOOPBACK.into());
    text_file::decode(&bytes).lossy().to_owned()
}

/// The addresses that a hosts file has for a name.
pub fn addresses(text: &str, name: &str) -> Vec<IpAddr> {
    let address = |line: &str| {
        let mut words = line.split('#').next()?.split_whitespace();
        let address = words.next()?;
        words.any(|word| word.eq_ignore_ascii_case(name)).then(|| address.parse().ok())?
    };
    text.split(['\n', '\r']).filter_map(address).collect()
}

/// The start of a Pod's file: its own names and its aliases. With `hostNetwork`, the node's entries come first.
pub fn own(pod: &Pod, ip: &str) -> String {
    let (spec, host) = (spec(pod), hostname(pod));
    let mut text = if spec.host_network { of_node().trim_end().to_owned() } else { LOOPBACK.to_owned() };
    text += &match spec.subdomain.as_str() {
        "" => format!("\n{ip}\t{host}\n"),
        subdomain => format!("\n{ip}\t{}\t{host}\n", all_forms(&format!("{host}.{subdomain}"), namespace(pod))),
    };
    for alias in &spec.host_aliases {
        text += &format!("{}\t{}\n", alias.ip, alias.hostnames.join("\t"));
    }
    text
}

/// The lines of the other Pods in the Pod's subdomain. The subdomain alone names them all.
pub fn peers(pod: &Pod, ip: &str, peers: &[PodPeer]) -> String {
    let (subdomain, host, namespace) = (&spec(pod).subdomain, hostname(pod), namespace(pod));
    let (mut text, mut addresses) = (String::new(), HashSet::new());
    for peer in peers {
        let mut names = Vec::new();
        if !peer.hostname.is_empty() && (&*peer.hostname, &*peer.ip) != (&host, ip) {
            names.push(all_forms(&format!("{}.{subdomain}", peer.hostname), namespace));
        }
        if addresses.insert(&peer.ip) {
            names.push(all_forms(subdomain, namespace));
        }
        if !names.is_empty() {
            text += &format!("{}\t{}\n", peer.ip, names.join("\t"));
        }
    }
    text
}

/// The lines of the cluster's Services, without the one named `except` in the Pod's namespace. Also returns whether all fit.
/// Services come before single endpoints, and the Pod's namespace before others.
pub fn services(table: &[Entry], own_namespace: &str, except: Option<&str>) -> (String, bool) {
    let is_own = |entry: &Entry| entry.namespace == own_namespace;
    let mut entries: Vec<_> = table.iter().filter(|entry| !is_own(entry) || Some(&*entry.service) != except).collect();
    entries.sort_by_key(|entry| (entry.hostname.is_some(), !is_own(entry)));
    let mut text = String::new();
    for entry in entries {
        let Entry { namespace, service, hostname, addresses } = entry;
        let short = hostname.as_ref().map_or_else(|| service.clone(), |hostname| format!("{hostname}.{service}"));
        let names = if is_own(entry) { all_forms(&short, namespace) } else { qualified_forms(&short, namespace) };
        for address in addresses {
            // glibc does not strip the final dot of an absolute name before it searches this file.
            let line = format!("{address}\t{names}\t{short}.{namespace}.svc.{DOMAIN}.\n");
            if text.len() + line.len() > SERVICE_BYTES_MAX {
                return (text, false);
            }
            text += &line;
        }
    }
    (text, true)
}

/// Search domains do not apply to this file, so it lists every form of a name.
fn all_forms(short: &str, namespace: &str) -> String {
    format!("{}\t{short}", qualified_forms(short, namespace))
}

fn qualified_forms(short: &str, namespace: &str) -> String {
    format!("{short}.{namespace}.svc.{DOMAIN}\t{short}.{namespace}.svc\t{short}.{namespace}")
}

#[cfg(test)]
mod tests {
    use proto::core_v1::{HostAlias, PodSpec};
    use proto::meta_v1::ObjectMeta;

    use super::*;

    #[test]
    fn a_pod_knows_itself_its_aliases_and_its_peers() {
        let alias = HostAlias { ip: "1.2.3.4".into(), hostnames: vec!["x".into(), "y".into()] };
        let spec =
            PodSpec { hostname: "h".into(), subdomain: "s".into(), host_aliases: vec![alias], ..PodSpec::default() };
        let metadata = ObjectMeta { namespace: "n".into(), ..Default::default() };
        let pod = Pod { metadata: Some(metadata), spec: Some(spec), ..Pod::default() };
        let peer = |name: &str, ip: &str| PodPeer { hostname: name.into(), ip: ip.into() };
        let known = [peer("h", "10.0.0.1"), peer("i", "10.0.0.2"), peer("", "10.0.0.2"), peer("", "10.0.0.3")];
        let all = "s.n.svc.cluster.local\ts.n.svc\ts.n\ts";
        let expected = format!(
            "{LOOPBACK}
10.0.0.1\th.s.n.svc.cluster.local\th.s.n.svc\th.s.n\th.s\th
1.2.3.4\tx\ty
10.0.0.1\t{all}
10.0.0.2\ti.s.n.svc.cluster.local\ti.s.n.svc\ti.s.n\ti.s\t{all}
10.0.0.3\t{all}\n"
        );
        assert_eq!(own(&pod, "10.0.0.1") + &peers(&pod, "10.0.0.1", &known), expected);
    }

    #[test]
    fn another_namespace_cannot_crowd_out_the_pods_own_services() {
        let entry = |namespace: &str, addresses| Entry {
            namespace: namespace.into(),
            service: "db".into(),
            hostname: None,
            addresses,
        };
        let table = [entry("a", (0..20_000).map(Ipv4Addr::from).collect()), entry("z", vec![[192, 0, 2, 1].into()])];
        let (text, is_complete) = services(&table, "z", None);
        assert!(!is_complete && text.len() <= SERVICE_BYTES_MAX);
        assert_eq!(addresses(&text, "DB"), [IpAddr::from([192, 0, 2, 1])]);
        assert!(!addresses(&text, "db.a").is_empty());
        assert!(addresses(&services(&table, "z", Some("db")).0, "db").is_empty());
    }
}
