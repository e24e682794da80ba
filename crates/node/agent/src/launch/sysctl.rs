//! The kernel parameters that a Pod can set for itself: those of its IPC namespace and of its network namespace.

use std::collections::BTreeMap;

use api::warnings::{is_of_network, is_of_pod};
use proto::core_v1::{PodSpec, Sysctl};

fn all(spec: &PodSpec) -> impl Iterator<Item = &Sysctl> {
    spec.security_context.iter().flat_map(|context| &context.sysctls)
}

/// By their dotted names. They are set at each container start.
pub fn of_ipc(spec: &PodSpec) -> BTreeMap<String, String> {
    let own = all(spec).filter(|sysctl| !spec.host_ipc && is_of_pod(&sysctl.name));
    own.map(|sysctl| (sysctl.name.replace('/', "."), sysctl.value.clone())).collect()
}

/// By their paths below `/proc/sys`. They are set before the first container starts.
pub fn of_network(spec: &PodSpec) -> Vec<(String, String)> {
    let own = all(spec).filter(|sysctl| is_of_network(&sysctl.name));
    own.map(|sysctl| (path(&sysctl.name), sysctl.value.clone())).collect()
}

/// The first separator is the name's; the other character is part of a component, such as the interface `eth0.1`. Validation allows
/// no empty component, so there is no `..`.
fn path(name: &str) -> String {
    if name.starts_with("net/") {
        return name.to_owned();
    }
    name.split('.').map(|part| part.replace('/', ".")).collect::<Vec<_>>().join("/")
}

#[cfg(test)]
mod tests {
    #[test]
    fn both_spellings_name_the_same_file() {
        for name in ["net.ipv4.conf.eth0/1.rp_filter", "net/ipv4/conf/eth0.1/rp_filter"] {
            assert_eq!(super::path(name), "net/ipv4/conf/eth0.1/rp_filter");
        }
    }
}
