//! The images on a node's disk.
//!
//! ```text
//!  index.json          which images there are, and what names mean (`index`)
//!  images/DIGITS       an image's configuration as its registry has it. Its time says when the image was last asked for,
//!                      and hard links to it that containers use the image
//!  layers/DIGITS/      a layer's files, in the form that overlayfs reads
//!  tops/DIGITS/        an image's own top layer (`parents`); empty if it needs none
//!  new/RANDOM/         what is being written; its process holds the folder's lock
//!  lock                held while the index changes
//! ```
//!
//! An image is in the index when all of it is on disk, and not before. What is on disk and not in the index, a crash has left: a
//! layer is of use to the next pull, and goes when the disk fills. Several processes may use the same folder.

use std::collections::HashMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::SystemTime;

use atomic_file::{DEFAULT_MODE, Durability, TempFile, sync_dir};
use parking_lot::Mutex;
use tempfile::TempDir;

use crate::cleaning::Disk;
use crate::digest::Digest;
use crate::document::Configuration;
use crate::index::{Index, Meaning, Stored};
use crate::name::Name;
use crate::tree;

const INDEX: &str = "index.json";

pub struct Store {
    root: PathBuf,
    /// The index as it was read last, with what tells that file from a newer one.
    read: Mutex<(Option<Version>, Arc<Index>)>,
    /// The layers that this process is fetching: whoever needs the same one waits.
    fetching: Mutex<HashMap<Digest, Weak<tokio::sync::Mutex<()>>>>,
}

type Version = (u64, SystemTime);

/// A folder that is being written. When this is dropped, what is left of it is removed.
pub struct Draft(Option<Remains>);

/// What is removed when nobody needs it any more, on whatever thread that is.
struct Remains {
    path: PathBuf,
    _lock: File,
}

impl Draft {
    pub fn path(&self) -> &Path {
        &self.0.as_ref().expect("it has a folder until it is dropped").path
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        let remains = self.0.take();
        // A large folder takes a while, and others wait for this thread.
        if tokio::runtime::Handle::try_current().is_ok() {
            threads::blocking(move || drop(remains));
        }
    }
}

impl Drop for Remains {
    fn drop(&mut self) {
        remove_folder(&self.path);
    }
}

impl Store {
    /// Makes the folders, and clears away what processes have left that did not end their work.
    pub fn open(root: &Path) -> io::Result<Store> {
        for folder in ["", "images", "layers", "tops", "new"] {
            fs::DirBuilder::new().recursive(true).mode(0o700).create(root.join(folder))?;
        }
        for entry in fs::read_dir(root.join("new"))? {
            let path = entry?.path();
            if File::open(&path).is_ok_and(|folder| folder.try_lock().is_ok()) {
                remove_folder(&path);
            }
        }
        Ok(Store { root: root.to_owned(), read: Mutex::default(), fetching: Mutex::default() })
    }

    pub fn index(&self) -> io::Result<Arc<Index>> {
        let version = match fs::metadata(self.root.join(INDEX)) {
            Ok(metadata) => Some((metadata.ino(), metadata.modified()?)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(error),
        };
        let mut read = self.read.lock();
        if read.0 != version {
            *read = (version, Arc::new(self.read_index()?));
        }
        Ok(read.1.clone())
    }

    fn read_index(&self) -> io::Result<Index> {
        let path = self.root.join(INDEX);
        match fs::read(&path) {
            Ok(bytes) => serde_json::from_slice(&bytes)
                .map_err(|error| io::Error::other(format!("{} is damaged: {error}", path.display()))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Index::default()),
            Err(error) => Err(error),
        }
    }

    /// Changes the index on disk. Nobody else does until the file that comes back is dropped. Blocks.
    fn change<T>(&self, change: impl FnOnce(&mut Index) -> io::Result<T>) -> io::Result<(T, File)> {
        let lock = self.root.join("lock");
        let lock = OpenOptions::new().create(true).truncate(false).write(true).mode(0o600).open(lock)?;
        lock.lock()?;
        let before = self.read_index()?;
        let mut index = before.clone();
        let result = change(&mut index)?;
        if index != before {
            self.write(&self.root.join(INDEX), &serde_json::to_vec(&index)?)?;
        }
        Ok((result, lock))
    }

    /// Writes a file whole or not at all, also when the power fails.
    fn write(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let draft = self.draft()?;
        TempFile::at(draft.path().join("file"), DEFAULT_MODE)?.replace(path, bytes, Durability::Synced)
    }

    /// An image is complete. `false`: one of its layers has been removed in the meantime. Blocks.
    pub fn add(&self, name: &Name, configuration: &[u8], meaning: Meaning, stored: Stored) -> io::Result<bool> {
        let (is_complete, _lock) = self.change(|index| {
            let is_complete = stored.layers.iter().all(|layer| self.has_layer(layer));
            if is_complete {
                // One that is there stays, for containers may have links to it.
                if !self.has_image(&meaning.image) {
                    self.write(&self.image(&meaning.image), configuration)?;
                }
                index.add(name, meaning, stored);
            }
            Ok(is_complete)
        })?;
        Ok(is_complete)
    }

    /// Forgets an image, and removes the layers that no other image has. `false`: a container uses it. Blocks.
    pub fn remove(&self, image: &Digest) -> io::Result<bool> {
        self.remove_unless(image, |_| false)
    }

    /// The same for the collector. `false` also if the image is imported, which another process may just have done. Blocks.
    pub fn collect(&self, image: &Digest) -> io::Result<bool> {
        self.remove_unless(image, |index| self.is_pinned(index, image))
    }

    /// Whether only `image remove` may take the image. Without its file, a crash has interrupted just that.
    pub fn is_pinned(&self, index: &Index, image: &Digest) -> bool {
        index.is_imported(image) && self.has_image(image)
    }

    fn remove_unless(&self, image: &Digest, stays: impl FnOnce(&Index) -> bool) -> io::Result<bool> {
        let grave = self.draft()?;
        let (layers, _) = self.change(|index| {
            if stays(&*index) || !self.bury(image, &grave.path().join("image"))? {
                return Ok(None);
            }
            tree::remove(&self.top(image))?;
            let layers = index.images.get(image).map(|image| image.layers.clone());
            index.remove(image);
            Ok(Some(layers.unwrap_or_default()))
        })?;
        let Some(layers) = layers else { return Ok(false) };
        layers.iter().try_for_each(|layer| self.remove_layer(layer))?;
        Ok(true)
    }

    /// Takes an image's configuration away, unless somebody has a link to it.
    fn bury(&self, image: &Digest, grave: &Path) -> io::Result<bool> {
        let file = self.image(image);
        let is_used = |path: &Path| fs::metadata(path).map(|file| file.nlink() > 1);
        match is_used(&file) {
            Ok(false) => fs::rename(&file, grave)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(true),
            used => return used.map(|_| false),
        }
        // Now nobody finds it any more; but somebody may have in the last moment.
        let used = is_used(grave)?;
        if used {
            fs::rename(grave, &file)?;
        }
        Ok(!used)
    }

    /// Removes a layer, unless an image has it. Blocks.
    pub fn remove_layer(&self, layer: &Digest) -> io::Result<()> {
        let grave = self.draft()?;
        self.change(|index| match index.has_layer(layer) {
            true => Ok(()),
            // In one step, so that nobody finds half of it.
            false => match fs::rename(self.layer(layer), grave.path().join("layer")) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
                _ => Ok(()),
            },
        })?;
        // Here and now, for who calls this needs the room.
        remove_folder(grave.path());
        Ok(())
    }

    /// Removes one name. The image stays under its others.
    pub fn remove_name(&self, name: &Name) -> io::Result<()> {
        self.change(|index| {
            index.names.remove(&name.to_string());
            Ok(())
        })?;
        Ok(())
    }

    /// A new folder to write in.
    pub fn draft(&self) -> io::Result<Draft> {
        let path = TempDir::new_in(self.root.join("new"))?.keep();
        let lock = File::open(&path)?;
        lock.lock()?;
        Ok(Draft(Some(Remains { path, _lock: lock })))
    }

    /// A layer is complete: after this it survives a power failure. Blocks.
    pub fn keep_layer(&self, layer: &Digest, draft: &Draft) -> io::Result<()> {
        self.keep(draft, &self.layer(layer))
    }

    /// Makes an image's top layer, unless it exists. `write` fills a directory and returns whether it wrote anything. Blocks.
    pub fn make_top(&self, image: &Digest, write: impl FnOnce(&Path) -> io::Result<bool>) -> io::Result<()> {
        let top = self.top(image);
        if top.is_dir() {
            return Ok(());
        }
        let draft = self.draft()?;
        if write(draft.path())? { self.keep(&draft, &top) } else { fs::create_dir_all(top) }
    }

    fn keep(&self, draft: &Draft, target: &Path) -> io::Result<()> {
        // Once for all its files.
        nix::unistd::syncfs(File::open(draft.path())?)?;
        match fs::rename(draft.path(), target) {
            // Another process was faster.
            Err(_) if target.is_dir() => Ok(()),
            Err(error) => Err(error),
            Ok(()) => sync_dir(atomic_file::parent(target)),
        }
    }

    pub fn top(&self, image: &Digest) -> PathBuf {
        self.root.join("tops").join(image.digits())
    }

    pub fn has_layer(&self, layer: &Digest) -> bool {
        self.layer(layer).is_dir()
    }

    pub fn has_image(&self, image: &Digest) -> bool {
        self.image(image).exists()
    }

    pub fn layer(&self, layer: &Digest) -> PathBuf {
        self.root.join("layers").join(layer.digits())
    }

    fn image(&self, image: &Digest) -> PathBuf {
        self.root.join("images").join(image.digits())
    }

    /// An image's configuration, and the file that holds it. `None`: it is gone.
    pub fn take(&self, image: &Digest) -> io::Result<Option<(Configuration, PathBuf)>> {
        let path = self.image(image);
        let mut file = match File::open(&path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        file.set_modified(SystemTime::now())?;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        Ok(Some((Configuration::parse(&bytes).map_err(io::Error::other)?, path)))
    }

    /// When an image was last asked for.
    pub fn last_used(&self, image: &Digest) -> io::Result<SystemTime> {
        fs::metadata(self.image(image))?.modified()
    }

    pub fn disk(&self) -> io::Result<Disk> {
        let disk = nix::sys::statvfs::statvfs(&self.root)?;
        let bytes = |blocks: u64| blocks.saturating_mul(disk.fragment_size());
        Ok(Disk { bytes: bytes(disk.blocks()), free: bytes(disk.blocks_available()) })
    }

    /// The layers that no image has, with the time when they came.
    pub fn loose_layers(&self) -> io::Result<Vec<(Digest, SystemTime)>> {
        let index = self.index()?;
        let mut found = Vec::new();
        for entry in fs::read_dir(self.root.join("layers"))? {
            let entry = entry?;
            let digest = entry.file_name().to_str().and_then(|digits| Digest::parse(&format!("sha256:{digits}")).ok());
            let Some(digest) = digest.filter(|digest| !index.has_layer(digest)) else { continue };
            // The other times are those that the image gives its root folder.
            let since = u64::try_from(entry.metadata()?.ctime()).unwrap_or(0);
            found.push((digest, SystemTime::UNIX_EPOCH + std::time::Duration::from_secs(since)));
        }
        Ok(found)
    }

    /// The right to fetch a layer, one after the other.
    pub fn turn(&self, layer: &Digest) -> Arc<tokio::sync::Mutex<()>> {
        let mut fetching = self.fetching.lock();
        fetching.retain(|_, turn| turn.strong_count() > 0);
        if let Some(turn) = fetching.get(layer).and_then(Weak::upgrade) {
            return turn;
        }
        let turn = Arc::default();
        fetching.insert(layer.clone(), Arc::downgrade(&turn));
        turn
    }
}

/// What stays is removed at the next start.
fn remove_folder(path: &Path) {
    if let Err(error) = tree::remove(path)
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(path = %path.display(), %error, "cannot remove an unused directory");
    }
}
