//! Whether a server's directories can take the files and the logs of Jobs.

use std::io;

use apiserver::blobs::store::Store;
use apiserver::blobs::{Backend, Space};
use indicatif::BinaryBytes;
use server::needs::{BlobContent, BlobDirectory, Needs};

use super::report::Check;
use super::scratch::Scratch;

/// `None`: there is no file system to measure.
pub fn check(needs: &Needs, directory: &BlobDirectory, is_running: bool) -> Option<Check> {
    let quota = store::effective_quota(needs.store_quota.unwrap_or_default());
    let floor = |total| match directory.content {
        BlobContent::Files => apiserver::free_space_floor(directory.min_free_bytes, total, quota),
        BlobContent::Logs => directory.min_free_bytes,
    };
    let space = Store::new(Backend::Directory(std::path::absolute(&directory.path).ok()?)).space(floor)?;
    Some(judge(directory.content, &space, Scratch::create(&directory.path).err(), is_running))
}

fn judge(content: BlobContent, space: &Space, write_error: Option<io::Error>, is_running: bool) -> Check {
    let (name, what) = match content {
        BlobContent::Files => ("files", "uploads and results"),
        BlobContent::Logs => ("log-archive", "logs"),
    };
    let path = space.directory.display();
    if let Some(error) = write_error {
        let fix = format!("make it writable for the daemon's user, or choose another --{name}");
        return Check::failure(name, format!("cannot write to {path}: {error}"), fix);
    }
    let message = format!(
        "{path} has {} free; below {} the server refuses {what}",
        BinaryBytes(space.free_bytes),
        BinaryBytes(space.floor_bytes)
    );
    let fix = format!("free some space, set --{name} to a larger disk, or see --{name}-min-free");
    // A small disk is no reason not to start a server.
    if !space.fits(0) && is_running {
        Check::failure(name, message, fix)
    } else if space.free_bytes < api::findings::disks::warning_bytes(space.floor_bytes) {
        Check::warning(name, message, fix)
    } else {
        Check::ok(name, message)
    }
}

#[cfg(test)]
mod tests {
    use super::super::report::Status;
    use super::*;

    #[test]
    fn a_warning_comes_before_the_floor() {
        for (gib, is_running, status) in
            [(4, true, Status::Failure), (4, false, Status::Warning), (6, true, Status::Warning), (9, true, Status::Ok)]
        {
            let space = Space { directory: "/d".into(), free_bytes: gib << 30, floor_bytes: 5 << 30 };
            judge(BlobContent::Files, &space, None, is_running).assert(status, &["/d has", "below 5.00 GiB"]);
        }
    }
}
