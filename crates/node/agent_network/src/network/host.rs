//! What the command line does with a machine's Pod network while no agent is involved. All calls block.

use std::net::Ipv4Addr;
use std::path::Path;

use api::network::{Settings, VXLAN_DEVICE};

use super::attachments::Attachments;
use super::error::{Context, Error};
use super::owner::{self, Marker};
use super::rtnetlink::Rtnetlink;
use super::veth::{self, Uplink};
use super::{namespace, overlay, preflight};

/// Creates both kinds of link in a throwaway network namespace.
pub fn check_kernel() -> Result<(), Error> {
    namespace::inside_new(|| {
        let (mut scratch, address) = (Rtnetlink::open()?, Ipv4Addr::UNSPECIFIED);
        scratch.add_link("veth", veth::pair(address, Uplink { gateway: address, mtu: 1500 }, None))?;
        scratch.add_link(VXLAN_DEVICE, overlay::vxlan(Settings::default().vxlan_port, None, address)).map(drop)
    })
}

/// Whether the agent with this data directory could set up these ranges. Those that it has already set up take precedence.
/// Returns what it would only warn about.
pub fn check_host(data_dir: &Path, settings: &Settings, resolv_conf: &Path) -> Result<Vec<Error>, Error> {
    let mut host = Rtnetlink::open()?;
    owner::require_free(&mut host, data_dir)?;
    let in_place = settings_in_place(data_dir);
    preflight::check(&mut host, &in_place.unwrap_or(*settings), in_place, resolv_conf)
}

/// The ranges and the port that the agent with this data directory has set up.
pub fn settings_in_place(data_dir: &Path) -> Option<Settings> {
    let marker = Marker::read(&mut Rtnetlink::open().ok()?).ok()??;
    marker.is_of(data_dir).then(|| marker.node().settings)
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
