//! What the command line does with a machine's Pod network while no agent is involved. All calls block.

use std::net::Ipv4Addr;
use std::path::Path;

use api::network::{Settings, VXLAN_DEVICE};

use super::attachments::Attachments;
use super::error::{Context, Error};
use super::owner::{self, Marker};
use super::rtnetlink::Rtnetlink;
use super::veth::{self, Uplink};
use super::{namespace, overlap, overlay};

/// Creates both kinds of link in a throwaway network namespace.
pub fn check_kernel() -> Result<(), Error> {
    namespace::inside_new(|| {
        let (mut scratch, address) = (Rtnetlink::open()?, Ipv4Addr::UNSPECIFIED);
        scratch.add_link("veth", veth::pair(address, Uplink { gateway: address, mtu: 1500 }, None))?;
        scratch.add_link(VXLAN_DEVICE, overlay::vxlan(Settings::default().vxlan_port, None)).map(drop)
    })
}

/// Whether the agent with this data directory could set up these ranges. Those that it has already set up take precedence.
pub fn check_host(data_dir: &Path, settings: &Settings) -> Result<(), Error> {
    let mut host = Rtnetlink::open()?;
    owner::require_free(&mut host, data_dir)?;
    let running = Marker::read(&mut host)?.filter(|marker| marker.is_of(data_dir));
    overlap::check(&mut host, &running.map_or(*settings, |marker| marker.node().settings))
}

/// Removes the links, routes, addresses and pinned namespaces. With `force`, also while Pods use them.
pub fn reset(force: bool) -> Result<(), Error> {
    let mut host = Rtnetlink::open()?;
    let marker = Marker::read(&mut host)?;
    if let Some(marker) = marker.as_ref().filter(|marker| marker.agent_runs()) {
        return Err(Error::AgentRuns(marker.data_dir.clone()));
    }
    let pods = veth::list(&mut host)?.len();
    if pods > 0 && !force {
        return Err(Error::InUse(pods));
    }
    if let Some(directory) = marker.map(|marker| marker.data_dir.join(owner::DIRECTORY)) {
        let attachments = Attachments::open(&directory).context(format_args!("read {}", directory.display()))?;
        attachments.uids().iter().try_for_each(|uid| attachments.detach(uid))?;
    }
    overlay::remove(&mut host)
}
