//! Single devices of a node. They go by their CDI names, `KIND=NAME`, such as `nvidia.com/gpu=0`.

use proto::core_v1::{Node, NodeDevice};

use crate::field::{Error, Errors, Path};
use crate::resources::Amounts;

/// The most entries of a list of devices in a Node or a Pod.
pub const LISTED_MAX: usize = 256;
const NAME_BYTES_MAX: usize = 253;

/// The values of [`NodeDevice::state`].
pub const ENABLED: &str = "Enabled";
pub const DISABLED: &str = "Disabled";
pub const MISSING: &str = "Missing";

/// The resource that a device counts toward.
pub fn kind(device: &str) -> &str {
    device.split_once('=').map_or("", |(kind, _)| kind)
}

/// The number of GPUs of any vendor.
pub fn gpus(amounts: &Amounts) -> i64 {
    let gpus = amounts.iter().filter(|(name, _)| crate::accounting::is_gpu(name));
    gpus.fold(0, |sum, (_, amount)| sum.saturating_add(amount.value()))
}

/// The devices that the node's agent reports.
pub fn reported(node: &Node) -> &[NodeDevice] {
    node.status.as_ref().map_or(&[], |status| &status.devices)
}

/// The devices that the node does not offer because their CDI spec needs a missing file.
pub fn unusable(node: &Node) -> impl Iterator<Item = &NodeDevice> {
    reported(node).iter().filter(|device| device.state == MISSING && !device.message.is_empty())
}

/// The devices that an administrator has disabled.
pub fn disabled(node: &Node) -> &[String] {
    node.spec.as_ref().map_or(&[], |spec| &spec.disabled_devices)
}

pub(crate) fn validate(node: &Node, errors: &mut Errors) {
    let at = Path::new("spec.disabledDevices");
    if disabled(node).len() > LISTED_MAX {
        return errors.push(Error::too_many(&at, disabled(node).len(), LISTED_MAX));
    }
    for (i, name) in disabled(node).iter().enumerate() {
        if !kind(name).contains('/') || name.len() > NAME_BYTES_MAX || !name.bytes().all(|it| it.is_ascii_graphic()) {
            let detail = format!("must be a CDI name of at most {NAME_BYTES_MAX} bytes, such as nvidia.com/gpu=0");
            errors.push(Error::invalid(&at.index(i), name.as_str(), &detail));
        }
    }
}
