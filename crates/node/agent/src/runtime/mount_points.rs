//! Empty folders and files at the places where nearly every container has something mounted. They are the lowest layers of its root.
//!
//! Few images have them all. What is missing would be made for each container, and removed with it: a third of all its files.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use crate::launch::Launch;
use crate::types::SERVICE_ACCOUNT_PATH;

const FOLDERS: [&str; 4] = ["dev", "etc", "proc", "sys"];
const FILES: [&str; 3] = ["etc/hostname", "etc/hosts", "etc/resolv.conf"];
/// Many images have a link to `/run` at `/var/run`, which leads there.
const ACCESS_FROM_RUN: &str = "run/secrets/kubernetes.io/serviceaccount";

pub struct MountPoints {
    all: PathBuf,
    /// For containers that may ask the API server.
    access: PathBuf,
}

impl MountPoints {
    /// Makes them in this folder, as far as they are missing.
    pub fn make(folder: &Path) -> io::Result<MountPoints> {
        let (all, access) = (folder.join("all"), folder.join("access"));
        let tokens = [SERVICE_ACCOUNT_PATH.trim_start_matches('/'), ACCESS_FROM_RUN];
        for (layer, places) in [(&all, &FOLDERS[..]), (&access, &tokens)] {
            for place in places.iter().map(|place| layer.join(place)) {
                fs::create_dir_all(&place)?;
                // A container's user must be able to go there, whatever the agent's umask is.
                let mut made = place.ancestors().take_while(|directory| directory.starts_with(layer));
                made.try_for_each(|directory| fs::set_permissions(directory, Permissions::from_mode(0o755)))?;
            }
        }
        for place in FILES {
            File::options().append(true).create(true).open(all.join(place))?;
        }
        Ok(MountPoints { all, access })
    }

    /// Lays them below an image of the store. A folder of the node that stands for an image may contain them, and overlayfs takes no
    /// layer that is in another.
    pub fn lay_below(&self, launch: &mut Launch) {
        if launch.image_record.is_none() {
            return;
        }
        launch.layers.push(self.all.clone());
        if launch.mounts.iter().any(|mount| mount.target == SERVICE_ACCOUNT_PATH) {
            launch.layers.push(self.access.clone());
        }
    }
}
