//! `resolv.conf`: the node's, and a Pod's as the kubelet forms it.

use std::convert::Infallible;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs};
use std::path::Path;
use std::{fmt, io};

use api::cluster_dns::DOMAIN;
use proto::core_v1::{PodDnsConfig, PodSpec};

/// The limits of glibc and of the kubelet.
const NAMESERVERS_MAX: usize = 3;
const SEARCHES_MAX: usize = 32;
const SEARCH_CHARS_MAX: usize = 2048;
const DOMAIN_CHARS_MAX: usize = 253;

/// A Pod's `dnsPolicy`, once `hostNetwork` is taken into account.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Policy {
    Cluster,
    Node,
    None,
}

impl Policy {
    pub fn of(spec: &PodSpec) -> Policy {
        match spec.dns_policy.as_str() {
            "None" => Policy::None,
            "Default" => Policy::Node,
            "ClusterFirstWithHostNet" => Policy::Cluster,
            _ if spec.host_network => Policy::Node,
            _ => Policy::Cluster,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct ResolvConf {
    nameservers: Vec<String>,
    searches: Vec<String>,
    options: Vec<String>,
}

impl ResolvConf {
    /// As in the C library, a file that cannot be read is empty.
    pub fn read(path: &Path) -> ResolvConf {
        ResolvConf::parse(text_file::decode(&shim::disk::read(path).unwrap_or_default()).lossy())
    }

    /// As in the C library, lines that make no sense are skipped.
    fn parse(text: &str) -> ResolvConf {
        let mut parsed = ResolvConf::default();
        for line in text.split(['\n', '\r']) {
            let mut words = line.split(['#', ';']).next().unwrap_or_default().split_whitespace();
            match words.next() {
                Some("nameserver") => {
                    parsed.nameservers.extend(words.next().filter(|word| address(word).is_some()).map(str::to_owned));
                }
                Some("search" | "domain") => {
                    let domains = words.map(|word| word.trim_end_matches('.')).filter(|domain| !domain.is_empty());
                    parsed.searches = domains.map(str::to_owned).collect();
                }
                Some("options") => words.for_each(|option| parsed.set_option(option.to_owned())),
                _ => {}
            }
        }
        parsed
    }

    /// Where the node sends its queries.
    pub fn servers(&self) -> Vec<SocketAddr> {
        if self.nameservers.is_empty() {
            return vec![(Ipv4Addr::LOCALHOST, 53).into()];
        }
        // Each is an address, so nothing is looked up. This also handles the interface in `fe80::1%eth0`.
        let socket = |server: &String| (server.as_str(), 53).to_socket_addrs().ok()?.next();
        self.nameservers.iter().take(NAMESERVERS_MAX).filter_map(socket).collect()
    }

    /// The node's file, changed for `ClusterFirst`.
    pub fn with_cluster_dns(self, nameserver: Ipv4Addr, namespace: &str) -> ResolvConf {
        let own = [format!("{namespace}.svc.{DOMAIN}"), format!("svc.{DOMAIN}"), DOMAIN.to_owned()];
        ResolvConf {
            nameservers: vec![nameserver.to_string()],
            searches: own.into_iter().chain(self.searches).collect(),
            options: vec!["ndots:5".to_owned()],
        }
    }

    /// The node's file, changed for a Pod with its own network namespace. That reaches neither the node's loopback nor IPv6, so
    /// `forwarder` stands in for such nameservers.
    pub fn reachable_from_pod(mut self, forwarder: Ipv4Addr) -> ResolvConf {
        for server in &mut self.nameservers {
            if !matches!(address(server), Some(IpAddr::V4(ip)) if !ip.is_loopback() && !ip.is_unspecified()) {
                *server = forwarder.to_string();
            }
        }
        if self.nameservers.is_empty() {
            self.nameservers.push(forwarder.to_string());
        }
        self
    }

    /// Adds the Pod's `dnsConfig` and applies the limits. Returns a message for each limit that was exceeded.
    pub fn finish(&mut self, config: Option<&PodDnsConfig>) -> Vec<String> {
        if let Some(config) = config {
            self.nameservers.extend(config.nameservers.iter().cloned());
            self.searches.extend(config.searches.iter().cloned());
            let options = config.options.iter().map(|option| match option.value.as_deref() {
                None | Some("") => option.name.clone(),
                Some(value) => format!("{}:{value}", option.name),
            });
            options.for_each(|option| self.set_option(option.replace(char::is_control, " ")));
        }
        let mut exceeded = Vec::new();
        deduplicate(&mut self.nameservers);
        if self.nameservers.len() > NAMESERVERS_MAX {
            self.nameservers.truncate(NAMESERVERS_MAX);
            exceeded.push(format!(
                "Nameserver limits were exceeded, some nameservers have been omitted, the applied nameserver line is: {}",
                self.nameservers.join(" ")
            ));
        }
        deduplicate(&mut self.searches);
        let (before, mut chars) = (self.searches.len(), 0);
        self.searches.retain(|domain| domain.len() <= DOMAIN_CHARS_MAX);
        self.searches.truncate(SEARCHES_MAX);
        self.searches.retain(|domain| {
            chars += domain.len() + 1;
            chars <= SEARCH_CHARS_MAX + 1
        });
        if self.searches.len() < before {
            exceeded.push(format!(
                "Search Line limits were exceeded, some search paths have been omitted, the applied search line is: {}",
                self.searches.join(" ")
            ));
        }
        exceeded
    }

    /// Replaces an earlier option of the same name.
    fn set_option(&mut self, option: String) {
        match self.options.iter_mut().find(|known| known.split(':').next() == option.split(':').next()) {
            Some(known) => *known = option,
            None => self.options.push(option),
        }
    }
}

impl fmt::Display for ResolvConf {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        for server in &self.nameservers {
            writeln!(out, "nameserver {server}")?;
        }
        for (keyword, words) in [("search", &self.searches), ("options", &self.options)] {
            if !words.is_empty() {
                writeln!(out, "{keyword} {}", words.join(" "))?;
            }
        }
        Ok(())
    }
}

/// Checks a file that the operator has named. The C library's leniency would hide a wrong path or a typing error.
pub fn check(path: &Path) -> io::Result<()> {
    let bytes = shim::disk::read(path)?;
    let Ok(parsed) = text_file::decode(&bytes).parse(|text| Ok::<_, Infallible>(ResolvConf::parse(text)))?;
    if parsed.nameservers.is_empty() {
        return Err(io::Error::other("the file has no nameserver; add a line such as `nameserver 192.0.2.1`"));
    }
    Ok(())
}

fn address(nameserver: &str) -> Option<IpAddr> {
    match nameserver.split_once('%') {
        Some((address, _interface)) => address.parse().ok().filter(IpAddr::is_ipv6),
        None => nameserver.parse().ok(),
    }
}

fn deduplicate(words: &mut Vec<String>) {
    let mut seen = std::collections::HashSet::new();
    words.retain(|word| seen.insert(word.clone()));
}

#[cfg(test)]
mod tests {
    use proto::core_v1::PodDnsConfigOption;

    use super::*;

    const DNS: Ipv4Addr = Ipv4Addr::new(10, 96, 0, 10);
    const NODE: &str = "nameserver 192.0.2.1\nsearch example.org\noptions edns0 ndots:1\n";

    #[test]
    fn comments_line_endings_and_bad_lines_are_skipped() {
        let text = "nameserver\t192.0.2.1 # first\r\n; nameserver 192.0.2.9\r\nnameserver bad\r\nnameserver\r\n\
                    domain old\r\n  search . example.org.\r\noptions edns0 ndots:3\r\noptions ndots:1";
        assert_eq!(ResolvConf::parse(text).to_string(), NODE);
        assert_eq!(ResolvConf::parse("").servers(), ["127.0.0.1:53".parse().unwrap()]);
    }

    #[test]
    fn dns_config_is_merged_into_the_policy() {
        let option =
            |name: &str, value: Option<&str>| PodDnsConfigOption { name: name.into(), value: value.map(Into::into) };
        let config = PodDnsConfig {
            nameservers: vec!["192.0.2.2".into()],
            searches: vec!["example.org".into(), "a.org".into()],
            options: vec![option("ndots", Some("2")), option("rotate\nnameserver", None)],
        };
        let mut conf = ResolvConf::parse(NODE).with_cluster_dns(DNS, "n");
        assert!(conf.finish(Some(&config)).is_empty());
        let expected = "nameserver 10.96.0.10\nnameserver 192.0.2.2\n\
                        search n.svc.cluster.local svc.cluster.local cluster.local example.org a.org\n\
                        options ndots:2 rotate nameserver\n";
        assert_eq!(conf.to_string(), expected);
    }

    #[test]
    fn nameservers_that_a_pod_cannot_reach_are_replaced() {
        let node = ResolvConf::parse("nameserver 127.0.0.53\nnameserver fe80::1%lo\nnameserver 192.0.2.1\n");
        let mut conf = node.reachable_from_pod(DNS);
        conf.finish(None);
        assert_eq!(conf.to_string(), "nameserver 10.96.0.10\nnameserver 192.0.2.1\n");
        assert_eq!(ResolvConf::default().reachable_from_pod(DNS).to_string(), "nameserver 10.96.0.10\n");
    }

    #[test]
    fn what_exceeds_a_limit_is_omitted_and_reported() {
        let config = PodDnsConfig {
            nameservers: (2..5).map(|host| format!("192.0.2.{host}")).collect(),
            searches: (0..32).map(|number| format!("d{number}")).collect(),
            options: Vec::new(),
        };
        let mut conf = ResolvConf::parse(NODE).with_cluster_dns(DNS, "n");
        assert_eq!(conf.finish(Some(&config)).len(), 2);
        assert_eq!((conf.nameservers.len(), conf.searches.len()), (3, 32));
    }

    #[test]
    fn host_network_turns_cluster_first_into_default() {
        let policy = |policy: &str, host_network| {
            Policy::of(&PodSpec { dns_policy: policy.into(), host_network, ..PodSpec::default() })
        };
        assert_eq!([policy("ClusterFirst", false), policy("ClusterFirst", true)], [Policy::Cluster, Policy::Node]);
        assert_eq!(policy("ClusterFirstWithHostNet", true), Policy::Cluster);
    }

    #[test]
    fn a_file_may_come_from_any_editor() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut forms = text_file::samples::saved_forms(NODE);
        forms.push([b"; caf\xe9\n", NODE.as_bytes()].concat());
        for bytes in forms {
            std::fs::write(&file, bytes).unwrap();
            check(file.path()).unwrap();
            assert_eq!(ResolvConf::read(file.path()).to_string(), NODE);
        }
        std::fs::write(&file, b"nameserver 192.0.2.1\nsearch caf\xe9").unwrap();
        let error = check(file.path()).unwrap_err().to_string();
        assert!(error.starts_with("line 2, column 11: the text is not valid UTF-8"), "{error}");
    }
}
