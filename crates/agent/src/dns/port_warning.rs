//! Without the Pod network a Service's name leads straight to its endpoints, and nothing translates `port` to `targetPort`.

use proto::core_v1::Pod;

use super::zone::{Service, Zone};
use crate::launch::names::namespace;
use crate::types::{members, spec};

const EXAMPLES_MAX: usize = 5;

/// Describes the affected Services that the Pod may use: those of its namespace, and others that its containers name.
pub fn message(zone: &Zone, pod: &Pod) -> Option<String> {
    let is_mentioned = |name: &str| {
        members(spec(pod)).any(|member| {
            let container = member.container;
            let values = container.env.iter().map(|variable| &variable.value);
            container.command.iter().chain(&container.args).chain(values).any(|text| text.contains(name))
        })
    };
    let examples = zone.all().filter_map(|(of, name, service)| {
        let (port, target) = mismatch(service)?;
        let is_own = of == namespace(pod);
        let name = if is_own { name.to_owned() } else { format!("{name}.{of}") };
        (is_own || is_mentioned(&name)).then(|| format!("{name}:{target} instead of {name}:{port}"))
    });
    let examples: Vec<String> = examples.take(EXAMPLES_MAX).collect();
    (!examples.is_empty()).then(|| {
        format!(
            "This Pod runs without the Pod network, so Service ports are not translated to target ports. Connect to {}; or set \
             the Service's port to its targetPort; or start the agent with --pod-network",
            examples.join(", ")
        )
    })
}

/// Kubernetes does not translate the ports of a headless Service either.
fn mismatch(service: &Service) -> Option<(u16, u16)> {
    service.cluster_ip?;
    service.groups.iter().flat_map(|group| &group.ports).find_map(|target| {
        let port = service.ports.iter().find(|port| port.name == target.name)?;
        (port.port != target.port).then_some((port.port, target.port))
    })
}
