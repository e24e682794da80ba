//! The certificates that a member has on disk.

use pki::Info;

use super::credentials::Credentials;
use super::files;
use super::member::{CERTIFICATES, MemberFiles};

/// The names under which [`member`] returns CA certificates. During a rotation there are two of each.
pub const AUTHORITIES: [&str; 2] = ["ca", "store-ca"];

/// The readable certificates of a member's directory, each with its file name without the extension.
pub fn member(files: &MemberFiles) -> Vec<(&'static str, Info)> {
    let mut found = Vec::new();
    for name in AUTHORITIES {
        let bundle = files::read_pem(&files.path(&format!("{name}.crt"))).unwrap_or_default();
        found.extend(Info::all_from_pem(&bundle).into_iter().map(|info| (name, info)));
    }
    for name in CERTIFICATES {
        found.extend(files.certificate(&format!("{name}.crt")).map(|info| (name, info)));
    }
    let control_plane = Credentials::read(&files.path("control-plane.kubeconfig")).ok();
    found.extend(control_plane.and_then(|credentials| credentials.info()).map(|info| ("control-plane", info)));
    found
}
