//! The default name of a node or server. A node keeps its name when the host name changes, because volumes are bound to it.

use std::path::Path;

use data_dir::credentials::Credentials;
use data_dir::files::{self, Access};
use exit_code::Failure;

const NODE_NAME_FILE: &str = "node-name";

/// The host name, reduced to the characters that the name of an object may have.
pub fn host_name() -> Result<String, Failure> {
    let host = nix::unistd::gethostname().map_err(Failure::failed)?;
    let host = host.to_string_lossy().to_lowercase();
    let name: String =
        host.chars().map(|c| if c.is_ascii_alphanumeric() || c == '.' || c == '-' { c } else { '-' }).collect();
    let name = name.trim_matches(['-', '.']);
    Ok(if name.is_empty() { "localhost".to_owned() } else { name.to_owned() })
}

/// The node's name at the last start.
pub fn recorded(data_dir: &Path) -> Option<String> {
    let name = files::read(&data_dir.join(NODE_NAME_FILE)).ok()?.trim().to_owned();
    api::names::dns_subdomain(&name).is_empty().then_some(name)
}

/// Only warns of a failure, because an agent must start on a full disk.
pub fn record(data_dir: &Path, name: &str) {
    if let Err(error) = files::update(&data_dir.join(NODE_NAME_FILE), &format!("{name}\n"), Access::Public) {
        tracing::warn!("{error}; if the host name changes, start with --node-name {name}");
    }
}

/// The node that the certificate in a kubeconfig is for.
pub fn of_kubeconfig(path: &Path) -> Option<String> {
    Some(Credentials::read(path).ok()?.info()?.common_name.strip_prefix("system:node:")?.to_owned())
}

/// For a `dev` directory without a recorded name. Release 0.2.0 left a kubeconfig in `pki` for each name that it ran under.
pub fn of_dev(pki: &Path) -> Result<String, Failure> {
    let host = host_name()?;
    let earlier = std::fs::read_dir(pki).into_iter().flatten().flatten().filter_map(|entry| {
        let name = entry.file_name().to_str()?.strip_prefix("node-")?.strip_suffix(".kubeconfig")?.to_owned();
        Some((name == host, entry.metadata().ok()?.modified().ok()?, name))
    });
    Ok(earlier.max().map_or(host, |(.., name)| name))
}
