//! Maintains the Services `default/kubernetes` and `kube-system/kube-dns`, and allocates addresses to Services that were
//! stored without one. Every API server does this, and they all reach the same result.
//!
//! Nodes serve the two addresses themselves, so these objects only inform clients.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::time::Duration;

use api::kind::Kind;
use api::kinds::service::lacks_cluster_ip;
use api::kinds::{endpoint_slice, endpoints};
use api::network::Settings;
use api::status::StatusError;
use apiserver_core::model::keys;
use apiserver_core::model::resource::services;
use apiserver_core::reconciler::Reconciler;
use apiserver_core::storage::api_servers;
use proto::core_v1::{EndpointAddress, EndpointPort, EndpointSubset, Endpoints, Service, ServicePort, ServiceSpec};
use proto::discovery_v1::{self, EndpointSlice};
use proto::intstr::IntOrString;
use proto::meta_v1::ObjectMeta;

use crate::registry::Registry;

const INTERVAL: Duration = Duration::from_secs(1);
/// After a Service could not get an address, the next attempt waits for this long.
const ALLOCATION_RETRY: Duration = Duration::from_secs(30);

/// Runs until it is dropped. `listener` is the address of this server.
pub(crate) async fn run(registry: &Registry, listener: SocketAddr) {
    let maintain = async {
        let mut reconciler = Reconciler::periodic("update the system Services", INTERVAL).quiet();
        loop {
            let pass = async {
                let services = reconcile(registry, listener.port()).await;
                services.and(reconcile_backends(registry, listener).await)
            };
            reconciler.pass(pass).await;
        }
    };
    let allocate = async {
        let mut reconciler = Reconciler::new("allocate a cluster IP", ALLOCATION_RETRY).resync(INTERVAL);
        loop {
            reconciler.pass(allocate_missing(registry)).await;
        }
    };
    tokio::join!(maintain, allocate);
}

/// Creates or repairs the system Services.
pub(crate) async fn reconcile(registry: &Registry, api_port: u16) -> Result<(), StatusError> {
    let wanted = definitions(&apiserver_core::storage::network::settings(&registry.caches), api_port);
    for service in wanted {
        registry
            .ensure(service, |stored, wanted| {
                if stored.field("spec.clusterIP") != wanted.field("spec.clusterIP") {
                    stored.spec.clone_from(&wanted.spec);
                }
            })
            .await?;
    }
    Ok(())
}

/// Lists the running API servers as the backends of `kubernetes`.
async fn reconcile_backends(registry: &Registry, listener: SocketAddr) -> Result<(), StatusError> {
    let advertised = api_servers::list(&registry.caches);
    let mut servers: Vec<_> = advertised.iter().filter(|one| one.live).filter_map(|one| socket(&one.url)).collect();
    // `raftsman dev` advertises no address. Several such servers would overwrite each other's.
    if advertised.is_empty() && registry.caches.side.values(keys::SERVERS).len() == 1 {
        servers.extend(socket(&format!("https://{listener}")));
    }
    servers.sort();
    servers.dedup();
    registry.ensure(api_endpoints(&servers), |stored, wanted| stored.subsets.clone_from(&wanted.subsets)).await?;
    registry
        .ensure(api_slice(&servers), |stored, wanted| {
            stored.endpoints.clone_from(&wanted.endpoints);
            stored.ports.clone_from(&wanted.ports);
        })
        .await
}

/// `kubernetes` and `kube-dns`.
pub(crate) fn definitions(settings: &Settings, api_port: u16) -> [Service; 2] {
    let port = |name: &str, protocol: &str, port, target: u16| ServicePort {
        name: name.into(),
        protocol: protocol.into(),
        port,
        target_port: Some(IntOrString { int_val: target.into(), ..IntOrString::default() }),
        ..ServicePort::default()
    };
    let service = |metadata, address: Ipv4Addr, ports| {
        let mut service =
            Service { metadata, spec: Some(ServiceSpec { ports, ..ServiceSpec::default() }), status: None };
        set_address(&mut service, &address.to_string());
        service
    };
    let api = metadata("default", "kubernetes", &[("component", "apiserver"), ("provider", "kubernetes")]);
    let dns =
        metadata("kube-system", "kube-dns", &[("k8s-app", "kube-dns"), ("kubernetes.io/cluster-service", "true")]);
    [
        service(api, settings.api_address(), vec![port("https", "TCP", 443, api_port)]),
        service(dns, settings.dns_address(), vec![port("dns", "UDP", 53, 53), port("dns-tcp", "TCP", 53, 53)]),
    ]
}

fn set_address(service: &mut Service, address: &str) {
    let spec = service.spec.get_or_insert_default();
    spec.cluster_ip = address.to_owned();
    spec.cluster_ips = vec![address.to_owned()];
    // Otherwise an update would inherit RequireDualStack from the headless Service of release 0.1.
    spec.ip_family_policy = Some("SingleStack".to_owned());
}

fn metadata(namespace: &str, name: &str, labels: &[(&str, &str)]) -> Option<ObjectMeta> {
    let labels = labels.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
    Some(ObjectMeta { namespace: namespace.into(), name: name.into(), labels, ..ObjectMeta::default() })
}

/// `None` for a server that advertises a DNS name or an IPv6 address.
fn socket(url: &str) -> Option<SocketAddrV4> {
    let url: http::Uri = url.parse().ok()?;
    Some(SocketAddrV4::new(endpoints::backend_address(url.host()?)?, url.port_u16().unwrap_or(443)))
}

fn api_endpoints(servers: &[SocketAddrV4]) -> Endpoints {
    let mut by_port: BTreeMap<u16, Vec<EndpointAddress>> = BTreeMap::new();
    for server in servers {
        let address = EndpointAddress { ip: server.ip().to_string(), ..EndpointAddress::default() };
        by_port.entry(server.port()).or_default().push(address);
    }
    let subset = |(port, addresses): (u16, _)| EndpointSubset {
        addresses,
        not_ready_addresses: Vec::new(),
        ports: vec![EndpointPort {
            name: "https".into(),
            port: port.into(),
            protocol: "TCP".into(),
            app_protocol: None,
        }],
    };
    let metadata = metadata("default", "kubernetes", &[(endpoints::SKIP_MIRROR, "true")]);
    Endpoints { metadata, subsets: by_port.into_iter().map(subset).collect() }
}

/// A slice has one set of ports, so it lists the servers that use the first server's port.
fn api_slice(servers: &[SocketAddrV4]) -> EndpointSlice {
    let port = servers.first().map(SocketAddrV4::port);
    let endpoint = |server: &SocketAddrV4| discovery_v1::Endpoint {
        addresses: vec![server.ip().to_string()],
        conditions: Some(discovery_v1::EndpointConditions { ready: Some(true), ..Default::default() }),
        ..Default::default()
    };
    let https = |port: u16| discovery_v1::EndpointPort {
        name: Some("https".into()),
        protocol: Some("TCP".into()),
        port: Some(port.into()),
        app_protocol: None,
    };
    EndpointSlice {
        metadata: metadata("default", "kubernetes", &[(endpoint_slice::SERVICE_NAME, "kubernetes")]),
        address_type: "IPv4".into(),
        endpoints: servers.iter().filter(|server| Some(server.port()) == port).map(endpoint).collect(),
        ports: port.map(https).into_iter().collect(),
    }
}

#[derive(Debug, thiserror::Error)]
#[error("Service {service}: {reason} (Services without an address: {count})")]
struct Unallocated {
    count: usize,
    service: String,
    reason: String,
}

/// Rewrites each Service that lacks an address, which makes admission allocate one. One failure does not stop the others.
async fn allocate_missing(registry: &Registry) -> Result<(), Unallocated> {
    let mut first: Option<Unallocated> = None;
    let lacks = |service: &Service| service.spec.as_ref().is_some_and(lacks_cluster_ip);
    for cached in registry.caches.kind(services()).view("", 0).objects {
        if !cached.field("spec.clusterIP").is_empty() || cached.field("spec.type") == "ExternalName" {
            continue;
        }
        let Some(service) = cached.decode().downcast::<Service>().filter(lacks) else { continue };
        let reason = match registry.replace(&service).await {
            Ok(stored) if stored.object.downcast_ref().is_some_and(lacks) => "the Service range is full".to_owned(),
            Err(error) if !error.is_conflict() && !error.is_not_found() => error.to_string(),
            _ => continue,
        };
        first.get_or_insert_with(|| Unallocated { count: 0, service: cached.key().to_owned(), reason }).count += 1;
    }
    first.map_or(Ok(()), Err)
}
