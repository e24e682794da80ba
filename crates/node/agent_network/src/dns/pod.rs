//! How one Pod resolves names.
//!
//! | Node | Nameserver | `/etc/hosts` also lists |
//! |---|---|---|
//! | Pod network | the `kube-dns` Service | `kubernetes.default.svc` |
//! | host network | a loopback address | the Pod's subdomain |
//! | host network, port 53 unavailable | the node's | the Pod's subdomain, and all Services |
//! | host network, before the first network view | the node's | the Pod's subdomain |

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use api::cluster_dns::DOMAIN;
use api::pod_spec as spec;
use proto::core_v1::Pod;
use tokio::time::{sleep, timeout};

use super::error::Error;
use super::hosts::{self, HOSTS};
use super::hosts_table::REFRESH;
use super::node::Dns;
use super::peers::Peers;
use super::port_warning;
use super::resolv_conf::{Policy, ResolvConf};
use super::state::{ApiServer, PodNetwork};
use crate::cluster_view::{API_HOST, View};
use crate::hostname::{namespace, own_name};

/// How long a Pod's first container waits for the Services that were created before the Pod.
const VIEW_WITHIN: Duration = Duration::from_secs(15);
/// Changes of `/etc/hosts` are coalesced for this long, and for 10 s more per MiB of the file.
const HOSTS_PAUSE: Duration = Duration::from_millis(250);

/// A Pod and its place in the network.
#[derive(Clone, Copy)]
pub struct Attachment<'a> {
    pub pod: &'a Pod,
    /// The node's address, if the Pod is on the host's network.
    pub ip: &'a str,
    /// Whether the Pod has its own network namespace.
    pub own_namespace: bool,
    /// Also set for a `hostNetwork` Pod on a node that has the Pod network.
    pub pod_network: Option<PodNetwork>,
}

impl Attachment<'_> {
    fn policy(&self) -> Policy {
        Policy::of(spec(self.pod))
    }

    /// Whether the Pod needs the loopback nameserver, or its substitute.
    fn needs_loopback(&self) -> bool {
        self.pod_network.is_none() && self.policy() == Policy::Cluster
    }

    /// On the Pod network, cluster DNS alone serves a subdomain. Elsewhere it may be unavailable, or lack endpoints during an upgrade.
    fn lists_peers(&self) -> bool {
        let has_cluster_dns = self.pod_network.is_some() && self.policy() == Policy::Cluster;
        !has_cluster_dns && !spec(self.pod).subdomain.is_empty()
    }
}

/// What a container starts with.
pub struct Files {
    /// By path in the container.
    pub files: Vec<(&'static str, String)>,
    /// Reason and message of Warning events. They are returned for the Pod's first container only.
    pub warnings: Vec<(&'static str, String)>,
}

#[derive(Default)]
pub struct PodDns {
    peers: Peers,
    /// Whether `/etc/hosts` lists the Services. `None`: not known yet.
    lists_services: Option<bool>,
    /// The `/etc/hosts` that the containers have, if it can change.
    hosts: Option<String>,
    is_prepared: bool,
}

impl PodDns {
    /// Call this before every container start. Cancel-safe.
    pub async fn prepare(&mut self, dns: &Dns, attachment: Attachment<'_>) -> Result<Files, Error> {
        let (pod, policy, mut warnings) = (attachment.pod, attachment.policy(), Vec::new());
        let mut view = None;
        if attachment.pod_network.is_some() || attachment.needs_loopback() {
            if !self.is_prepared && timeout(VIEW_WITHIN, dns.view.reached(revision(pod))).await.is_err() {
                let message = "The node's list of Services is not up to date, so recently created Services may not resolve \
                               at first. Check the agent's connection to the API servers";
                warnings.push(("StaleClusterDNS", message.to_owned()));
            }
            view = dns.view.current();
        }
        let nameserver = match nameserver(dns, attachment, view.as_deref()).await {
            // On the host's network the node's resolvers remain, so only a Pod that has no substitute waits.
            Err(error) if !attachment.own_namespace && (attachment.needs_loopback() || policy != Policy::Cluster) => {
                warnings.push(("ClusterDNSUnavailable", error.to_string()));
                None
            }
            nameserver => nameserver?,
        };
        // Once a container depends on the list, it stays.
        let needs_list = attachment.needs_loopback() && view.is_some() && nameserver.is_none();
        self.lists_services = Some(self.lists_services == Some(true) || needs_list);
        if attachment.lists_peers() {
            self.peers.wait_for_first(&dns.client, pod).await;
        }
        let (hosts, is_complete) = self.render_hosts(dns, attachment).await;

        let node =
            if policy == Policy::None { ResolvConf::default() } else { ResolvConf::read(&dns.settings.resolv_conf) };
        let mut resolv_conf = match (policy, nameserver) {
            (Policy::Cluster, Some(nameserver)) => node.with_cluster_dns(nameserver, namespace(pod)),
            (Policy::Node, Some(nameserver)) if attachment.own_namespace => node.reachable_from_pod(nameserver),
            _ => node,
        };
        let exceeded = resolv_conf.finish(spec(pod).dns_config.as_ref());
        if std::mem::replace(&mut self.is_prepared, true) {
            warnings.clear();
        } else {
            warnings.extend(exceeded.into_iter().map(|message| ("DNSConfigForming", message)));
            warnings.extend(host_network_warnings(dns, attachment, view.as_ref(), is_complete));
        }
        if self.is_dynamic(attachment) {
            // If the Pod's other containers have another text, `next_hosts` must replace both.
            let is_uniform = self.hosts.as_ref().is_none_or(|others| *others == hosts);
            self.hosts = Some(if is_uniform { hosts.clone() } else { String::new() });
        }
        // An invalid name keeps the container from starting, with a message of its own.
        let hostname = own_name(pod).unwrap_or_default() + "\n";
        let files = vec![("/etc/hostname", hostname), (HOSTS, hosts), ("/etc/resolv.conf", resolv_conf.to_string())];
        Ok(Files { files, warnings })
    }

    /// Returns the Pod's new `/etc/hosts` when it changes, which for most Pods is never. Cancel-safe.
    pub async fn next_hosts(&mut self, dns: &Dns, attachment: Attachment<'_>) -> String {
        // After a restart of the agent, the containers keep their file until all of its content is known again.
        if attachment.lists_peers() && !self.is_prepared && !self.peers.is_known() {
            self.peers.change(&dns.client, attachment.pod).await;
        }
        if self.lists_services.is_none() {
            if attachment.needs_loopback() {
                dns.view.reached(0).await;
            }
            self.lists_services = Some(attachment.needs_loopback() && !matches!(dns.serve(None).await, Ok(Some(_))));
        }
        if !self.is_dynamic(attachment) {
            return std::future::pending().await;
        }
        loop {
            let mut views = dns.view.subscribe();
            // The weak reference keeps newer Services from reusing the address.
            let seen = views.borrow_and_update().as_ref().map(|view| Arc::downgrade(&view.services));
            let services = seen.as_ref().map(|seen| seen.as_ptr().addr());
            let (hosts, _) = self.render_hosts(dns, attachment).await;
            if self.hosts.as_ref() != Some(&hosts) {
                self.hosts = Some(hosts.clone());
                return hosts;
            }
            let pause = HOSTS_PAUSE + Duration::from_micros(10 * hosts.len() as u64);
            let services_change = async {
                let differs =
                    |view: &Option<Arc<View>>| view.as_ref().map(|view| Arc::as_ptr(&view.services).addr()) != services;
                // The timeout also refreshes the addresses of ExternalName targets.
                timeout(REFRESH, async { views.wait_for(differs).await.is_ok() }).await.ok();
                sleep(pause).await;
            };
            let lists_services = self.lists_services == Some(true);
            tokio::select! {
                () = self.peers.change(&dns.client, attachment.pod), if attachment.lists_peers() => {}
                () = services_change, if lists_services => {}
            }
        }
    }

    fn is_dynamic(&self, attachment: Attachment<'_>) -> bool {
        attachment.lists_peers() || self.lists_services == Some(true)
    }

    /// Also returns whether all Services fit.
    async fn render_hosts(&mut self, dns: &Dns, attachment: Attachment<'_>) -> (String, bool) {
        let Attachment { pod, ip, .. } = attachment;
        let (mut text, mut is_complete) = (hosts::own(pod, ip), true);
        match dns.view.current() {
            // KUBERNETES_SERVICE_HOST is this name. It must resolve under any dnsPolicy and NetworkPolicy.
            Some(view) if attachment.pod_network.is_some() => {
                text += &format!("{}\t{API_HOST}.{DOMAIN}\t{API_HOST}\n", view.settings.api_address());
            }
            Some(view) if self.lists_services == Some(true) => {
                let api_host = ApiServer::all(&dns.client).into_iter().next().map(|server| server.host);
                let table = dns.tables.get(dns.zones.get(&view), api_host).await;
                let except = (!self.peers.known().is_empty()).then_some(spec(pod).subdomain.as_str());
                let (services, all_fit) = hosts::services(&table, namespace(pod), except);
                text += &services;
                is_complete = all_fit;
            }
            _ => {}
        }
        (text + &hosts::peers(pod, ip, self.peers.known()), is_complete)
    }
}

/// The address of cluster DNS, if the Pod can use it.
async fn nameserver(dns: &Dns, attachment: Attachment<'_>, view: Option<&View>) -> Result<Option<Ipv4Addr>, Error> {
    if attachment.pod_network.is_some() {
        let address = view.ok_or(Error::NoView)?.settings.dns_address();
        dns.serve(attachment.pod_network).await?;
        return Ok(Some(address));
    }
    if view.is_some() { dns.serve(None).await } else { Ok(None) }
}

fn host_network_warnings(
    dns: &Dns,
    attachment: Attachment<'_>,
    view: Option<&Arc<View>>,
    is_complete: bool,
) -> Vec<(&'static str, String)> {
    let mut warnings = Vec::new();
    if let Some(view) = view.filter(|_| attachment.needs_loopback()) {
        let message = port_warning::message(&dns.zones.get(view), attachment.pod);
        warnings.extend(message.map(|message| ("ServicePortNotTranslated", message)));
    }
    if !is_complete {
        let message = format!(
            "The cluster's Service names exceed {} bytes in /etc/hosts, so some have been omitted. Run the agent as root with \
             port 53 free, or with --pod-network",
            hosts::SERVICE_BYTES_MAX
        );
        warnings.push(("DNSConfigForming", message));
    }
    warnings
}

fn revision(pod: &Pod) -> i64 {
    pod.metadata.as_ref().and_then(|metadata| metadata.resource_version.parse().ok()).unwrap_or(0)
}
