//! Defaults of a Pod's volumes: those whose files come from the node or the API server.

use proto::core_v1::{DownwardApiVolumeFile, ProjectedVolumeSource, Volume, VolumeSource};

use super::text;
use crate::volumes::FILESYSTEM;

/// Owner may write, all may read: 0644.
const MODE: i32 = 0o644;

pub(super) fn volume(volume: &mut Volume) {
    let source = volume.volume_source.get_or_insert_default();
    if *source == VolumeSource::default() {
        source.empty_dir = Some(Default::default());
    }
    if let Some(host_path) = &mut source.host_path {
        host_path.r#type.get_or_insert_default();
    }
    if let Some(secret) = &mut source.secret {
        secret.default_mode.get_or_insert(MODE);
    }
    if let Some(config_map) = &mut source.config_map {
        config_map.default_mode.get_or_insert(MODE);
    }
    if let Some(downward) = &mut source.downward_api {
        downward.default_mode.get_or_insert(MODE);
        downward.items.iter_mut().for_each(file);
    }
    source.projected.iter_mut().for_each(projected);
    if let Some(template) = source.ephemeral.as_mut().and_then(|source| source.volume_claim_template.as_mut()) {
        template.spec.get_or_insert_default().volume_mode.get_or_insert_with(|| FILESYSTEM.to_owned());
    }
}

fn projected(projected: &mut ProjectedVolumeSource) {
    projected.default_mode.get_or_insert(MODE);
    for source in &mut projected.sources {
        if let Some(token) = &mut source.service_account_token {
            token.expiration_seconds.get_or_insert(3600);
        }
        source.downward_api.iter_mut().flat_map(|downward| &mut downward.items).for_each(file);
        // Their features (ClusterTrustBundleProjection, PodCertificateRequest) are off, and then Kubernetes drops them.
        source.cluster_trust_bundle = None;
        source.pod_certificate = None;
    }
}

fn file(file: &mut DownwardApiVolumeFile) {
    if let Some(field) = &mut file.field_ref {
        text(&mut field.api_version, "v1");
    }
}
