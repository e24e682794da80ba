//! Images in a file: what `docker save` writes, and OCI archives.
//!
//! The file is unpacked into a folder first, by the same program that unpacks layers. What is read there is found from that
//! folder as if it were the root, for a symlink in a stranger's archive may point anywhere.

use std::fs::File;
use std::io::Read;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::Images;
use crate::digest::Digest;
use crate::document::{Configuration, Descriptor, Manifest, Platform, Search, Step};
use crate::index::{Meaning, Readers, Stored};
use crate::layer::Unpacking;
use crate::name::Name;
use crate::pull::{add, disk};

const DOCUMENT_BYTES_MAX: u64 = 4 << 20;

/// An unpacked archive.
struct Archive {
    folder: File,
}

/// An image in it. Files are named by their paths.
struct Packed {
    names: Vec<String>,
    configuration: String,
    /// The lowest first.
    layers: Vec<String>,
}

impl Archive {
    fn open(folder: &Path) -> Result<Archive, String> {
        let folder = File::options().read(true).custom_flags(OFlag::O_DIRECTORY.bits()).open(folder);
        folder.map(|folder| Archive { folder }).map_err(|error| error.to_string())
    }

    fn file(&self, path: &str) -> Result<File, String> {
        // A pipe would keep us waiting for ever.
        let how = OpenHow::new().flags(OFlag::O_RDONLY | OFlag::O_CLOEXEC | OFlag::O_NONBLOCK);
        let how = how.resolve(ResolveFlag::RESOLVE_IN_ROOT | ResolveFlag::RESOLVE_NO_MAGICLINKS);
        let file = openat2(&self.folder, path, how).map(File::from).map_err(|error| format!("{path}: {error}"))?;
        match file.metadata() {
            Ok(metadata) if metadata.is_file() => Ok(file),
            _ => Err(format!("{path} is not a regular file")),
        }
    }

    fn read(&self, path: &str) -> Result<Vec<u8>, String> {
        let mut bytes = Vec::new();
        let read = self.file(path)?.take(DOCUMENT_BYTES_MAX + 1).read_to_end(&mut bytes);
        match read.map_err(|error| format!("{path}: {error}"))? as u64 {
            length if length > DOCUMENT_BYTES_MAX => Err(format!("{path} is larger than {DOCUMENT_BYTES_MAX} bytes")),
            _ => Ok(bytes),
        }
    }

    fn parse<T: DeserializeOwned>(&self, path: &str) -> Result<T, String> {
        serde_json::from_slice(&self.read(path)?).map_err(|error| format!("{path}: {error}"))
    }

    fn images(&self, own: &Platform) -> Result<Vec<Packed>, String> {
        // New versions of Docker write both forms at once.
        if self.file("manifest.json").is_ok() { self.of_docker() } else { self.of_oci(own) }
    }

    fn of_docker(&self) -> Result<Vec<Packed>, String> {
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Saved {
            config: String,
            repo_tags: Option<Vec<String>>,
            layers: Vec<String>,
        }
        let saved: Vec<Saved> = self.parse("manifest.json")?;
        let packed = |one: Saved| Packed {
            names: one.repo_tags.unwrap_or_default(),
            configuration: one.config,
            layers: one.layers,
        };
        Ok(saved.into_iter().map(packed).collect())
    }

    fn of_oci(&self, own: &Platform) -> Result<Vec<Packed>, String> {
        #[derive(Deserialize)]
        struct Index {
            manifests: Vec<Descriptor>,
        }
        let neither = |problem| format!("not a `docker save` archive or an OCI archive: {problem}");
        let index: Index = self.parse("index.json").map_err(neither)?;
        let mut images = Vec::new();
        for entry in &index.manifests {
            let manifest = self.manifest(&entry.digest, own)?;
            images.push(Packed {
                names: name(entry).into_iter().collect(),
                configuration: blob(&manifest.config.digest),
                layers: manifest.layers.iter().map(|layer| blob(&layer.digest)).collect(),
            });
        }
        Ok(images)
    }

    fn manifest(&self, digest: &Digest, own: &Platform) -> Result<Manifest, String> {
        let (mut search, mut next) = (Search::new(own), digest.clone());
        loop {
            match search.step(&self.read(&blob(&next))?)? {
                Step::Found(manifest) => return Ok(manifest),
                Step::Read(digest) => next = digest,
            }
        }
    }
}

impl Images {
    /// Takes the images out of an archive; gives their names. `name` is for one that has none, or should have another.
    pub async fn import(&self, file: &Path, name: Option<&Name>) -> Result<Vec<String>, String> {
        let opened = File::open(file).map_err(|error| error.to_string())?;
        let draft = self.puller.store.draft().map_err(disk)?;
        let (draft, _) = Unpacking::begin(&self.puller.program, draft, Some(opened))?.finish().await?;
        let archive = Archive::open(draft.path())?;
        let own = Platform::own();
        let images = archive.images(&own)?;
        if name.is_some() && images.len() != 1 {
            return Err(format!("the archive contains {} images, but --name requires exactly one", images.len()));
        }
        let mut imported = Vec::new();
        for packed in images {
            let named = packed.names.iter().map(|name| Name::parse(name)).collect::<Result<Vec<_>, _>>()?;
            let names = name.map_or(named, |name| vec![name.clone()]);
            if names.is_empty() {
                return Err("the archive does not name the image; set a name with --name".to_owned());
            }
            let bytes = archive.read(&packed.configuration)?;
            let configuration = Configuration::parse(&bytes)?;
            configuration.check(&own, packed.layers.len())?;
            let mut size = 0;
            for (layer, path) in configuration.layers().iter().zip(&packed.layers) {
                let file = archive.file(path)?;
                size += file.metadata().map_err(disk)?.len();
                self.keep(layer, file).await.map_err(|problem| format!("{path}: {problem}"))?;
            }
            let stored = Stored { layers: configuration.layers().to_vec(), bytes: size };
            for name in names {
                let meaning =
                    Meaning { image: Digest::of(&bytes), manifest: None, readers: Readers::Everybody, imported: true };
                if !add(&self.puller.store, &name, bytes.clone(), meaning, stored.clone()).await? {
                    return Err("a layer was removed during the import; try again".to_owned());
                }
                imported.push(name.to_string());
            }
        }
        Ok(imported)
    }

    async fn keep(&self, layer: &Digest, file: File) -> Result<(), String> {
        let store = &self.puller.store;
        if store.has_layer(layer) {
            return Ok(());
        }
        let draft = store.draft().map_err(disk)?;
        Unpacking::begin(&self.puller.program, draft, Some(file))?.keep(store, layer).await
    }
}

fn blob(digest: &Digest) -> String {
    format!("blobs/sha256/{}", digest.digits())
}

/// Some tools write the whole name, some only the tag, which names no image.
fn name(entry: &Descriptor) -> Option<String> {
    let whole = entry.annotations.get("io.containerd.image.name");
    let other = entry.annotations.get("org.opencontainers.image.ref.name").filter(|name| name.contains(['/', ':']));
    whole.or(other).cloned()
}
