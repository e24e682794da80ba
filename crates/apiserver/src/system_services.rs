//! Maintains the Services `default/kubernetes` and `kube-system/kube-dns`, and allocates addresses to Services that were
//! stored without one. Every API server does this, and they all reach the same result.
//!
//! Nodes serve the two addresses themselves, so these objects only inform clients.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::sync::Arc;
use std::time::Duration;

use api::kind::Kind;
use api::kinds::service::{HEADLESS, lacks_cluster_ip};
use api::kinds::{endpoint_slice, endpoints};
use api::meta::Object as _;
use api::network::Settings;
use api::status::StatusError;
use proto::core_v1::{EndpointAddress, EndpointPort, EndpointSubset, Endpoints, Service, ServicePort, ServiceSpec};
use proto::discovery_v1::{self, EndpointSlice};
use proto::intstr::IntOrString;
use proto::meta_v1::ObjectMeta;

use crate::context::{Identity, RequestContext};
use crate::object::AnyObject;
use crate::registry::{Part, Registry, Target, WriteOptions, cluster_ip, resource_of, services};
use crate::{api_servers, keys, version};

const INTERVAL: Duration = Duration::from_secs(1);
/// After a Service could not get an address, the next attempt waits for this long.
const ALLOCATION_RETRY: Duration = Duration::from_secs(30);

/// Runs until it is dropped. `listener` is the address of this server.
pub(crate) async fn run(registry: &Registry, listener: SocketAddr) {
    let maintain = async {
        loop {
            let services = reconcile(registry, listener.port()).await;
            if let Err(error) = services.and(reconcile_backends(registry, listener).await) {
                tracing::debug!(%error, "cannot update the system Services; retrying");
            }
            tokio::time::sleep(INTERVAL).await;
        }
    };
    let allocate = async {
        loop {
            let is_done = !has_addresses(registry) || allocate_missing(registry).await;
            tokio::time::sleep(if is_done { INTERVAL } else { ALLOCATION_RETRY }).await;
        }
    };
    tokio::join!(maintain, allocate);
}

/// Creates or repairs the system Services.
pub(crate) async fn reconcile(registry: &Registry, api_port: u16) -> Result<(), StatusError> {
    let wanted = definitions(&crate::network::settings(&registry.caches), api_port);
    if !has_addresses(registry) {
        let [mut api, _] = wanted;
        set_address(&mut api, HEADLESS);
        return ensure(registry, api, |_, _| {}).await;
    }
    for service in wanted {
        ensure(registry, service, |stored, wanted| {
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
    if !has_addresses(registry) {
        return Ok(());
    }
    let advertised = api_servers::list(&registry.caches);
    let mut servers: Vec<_> = advertised.iter().filter(|one| one.live).filter_map(|one| socket(&one.url)).collect();
    // `raftsman dev` advertises no address. Several such servers would overwrite each other's.
    if advertised.is_empty() && registry.caches.side.values(keys::SERVERS).len() == 1 {
        servers.extend(socket(&format!("https://{listener}")));
    }
    servers.sort();
    servers.dedup();
    ensure(registry, api_endpoints(&servers), |stored, wanted| stored.subsets.clone_from(&wanted.subsets)).await?;
    ensure(registry, api_slice(&servers), |stored, wanted| {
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

fn has_addresses(registry: &Registry) -> bool {
    version::current(&registry.caches) >= cluster_ip::SINCE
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

/// Creates `wanted`, or lets `repair` change the stored object.
async fn ensure<K: Kind>(registry: &Registry, wanted: K, repair: fn(&mut K, &K)) -> Result<(), StatusError> {
    let (namespace, name) = (wanted.namespace().to_owned(), wanted.name().to_owned());
    let target = Target { resource: resource_of::<K>(), namespace: &namespace, name: &name };
    let Some(stored) = registry.cached(target).and_then(|stored| stored.decode().downcast::<K>()) else {
        let ctx = RequestContext::new(Arc::new(Identity::internal()), registry.now());
        let permit = registry.permit(&ctx, "create", target, "")?;
        return match registry.create(&ctx, permit, Box::new(wanted), &WriteOptions::default()).await {
            Err(error) if !error.is_already_exists() => Err(error),
            _ => Ok(()),
        };
    };
    let mut repaired = stored.clone();
    repair(&mut repaired, &wanted);
    if repaired == stored {
        return Ok(());
    }
    // With the stored resourceVersion, so a server whose cache lags gets a conflict.
    update(registry, target, repaired).await.map(drop)
}

async fn update<K: Kind>(registry: &Registry, target: Target<'_>, object: K) -> Result<AnyObject, StatusError> {
    let ctx = RequestContext::new(Arc::new(Identity::internal()), registry.now());
    let permit = registry.permit(&ctx, "update", target, "")?;
    let modify = move |_: &AnyObject| -> Result<AnyObject, StatusError> { Ok(Box::new(object.clone())) };
    Ok(registry.update(&ctx, permit, Part::Main, Box::new(modify), &WriteOptions::default()).await?.object)
}

/// Rewrites each Service that lacks an address, which makes admission allocate one. Returns whether none was refused.
async fn allocate_missing(registry: &Registry) -> bool {
    let mut is_done = true;
    let lacks = |service: &Service| service.spec.as_ref().is_some_and(lacks_cluster_ip);
    for cached in registry.caches.kind(services()).view("", 0).objects {
        if !cached.field("spec.clusterIP").is_empty() || cached.field("spec.type") == "ExternalName" {
            continue;
        }
        let Some(service) = cached.decode().downcast::<Service>().filter(lacks) else { continue };
        let target = Target { resource: services(), namespace: cached.namespace(), name: cached.name() };
        let error = match update(registry, target, service).await {
            Ok(stored) if stored.downcast_ref().is_some_and(lacks) => "the Service range is full".to_owned(),
            Err(error) if !error.is_conflict() && !error.is_not_found() => error.to_string(),
            _ => continue,
        };
        tracing::warn!(service = cached.key(), error, "cannot allocate a cluster IP; retrying");
        is_done = false;
    }
    is_done
}
