//! What registries and archives say of an image: an index, a manifest and a configuration, each named by its digest.
//!
//! ```text
//!  index ── one manifest a platform ──▶ manifest ──▶ configuration: how containers run, and the digests of the unpacked layers
//!                                            └────▶ layers, as they are sent
//! ```

use serde::Deserialize;

use crate::digest::Digest;

/// Overlayfs takes 500. An agent lays two of its own below.
pub const LAYERS_MAX: usize = 498;
/// Indexes that are read in search of one manifest.
const INDEXES_MAX: usize = 16;

/// Something that is read by its digest.
#[derive(Clone, Debug, Deserialize)]
pub struct Descriptor {
    pub digest: Digest,
    pub size: u64,
    #[serde(default)]
    pub platform: Option<Platform>,
    /// In the index of an archive these name the image.
    #[serde(default, deserialize_with = "nullable")]
    pub annotations: std::collections::BTreeMap<String, String>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct Platform {
    #[serde(deserialize_with = "nullable")]
    pub os: String,
    #[serde(deserialize_with = "nullable")]
    pub architecture: String,
    #[serde(deserialize_with = "nullable")]
    pub variant: String,
}

/// An index or a manifest.
#[derive(Debug)]
pub enum Document {
    Index(Vec<Descriptor>),
    Manifest(Manifest),
}

#[derive(Debug)]
pub struct Manifest {
    pub config: Descriptor,
    /// The lowest first.
    pub layers: Vec<Descriptor>,
}

impl Document {
    pub fn parse(bytes: &[u8]) -> Result<Document, String> {
        #[derive(Deserialize)]
        struct Either {
            manifests: Option<Vec<Descriptor>>,
            config: Option<Descriptor>,
            layers: Option<Vec<Descriptor>>,
        }
        let document: Either =
            serde_json::from_slice(bytes).map_err(|error| format!("cannot parse the manifest: {error}"))?;
        match (document.manifests, document.config, document.layers) {
            (Some(manifests), None, None) => Ok(Document::Index(manifests)),
            (None, Some(_), Some(layers)) if layers.len() > LAYERS_MAX => {
                Err(format!("the image has {} layers; the maximum is {LAYERS_MAX}", layers.len()))
            }
            (None, Some(config), layers) => {
                Ok(Document::Manifest(Manifest { config, layers: layers.unwrap_or_default() }))
            }
            // One that is both would be one image here and another elsewhere.
            _ => Err("the document is neither an image manifest nor an image index".to_owned()),
        }
    }
}

impl Platform {
    /// This machine's, in the words of images.
    pub fn own() -> Platform {
        let architecture = match std::env::consts::ARCH {
            "x86_64" => "amd64",
            "aarch64" => "arm64",
            "x86" => "386",
            "powerpc64" => "ppc64le",
            other => other,
        };
        Platform { os: "linux".to_owned(), architecture: architecture.to_owned(), variant: String::new() }
    }

    /// Whether this platform runs an image for that one. Some images do not say what they are for.
    pub fn runs(&self, image: &Platform) -> bool {
        let fits = |own: &str, needed: &str| needed.is_empty() || own.eq_ignore_ascii_case(needed);
        let architecture = match image.architecture.to_ascii_lowercase().as_str() {
            "x86_64" | "x86-64" => "amd64",
            "aarch64" => "arm64",
            "i386" => "386",
            "armhf" | "armel" => "arm",
            _ => image.architecture.as_str(),
        };
        fits(&self.os, &image.os) && fits(&self.architecture, architecture)
    }

    /// The entries of an index that may be for this platform, the best first: the one for every CPU of its kind, those for
    /// newer ones, and those that leave the platform to their configuration.
    fn candidates(&self, mut manifests: Vec<Descriptor>) -> Vec<Descriptor> {
        let is_plain = |platform: &Platform| matches!(platform.variant.as_str(), "" | "v1" | "v8" | "8");
        manifests.retain(|one| one.platform.as_ref().is_none_or(|platform| self.runs(platform)));
        manifests.sort_by_key(|one| one.platform.as_ref().map_or(2, |platform| u8::from(!is_plain(platform))));
        manifests
    }
}

/// The search for a platform's manifest through indexes, which may name other indexes.
pub struct Search<'a> {
    own: &'a Platform,
    /// The next one last.
    pending: Vec<Digest>,
    indexes: usize,
}

pub enum Step {
    Found(Manifest),
    /// The search goes on with this document.
    Read(Digest),
}

impl Search<'_> {
    pub fn new(own: &Platform) -> Search<'_> {
        Search { own, pending: Vec::new(), indexes: 0 }
    }

    pub fn step(&mut self, document: &[u8]) -> Result<Step, String> {
        let list = match Document::parse(document)? {
            Document::Manifest(manifest) => return Ok(Step::Found(manifest)),
            Document::Index(list) => list,
        };
        self.indexes += 1;
        if self.indexes > INDEXES_MAX {
            return Err(format!("the image has more than {INDEXES_MAX} nested indexes"));
        }
        self.pending.extend(self.own.candidates(list).into_iter().rev().map(|one| one.digest));
        self.pending.pop().map(Step::Read).ok_or_else(|| {
            format!(
                "no match for platform in manifest: the index has no image for {}/{}",
                self.own.os, self.own.architecture
            )
        })
    }
}

/// How the containers of an image run.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct ImageConfig {
    #[serde(rename = "Entrypoint")]
    pub entrypoint: Option<Vec<String>>,
    #[serde(rename = "Cmd")]
    pub cmd: Option<Vec<String>>,
    /// `NAME=value`.
    #[serde(rename = "Env")]
    pub env: Option<Vec<String>>,
    #[serde(rename = "WorkingDir", deserialize_with = "nullable")]
    pub working_dir: String,
    /// `user[:group]`, names or numbers.
    #[serde(rename = "User", deserialize_with = "nullable")]
    pub user: String,
    /// What tells a container to end, by its name or number.
    #[serde(rename = "StopSignal", deserialize_with = "nullable")]
    pub stop_signal: String,
    /// The paths that the image declares as volumes, as it writes them: they may be relative or contain `..`.
    #[serde(rename = "Volumes", deserialize_with = "keys")]
    pub volumes: Vec<String>,
}

/// Reads null as the empty value, as the Go programs do that write these documents.
pub fn nullable<'de, D: serde::Deserializer<'de>, T: Deserialize<'de> + Default>(
    deserializer: D,
) -> Result<T, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

/// The keys of an object. Any other value has none, because images that are already stored must stay readable.
fn keys<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    let value = serde_json::Value::deserialize(deserializer)?;
    Ok(value.as_object().map(|object| object.keys().cloned().collect()).unwrap_or_default())
}

/// An image's configuration. Its digest is the image's id.
#[derive(Debug, Deserialize)]
pub struct Configuration {
    #[serde(flatten)]
    pub platform: Platform,
    #[serde(default)]
    pub config: Option<ImageConfig>,
    rootfs: Layers,
}

#[derive(Debug, Deserialize)]
struct Layers {
    #[serde(default, deserialize_with = "nullable")]
    diff_ids: Vec<Digest>,
}

impl Configuration {
    pub fn parse(bytes: &[u8]) -> Result<Configuration, String> {
        serde_json::from_slice(bytes).map_err(|error| format!("not a container image: invalid image config: {error}"))
    }

    /// The digests of the layers' tars, the lowest first.
    pub fn layers(&self) -> &[Digest] {
        &self.rootfs.diff_ids
    }

    /// As a manifest with so many layers needs it on this platform.
    pub fn check(&self, own: &Platform, layers: usize) -> Result<(), String> {
        if !own.runs(&self.platform) {
            let (is, needed) = (&self.platform, own);
            return Err(format!(
                "no match for platform in manifest: the image is for {}/{}, this node is {}/{}",
                is.os, is.architecture, needed.os, needed.architecture
            ));
        }
        match self.layers().len() == layers {
            true => Ok(()),
            false => Err(format!("the manifest has {layers} layers, but the image config has {}", self.layers().len())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn descriptor(digit: char, platform: Option<(&str, &str)>) -> Descriptor {
        let platform = platform.map(|(architecture, variant)| Platform {
            os: "linux".into(),
            architecture: architecture.into(),
            variant: variant.into(),
        });
        let digest = Digest::parse(&format!("sha256:{}", digit.to_string().repeat(64))).unwrap();
        Descriptor { digest, size: 1, platform, annotations: Default::default() }
    }

    #[test]
    fn a_node_takes_its_own_platform() {
        let own = Platform { os: "linux".into(), architecture: "amd64".into(), variant: String::new() };
        let (arm, new, plain) = (Some(("arm64", "v8")), Some(("amd64", "v3")), Some(("amd64", "")));
        let list = [descriptor('a', arm), descriptor('b', new), descriptor('c', plain), descriptor('d', None)];
        let order: String = own.candidates(list.to_vec()).iter().map(|one| &one.digest.digits()[..1]).collect();
        assert_eq!(order, "cbd");
        assert_eq!(own.candidates(vec![descriptor('a', Some(("X86_64", "")))]).len(), 1);
    }

    #[test]
    fn a_search_leaves_an_index_without_its_platform_and_ends() {
        let own = Platform::own();
        let entry = |digit: &str| format!(r#"{{"digest": "sha256:{}", "size": 1}}"#, digit.repeat(64));
        let two = format!(r#"{{"manifests": [{}, {}]}}"#, entry("a"), entry("b"));
        let step = |search: &mut Search, document: &str| match search.step(document.as_bytes()) {
            Ok(Step::Read(digest)) => digest.digits()[..1].to_owned(),
            Ok(Step::Found(_)) => "found".to_owned(),
            Err(problem) => problem,
        };
        let (search, empty) = (&mut Search::new(&own), r#"{"manifests": []}"#);
        assert_eq!([step(search, &two), step(search, empty)], ["a", "b"]);
        assert!(step(search, empty).contains("has no image for linux/"));
        assert!((0..INDEXES_MAX).map(|_| step(search, &two)).any(|outcome| outcome.contains("nested indexes")));
    }

    #[test]
    fn a_document_is_one_thing() {
        let one = format!(r#"{{"digest": "sha256:{}", "size": 1}}"#, "a".repeat(64));
        let manifest = format!(r#""config": {one}, "layers": [{one}]"#);
        assert!(matches!(Document::parse(format!("{{{manifest}}}").as_bytes()), Ok(Document::Manifest(_))));
        let index = format!(r#""manifests": [{one}]"#);
        assert!(matches!(Document::parse(format!("{{{index}}}").as_bytes()), Ok(Document::Index(_))));
        assert!(Document::parse(format!("{{{manifest}, {index}}}").as_bytes()).is_err());
        let many = format!(r#"{{"config": {one}, "layers": [{}]}}"#, vec![one.clone(); LAYERS_MAX + 1].join(","));
        assert!(Document::parse(many.as_bytes()).unwrap_err().contains("499 layers"));
    }
}
