//! Makes the node's links and routes match the network view. All calls block.

use std::fs::File;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::network::{Settings, VXLAN_DEVICE, gateway};

use super::attachments::Attachments;
use super::error::Error;
use super::owner::{self, Marker};
use super::rtnetlink::Rtnetlink;
use super::state::{Config, Mode};
use super::veth::Uplink;
use super::{ipam, overlap, overlay};
use crate::cluster_view::View;
use crate::types::NodeNetwork;

/// How often everything is compared with the kernel, which repairs what other software has removed.
const RESYNC: Duration = Duration::from_secs(10);
/// How long a node may be without a podCIDR before that is a problem.
const SUBNET_WITHIN: Duration = Duration::from_secs(15);

pub struct Reconciler {
    config: Config,
    attachments: Arc<Attachments>,
    /// What is in the kernel.
    pub node: Option<NodeNetwork>,
    synced: Option<Synced>,
    /// The settings whose ranges have passed the overlap check.
    checked: Option<Settings>,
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

/// Whether two views need the same links and routes.
pub fn is_same(one: &View, other: &View) -> bool {
    one.settings == other.settings && (Arc::ptr_eq(&one.nodes, &other.nodes) || one.nodes == other.nodes)
}

impl Reconciler {
    /// Adopts what an earlier agent has left in the kernel.
    pub fn open(config: Config, attachments: Arc<Attachments>) -> Result<Reconciler, Error> {
        let may_have_state = config.data_dir.join(owner::DIRECTORY).exists();
        let marker = if may_have_state { Marker::read(&mut Rtnetlink::open()?)? } else { None };
        let node = marker.filter(|marker| marker.is_of(&config.data_dir)).map(|marker| marker.node());
        let lock = node.map(|_| owner::hold(&config.data_dir)).transpose()?;
        let (synced, checked, without_subnet_since) = (None, None, None);
        let is_shut_down = false;
        Ok(Reconciler {
            config,
            attachments,
            node,
            synced,
            checked,
            without_subnet_since,
            lock,
            may_have_state,
            is_shut_down,
        })
    }

    /// `view` is `None` if the server has none. After an error, no Pod is attached until a later call succeeds.
    pub fn step(&mut self, mode: Mode, view: Option<Arc<View>>) -> Result<(), Error> {
        if self.is_shut_down || (mode == Mode::Host && self.attachments.close_if_empty()) {
            return self.remove();
        }
        let outcome = view.ok_or(Error::OldServer).and_then(|view| self.sync_if_due(view));
        if outcome.is_err() {
            self.attachments.set_uplink(None);
            self.synced = None;
        }
        outcome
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
        self.may_have_state = false;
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
        let device = overlay::sync_device(host, &Marker::new(&node, local, &self.config.data_dir), mtu)?;
        // From here on the VXLAN port is open, so the firewall must start even if a later step fails.
        if self.node.replace(node).is_none_or(|old| old.subnet != node.subnet) {
            self.announce(&node, mtu);
        }
        overlay::sync_sysctls()?;
        let peers = overlay::peers(&node, view.nodes.values().copied());
        overlay::sync_routes(host, device, &node, &peers)?;
        self.attachments.set_uplink(Some(Uplink { gateway: node.gateway, mtu }));
        self.attachments.sweep(host)?;
        self.synced = Some(Synced { at: Instant::now(), view, device });
        Ok(())
    }

    /// Changes nothing. Returns the node's address.
    fn preflight(&mut self, host: &mut Rtnetlink, settings: &Settings) -> Result<Ipv4Addr, Error> {
        let IpAddr::V4(node_ip) = self.config.node_ip else { return Err(Error::NotIpv4(self.config.node_ip)) };
        owner::require_free(host, &self.config.data_dir)?;
        (self.config.prerequisite)().map_err(Error::Prerequisite)?;
        if self.checked != Some(*settings) {
            overlap::check(host, settings)?;
            self.checked = Some(*settings);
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
