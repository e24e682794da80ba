//! Without the Pod network a Service's name leads straight to its endpoints, and nothing translates `port` to `targetPort`.

use std::collections::HashMap;

use api::pod_spec as spec;
use proto::core_v1::Pod;

use super::zone::{Service, Zone};
use crate::hostname::namespace;

const EXAMPLES_MAX: usize = 5;

/// Describes the affected Services that the Pod may use: those of its namespace, and others that its containers name.
pub fn message(zone: &Zone, pod: &Pod) -> Option<String> {
    let is_mentioned = |name: &str| {
        spec(pod).init_containers.iter().chain(&spec(pod).containers).any(|container| {
            let values = container.env.iter().map(|variable| &variable.value);
            container.command.iter().chain(&container.args).chain(values).any(|text| text.contains(name))
        })
    };
    let namespaces = zone.services.iter().filter(|(of, _)| *of == namespace(pod) || is_mentioned(&format!(".{of}")));
    let services =
        namespaces.flat_map(|(of, services)| services.iter().map(move |(name, service)| (of, name, service)));
    let examples = services.filter_map(|(of, name, service)| {
        // Kubernetes does not translate the ports of a headless Service either.
        service.cluster_ip?;
        let is_own = of == namespace(pod);
        let name = if is_own { name.to_owned() } else { format!("{name}.{of}") };
        let (port, target) = (is_own || is_mentioned(&name)).then(|| mismatch(service))??;
        Some(format!("{name}:{target} instead of {name}:{port}"))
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

/// A port of the Service, and the different target port behind it.
fn mismatch(service: &Service) -> Option<(u16, u16)> {
    let ports: HashMap<&str, u16> = service.ports.iter().map(|port| (port.name.as_str(), port.port)).collect();
    service.groups.iter().flat_map(|group| &group.ports).find_map(|target| {
        let port = *ports.get(target.name.as_str())?;
        (port != target.port).then_some((port, target.port))
    })
}
