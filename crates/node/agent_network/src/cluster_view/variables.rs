//! The environment variables that describe Services, as the kubelet sets them.

use api::kinds::service::API_SERVICE;

use super::view::{Service, View};

/// The value of `KUBERNETES_SERVICE_HOST`. It is a name because every server certificate has it, while only some have the
/// cluster IP.
pub const API_HOST: &str = "kubernetes.default.svc";

/// Bytes of variables for the Services of a namespace. With thousands of Services, `execve` would fail otherwise.
const BYTES_MAX: usize = 128 << 10;

/// The variables for `kubernetes`, and with `enable_service_links` for the namespace's Services that have a cluster IP, in
/// the order of their names and as far as they fit.
pub fn service_variables(view: &View, namespace: &str, enable_service_links: bool) -> Vec<(String, String)> {
    let mut all = view.services.get(API_SERVICE).map(|api| variables(api)).unwrap_or_default();
    if let Some((_, host)) = all.first_mut() {
        *host = API_HOST.to_owned();
    }
    if !enable_service_links {
        return all;
    }
    let own = view.services.range(format!("{namespace}/")..).take_while(|(_, service)| service.namespace == namespace);
    let mut bytes = 0;
    // A Service of that name in another namespace must not redirect the Pod's token.
    for (_, service) in own.filter(|(_, service)| service.name != "kubernetes") {
        let variables = variables(service);
        bytes += variables.iter().map(|(name, value)| name.len() + value.len() + 2).sum::<usize>();
        if bytes > BYTES_MAX {
            break;
        }
        all.extend(variables);
    }
    all
}

/// `NAME_SERVICE_HOST` comes first.
fn variables(service: &Service) -> Vec<(String, String)> {
    let (Some(ip), Some(first)) = (service.cluster_ip(), service.ports.first()) else { return Vec::new() };
    let upper = |name: &str| name.to_ascii_uppercase().replace('-', "_");
    let name = upper(&service.name);
    let mut variables = vec![
        (format!("{name}_SERVICE_HOST"), ip.to_string()),
        (format!("{name}_SERVICE_PORT"), first.port.to_string()),
        (format!("{name}_PORT"), format!("{}://{ip}:{}", first.protocol.as_str(), first.port)),
    ];
    for port in &service.ports {
        let (protocol, number) = (port.protocol.as_str(), port.port);
        if !port.name.is_empty() {
            variables.push((format!("{name}_SERVICE_PORT_{}", upper(&port.name)), number.to_string()));
        }
        let link = format!("{name}_PORT_{number}_{}", upper(protocol));
        variables.extend([
            (format!("{link}_PROTO"), protocol.to_owned()),
            (format!("{link}_PORT"), number.to_string()),
            (format!("{link}_ADDR"), ip.to_string()),
            (link, format!("{protocol}://{ip}:{number}")),
        ]);
    }
    variables
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use super::super::view::{Address, Port, Protocol};
    use super::*;

    fn view(keys: impl IntoIterator<Item = String>) -> View {
        let service = |key: String| {
            let (namespace, name) = api::meta::split_key(&key);
            let service = Service {
                namespace: namespace.into(),
                name: name.into(),
                address: if name == "peers" { Address::Headless } else { Address::ClusterIp([10, 47, 0, 1].into()) },
                ports: vec![Port { name: "a-b".into(), protocol: Protocol::Udp, port: 53 }],
                affinity_seconds: None,
                node_local: false,
                slices: BTreeMap::new(),
            };
            (key, Arc::new(service))
        };
        View { services: Arc::new(keys.into_iter().map(service).collect()), ..View::default() }
    }

    #[test]
    fn a_pod_gets_the_api_and_the_services_of_its_namespace() {
        let view = view([API_SERVICE, "a/my-db", "a/peers", "a/kubernetes", "a-b/other", "ab/other"].map(String::from));
        let lines = |links| -> Vec<String> {
            service_variables(&view, "a", links).iter().map(|(name, value)| format!("{name}={value}")).collect()
        };
        assert_eq!(lines(false).len(), 8);
        assert_eq!(lines(false)[0], "KUBERNETES_SERVICE_HOST=kubernetes.default.svc");
        let expected = [
            "MY_DB_SERVICE_HOST=10.47.0.1",
            "MY_DB_SERVICE_PORT=53",
            "MY_DB_PORT=udp://10.47.0.1:53",
            "MY_DB_SERVICE_PORT_A_B=53",
            "MY_DB_PORT_53_UDP_PROTO=udp",
            "MY_DB_PORT_53_UDP_PORT=53",
            "MY_DB_PORT_53_UDP_ADDR=10.47.0.1",
            "MY_DB_PORT_53_UDP=udp://10.47.0.1:53",
        ];
        assert_eq!(lines(true)[8..], expected);
    }

    #[test]
    fn thousands_of_services_do_not_overflow_the_environment() {
        let variables = service_variables(&view((0..5000).map(|n| format!("a/s{n}"))), "a", true);
        let bytes: usize = variables.iter().map(|(name, value)| name.len() + value.len() + 2).sum();
        assert!((BYTES_MAX / 2..=BYTES_MAX).contains(&bytes), "{bytes}");
    }
}
