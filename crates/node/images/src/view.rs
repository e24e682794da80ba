//! Files of an image as its containers see them: the topmost layer that says something of a name decides.
//!
//! Overlayfs does the same where the layers are mounted. A container's user is looked up before that.

use std::ffi::OsString;
use std::fs::{self, File, Metadata};
use std::os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt};
use std::path::{Component, Path, PathBuf};

use nix::fcntl::OFlag;

use crate::Image;

/// No path has more links. The kernel gives up there, too.
const LINKS_MAX: u32 = 40;

impl Image {
    /// Opens a file of the image. A link leads to another file of the image, never of the node. `None`: there is no such file.
    pub fn open(&self, path: &str) -> Option<File> {
        let (mut place, mut ahead, mut links) = (PathBuf::new(), parts(Path::new(path)), 0);
        while let Some(part) = ahead.pop() {
            if part == ".." {
                place.pop();
                continue;
            }
            place.push(part);
            let Ok(link) = fs::read_link(find(&self.layers, &place)?) else { continue };
            links += 1;
            if links > LINKS_MAX {
                return None;
            }
            place.pop();
            if link.is_absolute() {
                place.clear();
            }
            ahead.extend(parts(&link));
        }
        // A pipe would keep the reader waiting for ever.
        let flags = OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK;
        let file = File::options().read(true).custom_flags(flags.bits()).open(find(&self.layers, &place)?).ok()?;
        file.metadata().is_ok_and(|about| about.is_file()).then_some(file)
    }
}

/// The names in a path, the last one first.
fn parts(path: &Path) -> Vec<OsString> {
    let names = path.components().rev().filter(|part| matches!(part, Component::Normal(_) | Component::ParentDir));
    names.map(|part| part.as_os_str().to_owned()).collect()
}

/// What is seen at a place, in the layer that has it. The links on the way to it have been followed.
fn find(layers: &[PathBuf], place: &Path) -> Option<PathBuf> {
    for (index, layer) in layers.iter().enumerate() {
        let has_lower = index + 1 < layers.len();
        let (mut path, mut is_folder, mut hides_others) = (layer.clone(), true, false);
        let is_there = place.iter().all(|name| {
            path.push(name);
            // A lower layer may have a link where a higher one has a folder. The kernel would follow it, out of the image.
            let about = if is_folder { fs::symlink_metadata(&path).ok() } else { None };
            let Some(about) = about else { return false };
            is_folder = about.is_dir();
            hides_others |= !is_folder || (has_lower && is_opaque(&path));
            !is_whiteout(&about)
        });
        if is_there || hides_others {
            return is_there.then_some(path);
        }
    }
    None
}

/// The layer removes what others have of this name.
fn is_whiteout(about: &Metadata) -> bool {
    about.file_type().is_char_device() && about.rdev() == 0
}

/// The layer removes what others have in this folder. The second name is that of layers which a normal user has unpacked.
pub(crate) fn is_opaque(folder: &Path) -> bool {
    let is_marked = |name: &str| xattr::get(folder, name).is_ok_and(|value| value.as_deref() == Some(b"y"));
    is_marked("trusted.overlay.opaque") || is_marked("user.overlay.opaque")
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::os::unix::fs::symlink;

    use nix::sys::stat::{Mode, SFlag, mknod};

    use super::*;

    #[test]
    fn the_topmost_layer_decides_also_what_is_gone() {
        let scene = tempfile::tempdir().unwrap();
        let layers = ["top", "middle", "bottom"].map(|name| scene.path().join(name));
        let write = |layer: usize, path: &str| {
            let path = layers[layer].join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, layer.to_string()).unwrap();
        };
        for path in ["etc/passwd", "etc/group", "etc/hosts", "lib/names", "srv/old", "opt/file/deep"] {
            write(2, path);
        }
        for path in ["etc/hosts", "srv/new", "opt/file"] {
            write(1, path);
        }
        mknod(&layers[1].join("etc/passwd"), SFlag::S_IFCHR, Mode::empty(), 0).unwrap();
        xattr::set(layers[1].join("srv"), "user.overlay.opaque", b"y").unwrap();
        fs::create_dir_all(layers[0].join("etc")).unwrap();
        // What they lead to is in other layers, or nowhere.
        for (link, to) in [("etc/group", "../lib/names"), ("up", "../../../etc/hosts"), ("round", "/round")] {
            symlink(to, layers[0].join(link)).unwrap();
        }
        // A folder hides a link that leads out of the image.
        fs::create_dir(layers[0].join("out")).unwrap();
        symlink(&layers[1], layers[2].join("out")).unwrap();
        let image = Image { layers: layers.to_vec(), ..Image::default() };
        let read = |path: &str| image.open(path).map(|file| io::read_to_string(file).unwrap());
        for (path, layer) in [
            ("etc/passwd", None),
            ("etc/group", Some("2")),
            ("/etc/hosts", Some("1")),
            ("up", Some("1")),
            ("srv/old", None),
            ("srv/new", Some("1")),
            ("opt/file", Some("1")),
            ("opt/file/deep", None),
            ("out/srv/new", None),
            ("round", None),
            ("etc", None),
        ] {
            assert_eq!(read(path).as_deref(), layer, "{path}");
        }
    }
}
