//! The allow-list for inline `nfs` volumes.
//!
//! The node mounts an export with its own address and as root, so a tenant who could name any export could read the files of
//! every other tenant. Paths must match exactly: a directory below an allowed one could be a symbolic link that the tenant made.

use proto::core_v1::{NfsVolumeSource, PodSpec};

/// The annotation of a Namespace that lists its exports as `SERVER:/PATH`, separated by commas.
pub const ALLOWED_EXPORTS: &str = "raftsman.io/allowed-nfs-exports";

/// The `nfs` volumes of a Pod that the list does not allow, as pairs of the volume's name and `SERVER:/PATH`.
pub fn disallowed<'a>(spec: &'a PodSpec, list: &str) -> Vec<(&'a str, String)> {
    let exports = spec.volumes.iter().filter_map(|volume| Some((volume, volume.volume_source.as_ref()?.nfs.as_ref()?)));
    exports
        .filter(|(_, export)| !list.split(',').any(|entry| allows(entry, export)))
        .map(|(volume, export)| (volume.name.as_str(), format!("{}:{}", export.server, export.path)))
        .collect()
}

/// The first entry of a list that is not `SERVER:/PATH`.
pub fn invalid_entry(list: &str) -> Option<&str> {
    list.split(',').map(str::trim).find(|entry| !entry.is_empty() && parse(entry).is_none())
}

fn allows(entry: &str, export: &NfsVolumeSource) -> bool {
    parse(entry.trim()).is_some_and(|(server, path)| {
        server.eq_ignore_ascii_case(&export.server) && path.trim_end_matches('/') == export.path.trim_end_matches('/')
    })
}

fn parse(entry: &str) -> Option<(&str, &str)> {
    let colon = entry.find(":/").filter(|colon| *colon > 0 && !entry.contains(char::is_control))?;
    Some((&entry[..colon], &entry[colon + 1..]))
}
