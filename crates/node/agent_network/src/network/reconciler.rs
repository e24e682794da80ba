//! Makes the node's links and routes match the network view. All calls block.

use std::fs::File;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::network::{Settings, VXLAN_DEVICE, gateway};

use super::attachments::Attachments;
use super::error::Error;
use super::owner::{self, Marker};
use super::repairs::Repairs;
use super::rtnetlink::Rtnetlink;
use super::state::{Config, Mode};
use super::veth::{self, Uplink};
use super::{ipam, overlay, preflight};
use crate::cluster_view::{Node, View};
use crate::types::{NodeNetwork, REPAIRED};

/// How often everything is compared with the kernel, which repairs what other software has removed.
const RESYNC: Duration = Duration::from_secs(10);
/// How often the host is checked for new conflicts, such as the routes and nameservers of a VPN.
const RECHECK: Duration = Duration::from_secs(60);
/// How long a node may be without a podCIDR before that is a problem.
const SUBNET_WITHIN: Duration = Duration::from_secs(15);

pub struct Reconciler {
    config: Config,
    attachments: Arc<Attachments>,
    /// What is in the kernel.
    pub node: Option<NodeNetwork>,
    synced: Option<Synced>,
    applied: Option<Applied>,
    /// The settings that last passed [`preflight::check`], and when.
    checked: Option<(Settings, Instant)>,
    /// The warnings of that check.
    conflicts: Vec<String>,
    /// The reasons and messages of the events that the caller has yet to record.
    pub warnings: Vec<(&'static str, String)>,
    without_subnet_since: Option<Instant>,
    lock: Option<File>,
    /// The kernel may have links or routes of this agent.
    may_have_state: bool,
    /// After [`Reconciler::shut_down`], nothing is set up again.
    is_shut_down: bool,
}

/// The last successful pass.
struct Synced {
    at: Instant,
    view: Arc<View>,
    device: u32,
}

/// What was last set up completely. If any of it is missing and still wanted, another program has removed it.
struct Applied {
    marker: Marker,
    mtu: u32,
    /// Empty if an earlier agent set them up.
    peers: Vec<Node>,
}

/// Whether two views need the same links and routes.
pub fn is_same(one: &View, other: &View) -> bool {
    one.settings == other.settings && (Arc::ptr_eq(&one.nodes, &other.nodes) || one.nodes == other.nodes)
}

impl Reconciler {
    /// Adopts what an earlier agent has left in the kernel.
    pub fn open(config: Config, attachments: Arc<Attachments>) -> Result<Reconciler, Error> {
        let may_have_state = config.data_dir.join(owner::DIRECTORY).exists();
        let device = if may_have_state { Rtnetlink::open()?.link(VXLAN_DEVICE)? } else { None };
        let applied = device.and_then(|link| {
            let marker = Marker::parse(&link.alias).filter(|marker| marker.is_of(&config.data_dir))?;
            Some(Applied { marker, mtu: link.mtu, peers: Vec::new() })
        });
        let node = applied.as_ref().map(|applied| applied.marker.node());
        let lock = node.map(|_| owner::hold(&config.data_dir)).transpose()?;
        let (synced, checked, without_subnet_since) = (None, None, None);
        let is_shut_down = false;
        Ok(Reconciler {
            config,
            attachments,
            node,
            synced,
            applied,
            checked,
            conflicts: Vec::new(),
            warnings: Vec::new(),
            without_subnet_since,
            lock,
            may_have_state,
            is_shut_down,
        })
    }

    /// After an error, no Pod is attached until a later call succeeds.
    pub fn step(&mut self, mode: Mode, view: Arc<View>) -> Result<(), Error> {
        if self.is_shut_down || (mode == Mode::Host && self.attachments.close_if_empty()) {
            return self.remove();
        }
        let outcome = self.sync_if_due(view);
        if outcome.is_err() {
            self.attachments.set_uplink(None);
            self.synced = None;
        }
        outcome
    }

    pub fn set_node_ip(&mut self, address: IpAddr) {
        (self.config.node_ip, self.synced) = (address, None);
    }

    /// Detaches all Pods and removes the node's links and routes.
    pub fn shut_down(&mut self) -> Result<(), Error> {
        self.is_shut_down = true;
        self.attachments.set_uplink(None);
        self.attachments.uids().iter().try_for_each(|uid| self.attachments.detach(uid))?;
        self.remove()
    }

    fn remove(&mut self) -> Result<(), Error> {
        if self.may_have_state {
            let mut host = Rtnetlink::open()?;
            if Marker::read(&mut host)?.is_none_or(|marker| marker.is_of(&self.config.data_dir)) {
                overlay::remove(&mut host)?;
            }
        }
        (self.node, self.synced, self.checked, self.without_subnet_since) = (None, None, None, None);
        (self.applied, self.may_have_state) = (None, false);
        Ok(())
    }

    fn sync_if_due(&mut self, view: Arc<View>) -> Result<(), Error> {
        let mut host = Rtnetlink::open()?;
        let device = host.link(VXLAN_DEVICE)?.filter(|link| link.is_up).map(|link| link.index);
        let is_current = |synced: &Synced| {
            Some(synced.device) == device && synced.at.elapsed() < RESYNC && is_same(&synced.view, &view)
        };
        if !self.synced.as_ref().is_some_and(is_current) {
            return self.sync(&mut host, view);
        }
        if self.attachments.take_detached() { self.attachments.sweep(&mut host) } else { Ok(()) }
    }

    fn sync(&mut self, host: &mut Rtnetlink, view: Arc<View>) -> Result<(), Error> {
        let node_ip = self.preflight(host, &view.settings)?;
        let Some(node) = self.own_network(&view)? else { return Ok(()) };
        if self.lock.is_none() {
            self.lock = Some(owner::hold(&self.config.data_dir)?);
        }
        self.may_have_state = true;
        self.attachments.use_subnet(node.subnet)?;
        let (local, mtu) = overlay::underlay(host, node_ip)?;
        let mtu = self.config.options.mtu.unwrap_or(mtu);
        let (marker, mut repairs) = (Marker::new(&node, local, &self.config.data_dir), Repairs::default());
        self.applied.take_if(|applied| (&applied.marker, applied.mtu) != (&marker, mtu));
        let device = overlay::sync_device(host, &marker, mtu, &mut repairs)?;
        // From here on the VXLAN port is open, so the firewall must start even if a later step fails.
        // The marker's form equals what was adopted at the start, so the firewall is not restarted in the middle of a repair.
        if self.node.replace(marker.node()).is_none_or(|old| old.subnet != node.subnet) {
            self.announce(&node, mtu);
        }
        let peers = overlay::peers(&node, view.nodes.values().copied());
        let known = self.applied.as_ref().map_or(&[][..], |applied| &applied.peers);
        overlay::sync_routes(host, device, &node, &peers, known, &mut repairs)?;
        if self.applied.replace(Applied { marker, mtu, peers }).is_none() {
            // This was the first set-up, or one for other settings.
            repairs = Repairs::default();
        }
        let uplink = Uplink { gateway: node.gateway, mtu };
        self.attachments.set_uplink(Some(uplink));
        self.repair_pods(host, uplink, &mut repairs)?;
        self.warnings.extend(repairs.message().map(|message| (REPAIRED, message)));
        self.attachments.sweep(host)?;
        self.synced = Some(Synced { at: Instant::now(), view, device });
        Ok(())
    }

    fn repair_pods(&self, host: &mut Rtnetlink, uplink: Uplink, repairs: &mut Repairs) -> Result<(), Error> {
        let intact = veth::intact(host, uplink.gateway)?;
        let is_suspect = |uid: &&String| self.attachments.get(uid).is_some_and(|pod| !intact.contains(&pod.address));
        for uid in self.attachments.uids().iter().filter(is_suspect) {
            let _guard = self.attachments.lock(uid);
            let Some(attachment) = self.attachments.get(uid) else { continue };
            // A Pod with NET_ADMIN can make this fail, which must not take the node out of service.
            if let Err(error) = veth::repair(host, uid, &attachment, uplink, repairs) {
                tracing::warn!(pod = uid, %error, "cannot repair a Pod's network");
            }
        }
        Ok(())
    }

    /// Changes nothing. Returns the node's address.
    fn preflight(&mut self, host: &mut Rtnetlink, settings: &Settings) -> Result<Ipv4Addr, Error> {
        let IpAddr::V4(node_ip) = self.config.node_ip else { return Err(Error::NotIpv4(self.config.node_ip)) };
        owner::require_free(host, &self.config.data_dir)?;
        (self.config.prerequisite)().map_err(Error::Prerequisite)?;
        if self.checked.is_none_or(|(checked, at)| checked != *settings || at.elapsed() >= RECHECK) {
            let in_place = self.node.map(|node| node.settings);
            let conflicts = match preflight::check(host, settings, in_place, &self.config.resolv_conf) {
                // A link can vanish while it is read, which must not take a working node out of service.
                Err(error @ Error::System { .. }) if self.checked.is_some_and(|(checked, _)| checked == *settings) => {
                    tracing::warn!(%error, "cannot check the host for conflicts with the Pod network");
                    self.conflicts.clone()
                }
                checked => checked?.iter().map(Error::to_string).collect(),
            };
            let new = conflicts.iter().filter(|conflict| !self.conflicts.contains(conflict));
            self.warnings.extend(new.map(|conflict| ("HostConflict", conflict.clone())));
            (self.checked, self.conflicts) = (Some((*settings, Instant::now())), conflicts);
        }
        Ok(node_ip)
    }

    /// `None` while the podCIDR may still be on its way.
    fn own_network(&mut self, view: &View) -> Result<Option<NodeNetwork>, Error> {
        let settings = view.settings;
        let subnet = view.nodes.get(&self.config.node_name).map(|node| node.pod_cidr);
        if let Some(subnet) = subnet.filter(|subnet| settings.admits(*subnet)) {
            self.without_subnet_since = None;
            return Ok(Some(NodeNetwork { settings, subnet, gateway: gateway(subnet) }));
        }
        self.attachments.set_uplink(None);
        self.synced = None;
        let is_full =
            view.nodes.values().filter(|node| settings.admits(node.pod_cidr)).count() >= settings.node_capacity();
        if is_full || self.without_subnet_since.get_or_insert_with(Instant::now).elapsed() >= SUBNET_WITHIN {
            return Err(Error::NoSubnet(settings.pod_cidr));
        }
        Ok(None)
    }

    fn announce(&self, node: &NodeNetwork, mtu: u32) {
        let (subnet, addresses, max_pods) = (node.subnet, ipam::capacity(node.subnet), self.config.max_pods);
        tracing::info!(%subnet, mtu, "setting up the Pod network");
        if addresses < max_pods as usize {
            tracing::warn!(%subnet, addresses, max_pods, "the node's subnet has fewer addresses than --max-pods");
        }
        if self.config.node_ip.is_loopback() {
            tracing::info!(
                "the node's address is on loopback, so Pods of other nodes cannot reach its Pods; see --node-ip"
            );
        }
    }
}
