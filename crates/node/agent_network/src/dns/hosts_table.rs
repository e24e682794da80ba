//! The zone as a flat table, for `/etc/hosts` on nodes where cluster DNS cannot listen.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::hosts::Entry;
use super::lookup::{self, Node, Scope};
use super::upstream::Upstream;
use super::zone::Zone;

/// How often the targets of ExternalName Services are resolved again.
pub const REFRESH: Duration = Duration::from_secs(30);
const RESOLVE_AT_ONCE: usize = 64;
/// Targets that take longer are tried again at the next refresh.
const RESOLVE_WITHIN: Duration = Duration::from_secs(3);

/// Builds the table once for all Pods.
pub struct HostsTables {
    upstream: Upstream,
    cache: Mutex<Cache>,
}

#[derive(Default)]
struct Cache {
    zone: Arc<Zone>,
    table: Arc<Vec<Entry>>,
    external: BTreeMap<String, Vec<Ipv4Addr>>,
    refreshed_at: Option<Instant>,
}

impl HostsTables {
    pub fn new(resolv_conf: PathBuf) -> HostsTables {
        HostsTables { upstream: Upstream::new(resolv_conf, Vec::new()), cache: Mutex::default() }
    }

    /// `api_host` stands for the `kubernetes` Service. Cancel-safe.
    pub async fn get(&self, zone: Arc<Zone>, api_host: Option<String>) -> Arc<Vec<Entry>> {
        let mut cache = self.cache.lock().await;
        let is_fresh = cache.refreshed_at.is_some_and(|at| at.elapsed() < REFRESH);
        if is_fresh && Arc::ptr_eq(&cache.zone, &zone) {
            return cache.table.clone();
        }
        let (mut table, targets) = flatten(&zone, api_host.as_deref());
        let previous = |target: &String| cache.external.get(target).cloned().unwrap_or_default();
        let mut external: BTreeMap<_, _> = targets.values().map(|target| (target.clone(), previous(target))).collect();
        let due: Vec<String> =
            external.keys().filter(|target| !is_fresh || !cache.external.contains_key(*target)).cloned().collect();
        external.extend(self.resolve(due).await);
        for (index, target) in &targets {
            table[*index].addresses.clone_from(&external[target]);
        }
        let refreshed_at = if is_fresh { cache.refreshed_at } else { Some(Instant::now()) };
        *cache = Cache { zone, table: Arc::new(table), external, refreshed_at };
        cache.table.clone()
    }

    /// Leaves out the targets for which no resolver has responded.
    async fn resolve(&self, targets: Vec<String>) -> Vec<(String, Vec<Ipv4Addr>)> {
        let one = |target: String| async move {
            let mut addresses = self.upstream.addresses(&target).await?;
            addresses.sort_unstable();
            Some((target, addresses))
        };
        let lookups = futures::stream::iter(targets).map(one).buffer_unordered(RESOLVE_AT_ONCE);
        let results: Vec<_> = lookups.take_until(tokio::time::sleep(RESOLVE_WITHIN)).collect().await;
        results.into_iter().flatten().collect()
    }
}

/// Returns the table, and by index the entries that stand for a name outside the cluster.
fn flatten(zone: &Zone, api_host: Option<&str>) -> (Vec<Entry>, BTreeMap<usize, String>) {
    let api_host = || api_host.map(str::to_owned);
    let scope = Scope::Host { nameserver: None, api_host: &api_host };
    let (mut table, mut targets) = (Vec::new(), BTreeMap::new());
    for (namespace, name, service) in zone.all() {
        let entry =
            |hostname, addresses| Entry { namespace: namespace.into(), service: name.into(), hostname, addresses };
        match lookup::follow(zone, scope, &[name, namespace, "svc", "cluster", "local"]) {
            Some((_, Node::Addresses(addresses) | Node::Service(addresses, _))) => table.push(entry(None, addresses)),
            Some((mut aliases, Node::Outside)) => {
                targets.extend(aliases.pop().map(|target| (table.len(), target)));
                table.push(entry(None, Vec::new()));
            }
            _ => {}
        }
        let named = service.endpoints().filter(|endpoint| !endpoint.hostname.is_empty());
        table.extend(named.map(|endpoint| entry(Some(endpoint.hostname.clone()), vec![endpoint.address])));
    }
    (table, targets)
}
