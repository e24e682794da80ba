//! Gets a Pod its image, by its pull policy, and tells what a kubelet would tell.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::attempts::May;
use crate::credentials::Keyring;
use crate::digest::Digest;
use crate::index::Meaning;
use crate::name::Name;
use crate::pull::disk;
use crate::{Image, Images, tools};

/// After a failure its own reason is shown for a moment, then that it is tried again later.
const SHOWN_FOR: Duration = Duration::from_secs(2);
/// What only a change of the Pod or of the node mends is looked at again now and then.
const LASTING: Duration = Duration::from_secs(10);

/// What a container needs.
pub struct Wanted<'a> {
    /// As the Pod writes it.
    pub name: &'a str,
    /// `Always`, `IfNotPresent` or `Never`.
    pub policy: &'a str,
    /// The logins of the Pod's imagePullSecrets.
    pub logins: &'a Keyring,
    /// Whoever asks: the Pod's uid.
    pub asker: &'a str,
    pub tell: &'a (dyn Fn(Event) + Send + Sync),
}

/// To be told as an event of the container.
#[derive(Clone, Debug, PartialEq)]
pub struct Event {
    pub is_warning: bool,
    pub reason: &'static str,
    pub message: String,
}

/// Why a container does not get its image now: its waiting reason and message.
#[derive(Clone, Debug, PartialEq)]
pub struct Refused {
    pub reason: &'static str,
    pub message: String,
    /// When to ask again.
    pub again: Duration,
}

impl Wanted<'_> {
    fn tell(&self, reason: &'static str, message: String) {
        (self.tell)(Event { is_warning: false, reason, message });
    }

    fn warn(&self, reason: &'static str, message: String) {
        (self.tell)(Event { is_warning: true, reason, message });
    }

    /// Something that time does not mend.
    fn refuse(&self, reason: &'static str, event: &'static str, message: String) -> Refused {
        self.warn(event, message.clone());
        Refused { reason, message, again: LASTING }
    }
}

impl Images {
    /// The image that a container needs. May be dropped and called again at any time: a pull goes on for a few seconds.
    pub async fn obtain(self: &Arc<Self>, wanted: Wanted<'_>) -> Result<Image, Refused> {
        let text = wanted.name;
        let name = Name::parse(text).map_err(|problem| {
            let message = format!("Failed to apply default image tag {text:?}: {problem}");
            wanted.refuse("InvalidImageName", "InspectFailed", message)
        })?;
        if let Some(image) = self.find(&name, &wanted).await.map_err(|error| {
            let message = format!("Failed to inspect image {text:?}: {}", disk(error));
            wanted.refuse("ImageInspectError", "InspectFailed", message)
        })? {
            let message = format!("Container image {text:?} already present on machine and can be accessed by the pod");
            wanted.tell("Pulled", message);
            return Ok(image);
        }
        if wanted.policy == "Never" {
            let message = format!("Container image {text:?} is not present with pull policy of Never");
            return Err(wanted.refuse("ErrImageNeverPull", "ErrImageNeverPull", message));
        }
        self.pull_for(&name, &wanted).await
    }

    /// What is here and may be used without asking a registry.
    async fn find(&self, name: &Name, wanted: &Wanted<'_>) -> std::io::Result<Option<Image>> {
        if tools::is_named(name) {
            let (store, program) = (self.folder.clone(), self.puller.program.clone());
            let write = || async { threads::blocking(move || tools::write(&store, &program)).await? };
            let layers = vec![self.tools.get_or_try_init(write).await?.clone()];
            return Ok(Some(Image { id: name.to_string(), layers, ..Image::default() }));
        }
        if let Some(root) = self.roots.find(name) {
            let (id, layers) = (name.to_string(), vec![root.folder.clone()]);
            return Ok(Some(Image { id, layers, config: root.config.clone(), record: None }));
        }
        if wanted.policy == "Always" {
            return Ok(None);
        }
        let index = self.puller.store.index()?;
        let repository = name.repository();
        match index.names.get(&name.to_string()) {
            Some(known) if known.readers.include(&wanted.logins.find(&repository)) => {
                self.load(known, &repository).await
            }
            _ => Ok(None),
        }
    }

    async fn pull_for(self: &Arc<Self>, name: &Name, wanted: &Wanted<'_>) -> Result<Image, Refused> {
        let text = wanted.name;
        let question = (wanted.asker.to_owned(), text.to_owned());
        let may = self.attempts.lock().ask(&question, Instant::now());
        match may {
            May::Begin => wanted.tell("Pulling", format!("Pulling image {text:?}")),
            May::GoOn => {}
            May::Wait { problem, left } => {
                let message = format!("Back-off pulling image {text:?}");
                wanted.tell("BackOff", message.clone());
                let message = format!("{message}: ErrImagePull: {problem}");
                return Err(Refused { reason: "ImagePullBackOff", message, again: left });
            }
        }
        let progress = self.progress(name, wanted.logins);
        self.attempts.lock().follow(&question, progress);
        let pulled = match self.pull(name, wanted.logins).await {
            Ok(pulled) => self.load_pulled(name, &pulled.image).await.map(|image| (image, pulled)),
            Err(problem) => Err(problem),
        };
        match pulled {
            Ok((image, pulled)) => {
                let waited = self.attempts.lock().succeeded(&question, Instant::now());
                let (took, waited) = (pacing::duration::format(pulled.took), pacing::duration::format(waited));
                let message = format!(
                    "Successfully pulled image {text:?} in {took} ({waited} including waiting). Image size: {} bytes.",
                    pulled.bytes
                );
                wanted.tell("Pulled", message);
                Ok(image)
            }
            Err(problem) => {
                wanted.warn("Failed", format!("Failed to pull image {text:?}: {problem}"));
                self.attempts.lock().failed(&question, &problem, Instant::now());
                Err(Refused { reason: "ErrImagePull", message: problem, again: SHOWN_FOR })
            }
        }
    }

    /// By its id, for the name may mean something newer by now.
    async fn load_pulled(&self, name: &Name, image: &Digest) -> Result<Image, String> {
        let index = self.puller.store.index().map_err(disk)?;
        let repository = name.repository();
        let is_of_it = |(known, meaning): &(&String, &Meaning)| {
            meaning.image == *image && known.strip_prefix(&repository).is_some_and(|rest| rest.starts_with([':', '@']))
        };
        let meaning = index.names.iter().find(is_of_it).map(|(_, meaning)| meaning);
        let loaded = match meaning {
            Some(meaning) => self.load(meaning, &repository).await.map_err(disk)?,
            None => None,
        };
        loaded.ok_or_else(|| "the image was removed immediately after it was pulled".to_owned())
    }
}
