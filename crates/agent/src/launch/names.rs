//! How a container is called and whom it knows by name: the host name, `/etc/hosts` and `/etc/resolv.conf`, as a kubelet writes them.

use std::collections::HashSet;

use proto::core_v1::{Pod, PodSpec};
use proto::raftsman_v1::PodPeer;

use crate::types::spec;

pub const HOSTS: &str = "/etc/hosts";

/// A host name has at most 63 letters.
const HOSTNAME_MAX: usize = 63;

/// The kernel takes no longer one.
const OWN_NAME_MAX: usize = 64;

/// The files of a container that say so, by their paths. `resolver` is the node's own `/etc/resolv.conf`.
pub fn files(pod: &Pod, own_name: &str, hosts: String, resolver: &str) -> Vec<(&'static str, String)> {
    vec![
        ("/etc/hostname", format!("{own_name}\n")),
        (HOSTS, hosts),
        ("/etc/resolv.conf", self::resolver(spec(pod), resolver)),
    ]
}

/// What a container is told when it asks for its host's name. Errors are the message of `CreateContainerConfigError`.
pub fn own_name(pod: &Pod) -> Result<String, String> {
    let (spec, short) = (spec(pod), hostname(pod));
    if spec.set_hostname_as_fqdn != Some(true) || spec.subdomain.is_empty() || spec.hostname_override.is_some() {
        return Ok(short);
    }
    let name = format!("{short}.{}.{}.svc.cluster.local", spec.subdomain, namespace(pod));
    match name.len() {
        ..=OWN_NAME_MAX => Ok(name),
        length => Err(format!(
            "failed to construct FQDN from Pod hostname and cluster domain, FQDN {name} is too long \
             ({OWN_NAME_MAX} characters is the max, {length} characters requested)"
        )),
    }
}

fn hostname(pod: &Pod) -> String {
    let spec = spec(pod);
    let of_pod = pod.metadata.as_ref().map_or("", |metadata| &metadata.name);
    let own = if spec.hostname.is_empty() { of_pod } else { &spec.hostname };
    let name = spec.hostname_override.as_deref().unwrap_or(own);
    name[..name.len().min(HOSTNAME_MAX)].trim_end_matches(['-', '.']).to_owned()
}

fn namespace(pod: &Pod) -> &str {
    pod.metadata.as_ref().map_or("", |metadata| &metadata.namespace)
}

/// `/etc/hosts`, with the Pod's own names, its aliases, and the names of its peers. The subdomain alone names them all.
/// `of_node` is the node's own file, where the Pod gets its entries too.
pub fn hosts(pod: &Pod, ip: &str, peers: &[PodPeer], of_node: Option<&str>) -> String {
    let loopback = "127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback";
    let mut text = format!("{}\n", of_node.unwrap_or(loopback).trim_end());
    let (spec, host, namespace) = (spec(pod), hostname(pod), namespace(pod));
    let subdomain = &spec.subdomain;
    match subdomain.as_str() {
        "" => text += &format!("{ip}\t{host}\n"),
        _ => text += &format!("{ip}\t{}\t{host}\n", in_cluster(&format!("{host}.{subdomain}"), namespace)),
    }
    for alias in &spec.host_aliases {
        text += &format!("{}\t{}\n", alias.ip, alias.hostnames.join("\t"));
    }
    let mut addresses = HashSet::new();
    for peer in peers {
        let mut names = Vec::new();
        if !peer.hostname.is_empty() && (&*peer.hostname, &*peer.ip) != (&host, ip) {
            names.push(in_cluster(&format!("{}.{subdomain}", peer.hostname), namespace));
        }
        if addresses.insert(&peer.ip) {
            names.push(in_cluster(subdomain, namespace));
        }
        if !names.is_empty() {
            text += &format!("{}\t{}\n", peer.ip, names.join("\t"));
        }
    }
    text
}

/// All forms of a name. On Kubernetes the resolver completes the short ones.
fn in_cluster(short: &str, namespace: &str) -> String {
    format!("{short}.{namespace}.svc.cluster.local\t{short}.{namespace}.svc\t{short}.{namespace}\t{short}")
}

/// `/etc/resolv.conf`: the node's own, changed as the Pod's dnsPolicy and dnsConfig say.
fn resolver(spec: &PodSpec, of_node: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    if spec.dns_policy != "None" {
        lines.extend(of_node.lines().filter(|line| !line.starts_with(['#', ';'])).map(ToOwned::to_owned));
    }
    if let Some(config) = &spec.dns_config {
        let all = |keyword: &str, own: &[String]| {
            let listed = lines.iter().filter_map(|line| line.strip_prefix(keyword)?.strip_prefix(' '));
            let mut words: Vec<String> = listed.flat_map(str::split_ascii_whitespace).map(ToOwned::to_owned).collect();
            words.extend(own.iter().filter(|word| !words.contains(word)).cloned().collect::<Vec<_>>());
            words
        };
        let options: Vec<String> = config
            .options
            .iter()
            .map(|option| match &option.value {
                Some(value) => format!("{}:{value}", option.name),
                None => option.name.clone(),
            })
            .collect();
        let (servers, searches, options) =
            (all("nameserver", &config.nameservers), all("search", &config.searches), all("options", &options));
        lines = servers.iter().map(|server| format!("nameserver {server}")).collect();
        let lists = [("search", searches), ("options", options)];
        lines.extend(
            lists
                .iter()
                .filter(|(_, words)| !words.is_empty())
                .map(|(key, words)| format!("{key} {}", words.join(" "))),
        );
    }
    lines.iter().map(|line| format!("{line}\n")).collect()
}

#[cfg(test)]
mod tests {
    use proto::core_v1::{HostAlias, PodDnsConfig, PodDnsConfigOption};
    use proto::meta_v1::ObjectMeta;

    use super::*;

    #[test]
    fn a_pod_knows_itself_its_aliases_and_its_peers() {
        let metadata =
            ObjectMeta { name: format!("a{}", "-b".repeat(40)), namespace: "n".into(), ..Default::default() };
        let mut pod = Pod { metadata: Some(metadata), ..Pod::default() };
        assert_eq!(hostname(&pod), format!("a{}", "-b".repeat(31)));
        let alias = HostAlias { ip: "1.2.3.4".into(), hostnames: vec!["x".into(), "y".into()] };
        pod.spec = Some(PodSpec {
            hostname: "h".into(),
            subdomain: "s".into(),
            host_aliases: vec![alias],
            ..PodSpec::default()
        });
        let peer = |name: &str, ip: &str| PodPeer { hostname: name.into(), ip: ip.into() };
        let peers = [peer("h", "10.0.0.1"), peer("i", "10.0.0.2"), peer("", "10.0.0.2"), peer("", "10.0.0.3")];
        let text = hosts(&pod, "10.0.0.1", &peers, None);
        let all = "s.n.svc.cluster.local\ts.n.svc\ts.n\ts";
        let expected = format!(
            "
10.0.0.1\th.s.n.svc.cluster.local\th.s.n.svc\th.s.n\th.s\th
1.2.3.4\tx\ty
10.0.0.1\t{all}
10.0.0.2\ti.s.n.svc.cluster.local\ti.s.n.svc\ti.s.n\ti.s\t{all}
10.0.0.3\t{all}\n"
        );
        assert!(text.ends_with(&expected), "{text}");
    }

    #[test]
    fn a_container_is_told_the_name_that_its_pod_asks_for() {
        let metadata = ObjectMeta { name: "p".into(), namespace: "n".into(), ..Default::default() };
        let mut pod = Pod { metadata: Some(metadata), spec: Some(PodSpec::default()), ..Pod::default() };
        let mut with = |change: fn(&mut PodSpec)| {
            change(pod.spec.get_or_insert_default());
            own_name(&pod)
        };
        assert_eq!(with(|spec| spec.subdomain = "s".into()), Ok("p".into()));
        assert_eq!(with(|spec| spec.set_hostname_as_fqdn = Some(true)), Ok("p.s.n.svc.cluster.local".into()));
        assert!(with(|spec| spec.hostname = "h".repeat(50)).unwrap_err().contains("is too long (64 characters"));
        assert_eq!(with(|spec| spec.hostname_override = Some("any.name".into())), Ok("any.name".into()));
    }

    #[test]
    fn what_the_pod_asks_for_joins_what_the_node_has() {
        let of_node = "# by hand\nnameserver 9.9.9.9\nsearch example.org\n";
        assert_eq!(resolver(&PodSpec::default(), of_node), "nameserver 9.9.9.9\nsearch example.org\n");
        let option = PodDnsConfigOption { name: "ndots".into(), value: Some("2".into()) };
        let config = PodDnsConfig {
            nameservers: vec!["1.1.1.1".into()],
            searches: vec!["example.org".into(), "a.org".into()],
            options: vec![option],
        };
        let spec = PodSpec { dns_config: Some(config), ..PodSpec::default() };
        let joined = "nameserver 9.9.9.9\nnameserver 1.1.1.1\nsearch example.org a.org\noptions ndots:2\n";
        assert_eq!(resolver(&spec, of_node), joined);
        let alone = PodSpec { dns_policy: "None".into(), ..spec };
        assert_eq!(resolver(&alone, of_node), "nameserver 1.1.1.1\nsearch example.org a.org\noptions ndots:2\n");
    }
}
