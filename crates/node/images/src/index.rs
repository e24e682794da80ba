//! Which images a node has, and what their names mean. Values only: `store` keeps them on disk.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::credentials::Login;
use crate::digest::Digest;
use crate::name::{Name, Version};

/// So many logins are remembered for a name. Who comes later asks the registry each time.
const LOGINS_MAX: usize = 100;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Index {
    /// By complete name: `docker.io/library/busybox:latest`.
    pub names: BTreeMap<String, Meaning>,
    /// By id. One without a name was replaced by a newer one, under a release up to 0.5.0.
    pub images: BTreeMap<Digest, Stored>,
}

/// What a name means on this node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Meaning {
    pub image: Digest,
    /// The digest by which its registry knows it; none for an image out of an archive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub manifest: Option<Digest>,
    pub readers: Readers,
    /// The image has come out of an archive under this name, even if it was pulled since. See [`Meaning::is_imported`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub imported: bool,
}

impl Meaning {
    /// Releases up to 0.5.0 did not record imports, but only those lack a manifest.
    pub fn is_imported(&self) -> bool {
        self.imported || self.manifest.is_none()
    }
}

/// Who may use an image under a name without asking its registry again.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Readers {
    Everybody,
    /// Who has one of these logins (`Login::fingerprint`), for the registry has accepted them.
    Logins(BTreeSet<Digest>),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Stored {
    /// The digests of its layers' tars, the lowest first.
    pub layers: Vec<Digest>,
    /// As its registry sends it.
    pub bytes: u64,
}

impl Readers {
    /// Whoever got an image with this login of its own; `None`: as everybody on this node would.
    pub fn with(own: Option<&Login>) -> Readers {
        own.map_or(Readers::Everybody, |login| Readers::Logins([login.fingerprint()].into()))
    }

    pub fn include(&self, logins: &[Login]) -> bool {
        match self {
            Readers::Everybody => true,
            Readers::Logins(known) => logins.iter().any(|login| known.contains(&login.fingerprint())),
        }
    }

    fn add(&mut self, more: Readers) {
        match (self, more) {
            (Readers::Logins(known), Readers::Logins(more)) if known.len() < LOGINS_MAX => known.extend(more),
            (Readers::Everybody | Readers::Logins(_), Readers::Logins(_)) => {}
            (readers, Readers::Everybody) => *readers = Readers::Everybody,
        }
    }
}

impl Index {
    /// An image has come under a name.
    pub fn add(&mut self, name: &Name, meaning: Meaning, stored: Stored) {
        self.images.insert(meaning.image.clone(), stored);
        // The tag moves on, so the import needs another name by which it can be run and removed.
        let replaced = self.names.get(&name.to_string()).filter(|old| old.is_imported() && old.image != meaning.image);
        if let Some(old) = replaced.filter(|_| matches!(name.version, Version::Tag(_))).cloned() {
            self.names.insert(name.at(&old.image).to_string(), Meaning { manifest: None, imported: true, ..old });
        }
        let by_digest = meaning.manifest.as_ref().map(|digest| name.at(digest).to_string());
        for name in by_digest.into_iter().chain([name.to_string()]) {
            match self.names.get_mut(&name) {
                Some(known) if known.image == meaning.image => {
                    known.imported = known.is_imported() || meaning.imported;
                    known.readers.add(meaning.readers.clone());
                    known.manifest.clone_from(&meaning.manifest);
                }
                _ => drop(self.names.insert(name, meaning.clone())),
            }
        }
    }

    /// Forgets an image with all its names.
    pub fn remove(&mut self, image: &Digest) {
        self.images.remove(image);
        self.names.retain(|_, meaning| meaning.image != *image);
    }

    /// The names of an image, tags before digests.
    pub fn names_of(&self, image: &Digest) -> Vec<&str> {
        let mut names: Vec<&str> =
            self.names.iter().filter(|(_, meaning)| meaning.image == *image).map(|(name, _)| name.as_str()).collect();
        names.sort_by_key(|name| name.contains('@'));
        names
    }

    /// Whether this node may have the only copy of the image. That is assumed of one without a name: a pulled image keeps its
    /// name by digest.
    pub fn is_imported(&self, image: &Digest) -> bool {
        let meanings: Vec<&Meaning> = self.names.values().filter(|meaning| meaning.image == *image).collect();
        meanings.is_empty() || meanings.iter().any(|meaning| meaning.is_imported())
    }

    /// Whether the image stays when it loses this name, because it has another tag or was imported under another name.
    pub fn is_held_without(&self, image: &Digest, name: &str) -> bool {
        let mut others = self.names.iter().filter(|(other, meaning)| meaning.image == *image && *other != name);
        others.any(|(other, meaning)| !other.contains('@') || meaning.is_imported())
    }

    /// Whether any image has this layer.
    pub fn has_layer(&self, layer: &Digest) -> bool {
        self.images.values().any(|image| image.layers.contains(layer))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest(text: &str) -> Digest {
        Digest::of(text.as_bytes())
    }

    fn login(user: &str) -> Login {
        Login { user: user.into(), password: "x".into(), identity_token: None }
    }

    fn add(index: &mut Index, image: &str, own: Option<&Login>) {
        let manifest = Some(digest(&format!("manifest of {image}")));
        let meaning = Meaning { image: digest(image), manifest, readers: Readers::with(own), imported: false };
        index.add(&Name::parse("a.de/b").unwrap(), meaning, Stored { layers: vec![digest("layer")], bytes: 1 });
    }

    fn import(index: &mut Index, image: &str) {
        let meaning = Meaning { image: digest(image), manifest: None, readers: Readers::Everybody, imported: true };
        index.add(&Name::parse("a.de/b").unwrap(), meaning, Stored { layers: vec![digest("layer")], bytes: 1 });
    }

    #[test]
    fn an_import_stays_one_whatever_becomes_of_its_tag() {
        let mut index = Index::default();
        import(&mut index, "one");
        add(&mut index, "one", None);
        import(&mut index, "two");
        add(&mut index, "three", None);
        assert_eq!(["one", "two", "three"].map(|image| index.is_imported(&digest(image))), [true, true, false]);
        let by_id = format!("a.de/b@{}", digest("two"));
        assert_eq!(index.names_of(&digest("two")), [by_id.as_str()]);
        assert!(!index.is_held_without(&digest("two"), &by_id));
        assert!(index.is_held_without(&digest("one"), &format!("a.de/b@{}", digest("manifest of one"))));
        index.remove(&digest("three"));
        assert!(index.has_layer(&digest("layer")));
    }

    #[test]
    fn the_imports_of_older_releases_are_recognized() {
        let [imported, pulled, replaced] = ["imported", "pulled", "replaced"].map(digest);
        let stored = serde_json::json!({"layers": [], "bytes": 1});
        let images: BTreeMap<_, _> = [&imported, &pulled, &replaced].map(|image| (image.to_string(), &stored)).into();
        let names = serde_json::json!({
            "a.de/b:latest": {"image": imported, "readers": "everybody"},
            "a.de/c:latest": {"image": pulled, "manifest": digest("manifest"), "readers": "everybody"},
        });
        let mut index: Index = serde_json::from_value(serde_json::json!({"names": names, "images": images})).unwrap();
        assert_eq!([&imported, &pulled, &replaced].map(|image| index.is_imported(image)), [true, false, true]);
        add(&mut index, "imported", None);
        assert!(index.is_imported(&imported), "a pull does not erase that");
    }

    #[test]
    fn a_private_image_is_for_those_whom_the_registry_let_in() {
        let (ann, bob) = (login("ann"), login("bob"));
        let mut index = Index::default();
        let readers = |index: &Index| index.names["a.de/b:latest"].readers.clone();
        let may = |index: &Index, who: &Login| readers(index).include(std::slice::from_ref(who));
        add(&mut index, "one", Some(&ann));
        assert_eq!((may(&index, &ann), may(&index, &bob), readers(&index).include(&[])), (true, false, false));
        add(&mut index, "one", Some(&bob));
        assert!(may(&index, &ann) && may(&index, &bob) && !readers(&index).include(&[]));
        add(&mut index, "two", Some(&bob));
        assert!(!may(&index, &ann), "another image is another secret");
        add(&mut index, "two", None);
        assert!(readers(&index).include(&[]));
    }

    #[test]
    fn a_name_that_means_something_new_leaves_the_old_image_by_its_digest() {
        let mut index = Index::default();
        add(&mut index, "one", None);
        add(&mut index, "two", None);
        assert_eq!(index.names["a.de/b:latest"].image, digest("two"));
        assert_eq!(index.names_of(&digest("one")), [format!("a.de/b@{}", digest("manifest of one"))]);
        assert_eq!(index.names_of(&digest("two"))[0], "a.de/b:latest");
        index.remove(&digest("two"));
        assert!(index.has_layer(&digest("layer")) && !index.names.contains_key("a.de/b:latest"));
        index.remove(&digest("one"));
        assert_eq!(index, Index::default());
    }
}
