//! The images of one node: pulled from registries, taken from archives, or folders that stand for them.
//!
//! ```text
//!  a Pod needs an image ──▶ obtain ── is a folder named so? ──▶ roots
//!                              │  └─ is it here, and may this Pod use it? ──▶ store
//!                              └─ else pull: one for all who wait for the same ──▶ registry ──▶ layer ──▶ store
//! ```
//!
//! Knows nothing of Pods but the names that they use, their pull policies and their logins.

mod archive;
mod attempts;
mod cleaning;
pub mod credentials;
mod digest;
mod document;
mod index;
mod keeper;
mod layer;
mod logins;
pub mod name;
mod obtain;
mod parents;
mod places;
mod pull;
mod pulls;
mod registry;
mod roots;
mod store;
mod target;
mod tools;
pub mod tree;
mod view;

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use futures::FutureExt;
use parking_lot::Mutex;

use attempts::Attempts;
use cleaning::{Disk, Waste};
use credentials::Keyring;
use digest::Digest;
pub use document::ImageConfig;
use index::Meaning;
use logins::Logins;
use name::Name;
pub use obtain::{Event, Refused, Wanted};
pub use pull::Pulled;
use pull::{Puller, disk};
use pulls::Pulls;
pub use registry::{Mirror, Stall, StallKind};
use registry::{Progress, Registries};
use roots::Roots;
use store::Store;
pub use target::Target;

/// How often the disk is looked at.
const LOOK_EVERY: Duration = Duration::from_secs(60);
/// How long a registry counts as limiting this node after its last 429. It exceeds the longest back-off of a pull.
const RATE_LIMIT_LASTS: Duration = Duration::from_secs(600);

pub struct Settings {
    /// Where images are kept.
    pub folder: PathBuf,
    /// The program `raftsman-runtime`.
    pub program: PathBuf,
    /// Names with the folders that stand for them.
    pub roots: Vec<(String, PathBuf)>,
    pub mirrors: Vec<Mirror>,
    /// PEM files with certificates that registries may have, beside those that the system trusts.
    pub authorities: Vec<PathBuf>,
    /// Docker's `config.json` with the node's own logins. Without a file there are none.
    pub logins: Option<PathBuf>,
}

impl Settings {
    /// The image names that stand for the node's own root directory.
    pub fn host_roots(&self) -> Vec<String> {
        let is_root = |directory: &PathBuf| directory.canonicalize().is_ok_and(|path| path.parent().is_none());
        self.roots.iter().filter(|(_, directory)| is_root(directory)).map(|(name, _)| name.clone()).collect()
    }
}

/// An image that a container can run in.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Image {
    /// As a Pod's status tells it: `docker.io/library/busybox@sha256:...`
    pub id: String,
    /// Folders, the topmost first.
    pub layers: Vec<PathBuf>,
    pub config: ImageConfig,
    /// As long as this file has hard links, the image stays on the node. A folder that stands for an image has none.
    pub record: Option<PathBuf>,
}

/// An image as people see it.
#[derive(Clone, Debug)]
pub struct Listed {
    pub id: String,
    pub names: Vec<String>,
    pub bytes: u64,
    pub last_used: SystemTime,
    /// The node never removes it by itself.
    pub is_imported: bool,
}

pub struct Images {
    folder: PathBuf,
    puller: Puller,
    roots: Roots,
    logins: Option<PathBuf>,
    attempts: Mutex<Attempts>,
    pulls: Pulls,
    /// The running pulls and `attempts` keep these alive.
    progress: Mutex<HashMap<pulls::Key, Weak<Progress>>>,
    /// The layer of the built-in image, which is written at its first use.
    tools: tokio::sync::OnceCell<PathBuf>,
    /// The disk fills with what is in use, and that was told.
    is_full: AtomicBool,
}

impl Images {
    /// Errors say which setting or file is wrong.
    pub fn open(settings: Settings) -> Result<Images, String> {
        let folder = &settings.folder;
        let store = Store::open(folder).map_err(|error| format!("{}: {error}", folder.display()))?;
        store.index().map_err(|error| error.to_string())?;
        let registries = Registries::new(settings.mirrors, &settings.authorities).map_err(|error| error.to_string())?;
        Ok(Images {
            puller: Puller {
                store: Arc::new(store),
                registries,
                program: settings.program,
                places: Default::default(),
            },
            roots: Roots::load(&settings.roots)?,
            logins: settings.logins,
            folder: settings.folder,
            attempts: Mutex::default(),
            pulls: Pulls::default(),
            progress: Mutex::default(),
            tools: Default::default(),
            is_full: AtomicBool::new(false),
        })
    }

    /// Whether containers of this name run on the node's own root.
    pub fn is_on_node(&self, name: &str) -> bool {
        let root = Name::parse(name).ok().filter(|name| !tools::is_named(name)).and_then(|name| self.roots.find(&name));
        root.is_some_and(|root| root.folder == Path::new("/"))
    }

    /// Pulls an image, or joins the pull in progress. A pull that nobody waits for is cancelled after a few seconds.
    pub async fn pull(self: &Arc<Self>, name: &Name, pod: &Keyring) -> Result<Pulled, String> {
        let key = (name.clone(), pod.fingerprint());
        let progress = self.progress(name, pod);
        let (images, name, pod) = (self.clone(), name.clone(), pod.clone());
        let pull = async move {
            let logins = Arc::new(Logins::load(pod, images.logins.as_deref()));
            images.puller.pull(&name, logins, progress).await
        };
        self.pulls.join(key, pull.boxed()).await
    }

    fn progress(&self, name: &Name, pod: &Keyring) -> Arc<Progress> {
        let mut all = self.progress.lock();
        all.retain(|_, progress| progress.strong_count() > 0);
        let known = all.entry((name.clone(), pod.fingerprint())).or_default();
        let progress = known.upgrade().unwrap_or_else(|| Arc::new(Progress::new(&name.registry)));
        *known = Arc::downgrade(&progress);
        progress
    }

    /// What holds up the pull that this Pod waits for, or has ended its last one.
    pub fn stall(&self, pod_uid: &str, image: &str) -> Option<Stall> {
        self.attempts.lock().stall(&(pod_uid.to_owned(), image.to_owned()))
    }

    /// The registries whose rate limits have recently kept an image from this node.
    pub fn limiting_registries(&self) -> BTreeSet<String> {
        let all = self.progress.lock();
        let stalls = all.values().filter_map(|progress| progress.upgrade()?.stall());
        stalls
            .filter(|stall| stall.kind == StallKind::RateLimit && stall.age() < RATE_LIMIT_LASTS)
            .map(|stall| stall.registry)
            .collect()
    }

    /// An image that is there; `None`: it is not.
    async fn load(&self, meaning: &Meaning, repository: &str) -> io::Result<Option<Image>> {
        let store = &self.puller.store;
        let Some((configuration, record)) = store.take(&meaning.image)? else { return Ok(None) };
        let mut layers: Vec<PathBuf> = Vec::new();
        for layer in configuration.layers().iter().rev().map(|layer| store.layer(layer)) {
            // One that comes twice shows nothing the second time, and overlayfs refuses it.
            if !layers.contains(&layer) {
                layers.push(layer);
            }
        }
        if let Some(top) = self.top_layer(&meaning.image, &layers).await? {
            if layers.len() < document::LAYERS_MAX {
                layers.insert(0, top);
            } else {
                tracing::warn!(
                    repository,
                    "the image has too many layers to restore the owners of unlisted directories"
                );
            }
        }
        let id = match &meaning.manifest {
            Some(digest) => format!("{repository}@{digest}"),
            None => meaning.image.to_string(),
        };
        let config = configuration.config.unwrap_or_default();
        Ok(Some(Image { id, layers, config, record: Some(record) }))
    }

    /// The layer of [`parents`], if the image needs one. It is made at the image's first use.
    async fn top_layer(&self, image: &Digest, layers: &[PathBuf]) -> io::Result<Option<PathBuf>> {
        let store = self.puller.store.clone();
        let top = store.top(image);
        if !top.is_dir() {
            // The task keeps the lock, because this future may be dropped.
            let turn = store.turn(image).lock_owned().await;
            let (image, layers) = (image.clone(), layers.to_vec());
            let made = threads::blocking(move || {
                let _turn = turn;
                store.make_top(&image, |directory| parents::write(&layers, directory))
            });
            made.await.map_err(io::Error::other)??;
        }
        Ok(std::fs::read_dir(&top)?.next().is_some().then_some(top))
    }

    /// By name; those without a name last.
    pub fn list(&self) -> io::Result<Vec<Listed>> {
        let store = &self.puller.store;
        let index = store.index()?;
        let mut listed = Vec::new();
        for (image, stored) in &index.images {
            let Ok(last_used) = store.last_used(image) else { continue };
            let names = index.names_of(image).into_iter().map(str::to_owned).collect();
            let is_imported = index.is_imported(image);
            listed.push(Listed { id: image.to_string(), names, bytes: stored.bytes, last_used, is_imported });
        }
        listed.sort_by(|one, other| (one.names.is_empty(), &one.names).cmp(&(other.names.is_empty(), &other.names)));
        Ok(listed)
    }

    /// The size of all imported images, as [`Images::list`] shows them.
    pub fn imported_bytes(&self) -> u64 {
        let imported = self.list().unwrap_or_default().into_iter().filter(|image| image.is_imported);
        imported.map(|image| image.bytes).fold(0, u64::saturating_add)
    }

    /// Removes a name, and the image if it has no other. An ID removes the image with all its names. Blocks.
    pub fn remove(&self, target: &Target) -> Result<(), String> {
        let store = &self.puller.store;
        let index = store.index().map_err(disk)?;
        let is_meant = |image: &&Digest| target.matches(&image.to_string(), &index.names_of(image));
        let meant: Vec<&Digest> = index.images.keys().filter(is_meant).collect();
        let image = match meant[..] {
            [] => return Err(format!("image {target} not found")),
            [image] => image,
            _ => {
                return Err(format!(
                    "several images have the ID {target}; `raftsman image list -o wide` shows all digits"
                ));
            }
        };
        if let Target::Name(name) = target
            && index.is_held_without(image, &name.to_string())
        {
            return store.remove_name(name).map_err(disk);
        }
        match store.remove(image).map_err(disk)? {
            true => Ok(()),
            false => Err(format!("image {target} is in use by a container")),
        }
    }

    /// Removes what nobody uses whenever the disk fills. Never ends.
    pub async fn keep_clean(self: Arc<Self>) {
        loop {
            self.clean_up(|| false).await;
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Removes pulled images that nobody uses, if the disk fills, and for as long as it `is_short` by the caller's measure.
    pub async fn clean_up(self: &Arc<Self>, is_short: impl Fn() -> bool + Send + 'static) {
        let images = self.clone();
        let cleaned = threads::blocking(move || images.clean(is_short)).await;
        if let Err(error) = cleaned.expect("cleaning does not panic") {
            tracing::warn!(%error, "cannot remove unused images");
        }
    }

    fn clean(&self, is_short: impl Fn() -> bool) -> io::Result<()> {
        let store = &self.puller.store;
        let fills = self.disk()?.into_iter().any(Disk::fills);
        if !fills {
            self.is_full.store(false, Ordering::Relaxed);
        }
        let needs_room = || io::Result::Ok((fills && !self.disk()?.into_iter().all(Disk::has_room)) || is_short());
        if !needs_room()? {
            return Ok(());
        }
        let index = store.index()?;
        // Of one without a file a crash has left the name.
        let last_used = |image: &Digest| store.last_used(image).unwrap_or(SystemTime::UNIX_EPOCH);
        let pulled = index.images.keys().filter(|image| !store.is_pinned(&index, image));
        let images = pulled.map(|image| (image.clone(), last_used(image))).collect();
        for waste in cleaning::order(store.loose_layers()?, images, SystemTime::now()) {
            if !needs_room()? {
                return Ok(());
            }
            match waste {
                Waste::Layer(layer) => store.remove_layer(&layer)?,
                Waste::Image(image) => {
                    if store.collect(&image)? {
                        tracing::info!(%image, names = ?index.names_of(&image), "removed an unused image to free space");
                    }
                }
            }
        }
        let [bytes, files] = self.disk()?;
        if fills && (!bytes.has_room() || !files.has_room()) && !self.is_full.swap(true, Ordering::Relaxed) {
            let imports = match self.imported_bytes() {
                0 => String::new(),
                bytes => format!("; {bytes} bytes of imported images stay until `raftsman image remove`"),
            };
            tracing::warn!(
                bytes = bytes.percent(),
                files = files.percent(),
                "the disk is nearly full and no unused pulled image is left to remove{imports}; bytes and files show usage \
                 in percent"
            );
        }
        Ok(())
    }

    /// The disk by its bytes and by its files. Either can run out first.
    fn disk(&self) -> io::Result<[Disk; 2]> {
        let bytes = self.puller.store.disk()?;
        let disk = nix::sys::statvfs::statvfs(&self.folder)?;
        // Some file systems have no limit of files and say 0.
        let files = match disk.files() {
            0 => bytes,
            all => Disk { bytes: all, free: disk.files_available() },
        };
        Ok([bytes, files])
    }
}
