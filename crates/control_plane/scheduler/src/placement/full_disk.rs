//! Names the volumes that share the disk of a node under disk pressure.

use api::cause::{CauseType, Diagnosis};
use api::meta::split_key;
use api::placement::FULL_OF_VOLUMES;
use api::taint;
use api::volumes::{self, Backend};

use crate::model::class::Class;
use crate::placement::filter;
use crate::placement::volume_needs::NAMES_MAX;
use crate::state::cluster::Cluster;

#[derive(Debug)]
pub struct FullDisk {
    node: String,
    /// The sorted keys of the claims.
    claims: Vec<String>,
}

impl FullDisk {
    /// A node with volumes in its data directory that would suit the Pod without its disk pressure.
    pub fn find(class: &Class, cluster: &Cluster) -> Option<FullDisk> {
        let mut nodes = cluster.offers().filter(|(_, node, offer)| {
            taint::first_untolerated(&offer.taints, &class.tolerations).is_some_and(|it| it.key == taint::DISK_PRESSURE)
                && filter::admits_when_healthy(class, &node.name, offer)
        });
        nodes.find_map(|(_, full, _)| {
            let held = cluster.storage().volumes().filter(
                |it| matches!(volumes::backend(it), Ok(Backend::Local { node, root: None, .. }) if node == full.name),
            );
            let mut claims: Vec<String> = held.filter_map(volumes::claim_key).collect();
            claims.sort_unstable();
            (!claims.is_empty()).then(|| FullDisk { node: full.name.clone(), claims })
        })
    }

    /// Claims of other namespaces are only counted.
    pub fn describe(&self, namespace: &str) -> Diagnosis {
        let own = self.claims.iter().map(|key| split_key(key)).filter(|key| key.0 == namespace);
        let names: Vec<&str> = own.map(|key| key.1).take(NAMES_MAX).collect();
        let which = if names.is_empty() { " in other namespaces" } else { ", including " };
        let message =
            format!("Node {} {FULL_OF_VOLUMES} {} claim(s){which}{}.", self.node, self.claims.len(), names.join(", "));
        Diagnosis::new(message, CauseType::VolumeDiskFull.named(&self.node))
    }
}
