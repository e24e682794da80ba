//! The store's record of an upload or of a Pod's results. Their bytes never enter the store.
//!
//! ```text
//!  /registry/raftsman.io/files/NAMESPACE_UID/sha256:HEX                   an upload
//!  /registry/raftsman.io/files/NAMESPACE_UID/RESULTS_ID/INDEX/POD_UID     the results of a Pod
//!  /registry/raftsman.io/files/NAMESPACE_UID/CHECKPOINTS_ID/INDEX/POD_UID its checkpoint, and with `.collected` the files that continue with it
//!  /registry/raftsman.io/files/NAMESPACE_UID/CHECKPOINTS_ID/INDEX/POD_UID.N  the same for a copy that was taken while it ran
//! ```

use std::collections::BTreeMap;

use api::checkpoint::COLLECTED_SUFFIX;
use proto::raftsman_v1::{CheckpointOrigin, CollectedFiles, GangAttempt, TerminationMessage};
use serde::{Deserialize, Serialize};

pub const PREFIX: &str = "/registry/raftsman.io/files/";
/// Why nothing can be uploaded or collected.
pub const NO_STORE: &str = "no server stores files; start the servers with --files DIR or --files s3://BUCKET";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum State {
    /// Its space is reserved, and nobody can read it.
    #[default]
    Open,
    Sealed,
    /// Sealed, and the result of its index.
    Counted,
    /// A sealed upload that no new object may name, while a server checks that nothing does.
    Deleting,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Bundle {
    pub state: State,
    pub digest: String,
    /// The size of the tar archive.
    pub bytes: u64,
    /// Where servers keep its objects. It is random, so that removing a deleted bundle cannot hit a new upload of the same files.
    pub directory: String,
    /// The directories of earlier uploads, from which equal chunks are linked.
    pub bases: Vec<String>,
    /// Of the upload, or of the Job.
    pub name: String,
    /// The user who uploaded it, or the node that ran the Pod.
    pub creator: String,
    /// When it was last begun or sealed, in Unix milliseconds.
    pub time: i64,
    pub pod: String,
    /// The node knew that the Pod had not succeeded.
    pub partial: bool,
    /// When a server first saw that nothing names this upload.
    pub unused_since: Option<i64>,
    /// No server has one of its objects.
    pub lost: bool,
    /// When it was first begun, in Unix milliseconds. The oldest bundle with a chunk is charged for it.
    #[serde(skip_serializing_if = "is_default")]
    pub created: i64,
    /// The part of `bytes` that is charged elsewhere, because it repeats a chunk.
    #[serde(skip_serializing_if = "is_default")]
    pub shared: u64,
    /// It refers to chunks in other directories of a bucket.
    #[serde(skip_serializing_if = "is_default")]
    pub has_links: bool,
    /// Up to two file stores that have all of it.
    #[serde(skip_serializing_if = "is_default")]
    pub copies: Vec<String>,
    /// In Unix seconds.
    #[serde(skip_serializing_if = "is_default")]
    pub pod_created: Option<i64>,
    /// What the node has omitted or found suspicious.
    #[serde(skip_serializing_if = "is_default")]
    pub warning: String,
    #[serde(skip_serializing_if = "is_default")]
    pub checkpoint: Option<Checkpoint>,
    /// A client has received the result of its task, and allows its eviction.
    #[serde(skip_serializing_if = "is_default")]
    pub released: bool,
    /// Attempts have failed right after resuming from this checkpoint.
    #[serde(skip_serializing_if = "is_default")]
    pub fallback: Option<Fallback>,
    #[serde(skip_serializing_if = "is_default")]
    pub displaced: Displaced,
    /// Of a copy: the number of an amendment that was begun and is not sealed, or 0. Its task has written output that no bundle has.
    #[serde(skip_serializing_if = "is_default")]
    pub unsealed_amendment: u32,
    /// One of a Job's results has it, once the history no longer has the Job.
    #[serde(skip_serializing_if = "is_default")]
    pub outcome: Option<Outcome>,
    /// A restore had forgotten it.
    #[serde(skip_serializing_if = "is_default")]
    pub orphaned: bool,
}

/// How the latest attempt of a Job has ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Outcome {
    /// Of the first attempt.
    pub name: String,
    /// In Unix milliseconds.
    pub end: i64,
    /// It has succeeded, and no result is left over from a task that it should have repeated.
    pub is_complete: bool,
    /// Of an Indexed Job.
    pub completions: Option<u32>,
    pub succeeded: u32,
}

/// The checkpoints whose room a bundle takes. Their task would resume from them, so they go only when it is sealed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Displaced {
    pub ids: Vec<String>,
    /// What that frees. Until then, the bundle is not charged for it.
    pub bytes: u64,
}

/// The stored form of a `CheckpointFallback`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Fallback {
    pub job_uid: String,
    pub failures: u32,
    pub attempt: i64,
}

/// The stored form of a `TerminationMessage`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Message {
    pub container: String,
    /// One character for each byte, because it need not be UTF-8.
    pub text: String,
}

/// The stored form of a `CheckpointOrigin`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Checkpoint {
    pub sequence: u32,
    pub parent: String,
    pub rewinds: u32,
    pub continuations: u32,
    pub job_uid: String,
    #[serde(skip_serializing_if = "is_default")]
    pub collected: Option<Collected>,
    #[serde(skip_serializing_if = "is_default")]
    pub incomplete: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub gang: Option<Gang>,
    /// This bundle is not the checkpoint, but its collected files.
    #[serde(skip_serializing_if = "is_default")]
    pub is_collected: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub copy: u32,
    #[serde(skip_serializing_if = "is_default")]
    pub unsettled: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub settled: String,
    #[serde(skip_serializing_if = "is_default")]
    pub skipped: String,
    #[serde(skip_serializing_if = "is_default")]
    pub amends: String,
    #[serde(skip_serializing_if = "is_default")]
    pub orderly: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub termination_message: Option<Message>,
}

/// The stored form of `CollectedFiles`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Collected {
    pub digest: String,
    pub bytes: u64,
    pub paths: u64,
    pub uploads: u64,
}

/// The stored form of a `GangAttempt`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Gang {
    pub id: i64,
    pub ranks: u32,
    pub resumed: i64,
    pub progress: bool,
    pub empty: bool,
}

impl From<CheckpointOrigin> for Checkpoint {
    fn from(origin: CheckpointOrigin) -> Checkpoint {
        let CheckpointOrigin { sequence, parent, rewinds, continuations, job_uid, collected, incomplete, gang, .. } =
            origin;
        let collected = collected.map(|CollectedFiles { digest, bytes, paths, uploads }| Collected {
            digest,
            bytes,
            paths,
            uploads,
        });
        let gang = gang.map(|GangAttempt { id, ranks, resumed, progress, empty }| Gang {
            id,
            ranks,
            resumed,
            progress,
            empty,
        });
        Checkpoint {
            sequence,
            parent,
            rewinds,
            continuations,
            job_uid,
            collected,
            incomplete,
            gang,
            is_collected: false,
            copy: origin.copy,
            unsettled: origin.unsettled,
            settled: origin.settled,
            skipped: origin.skipped,
            amends: origin.amends,
            orderly: origin.orderly,
            termination_message: origin.termination_message.map(|TerminationMessage { container, text }| Message {
                container,
                text: text.iter().copied().map(char::from).collect(),
            }),
        }
    }
}

impl From<Checkpoint> for CheckpointOrigin {
    fn from(stored: Checkpoint) -> CheckpointOrigin {
        let Checkpoint { sequence, parent, rewinds, continuations, job_uid, collected, incomplete, gang, .. } = stored;
        let collected = collected.map(|Collected { digest, bytes, paths, uploads }| CollectedFiles {
            digest,
            bytes,
            paths,
            uploads,
        });
        let gang = gang.map(|Gang { id, ranks, resumed, progress, empty }| GangAttempt {
            id,
            ranks,
            resumed,
            progress,
            empty,
        });
        let termination_message = stored.termination_message.map(|Message { container, text }| TerminationMessage {
            container,
            text: text.chars().filter_map(|character| u8::try_from(character).ok()).collect(),
        });
        let Checkpoint { copy, unsettled, settled, skipped, amends, orderly, .. } = stored;
        CheckpointOrigin {
            sequence,
            parent,
            rewinds,
            continuations,
            job_uid,
            collected,
            incomplete,
            gang,
            copy,
            unsettled,
            settled,
            skipped,
            amends,
            orderly,
            termination_message,
        }
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Bundle {
    /// The bytes that count against the limits.
    pub fn charged(&self) -> u64 {
        let displaced = if self.state == State::Open { self.displaced.bytes } else { 0 };
        self.bytes.saturating_sub(self.shared + displaced)
    }

    /// Whether it has the collected files that continue with a checkpoint.
    pub fn is_collected(&self) -> bool {
        self.checkpoint.as_ref().is_some_and(|checkpoint| checkpoint.is_collected)
    }

    /// Whether it is a checkpoint, or the collected files of one, that was copied while its task ran.
    pub fn is_copy(&self) -> bool {
        self.checkpoint.as_ref().is_some_and(|checkpoint| checkpoint.copy > 0)
    }

    /// The ID of the copy whose later collected files it has.
    pub fn amends(&self) -> Option<&str> {
        self.checkpoint.as_ref().map(|checkpoint| checkpoint.amends.as_str()).filter(|id| !id.is_empty())
    }

    /// Whether it is a checkpoint that may be torn.
    pub fn is_unsettled(&self) -> bool {
        self.checkpoint.as_ref().is_some_and(|checkpoint| checkpoint.unsettled)
    }

    /// Whether it has been sealed, and is not known to be lost.
    pub fn is_readable(&self) -> bool {
        self.state != State::Open && !self.lost
    }
}

pub fn key(namespace_uid: &str, id: &str) -> String {
    format!("{PREFIX}{namespace_uid}/{id}")
}

/// The namespace UID and the ID in a key.
pub fn split_key(key: &str) -> (&str, &str) {
    key.strip_prefix(PREFIX).and_then(|rest| rest.split_once('/')).unwrap_or_default()
}

/// The parts of a bundle's ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Id<'a> {
    /// What objects name: the digest of an upload, or a Job's `resultsId`.
    pub group: &'a str,
    pub index: Option<u32>,
    /// `None` for an upload.
    pub pod_uid: Option<&'a str>,
    /// The number of a checkpoint's copy, or 0.
    pub copy: u32,
}

impl<'a> Id<'a> {
    pub fn parse(id: &'a str) -> Self {
        let mut parts = id.splitn(3, '/');
        let group = parts.next().unwrap_or_default();
        let index = parts.next().and_then(|index| index.parse().ok());
        let last = parts.next().map(|last| last.strip_suffix(COLLECTED_SUFFIX).unwrap_or(last));
        match last.and_then(|last| last.split_once('.')) {
            Some((pod_uid, copy)) => Id { group, index, pod_uid: Some(pod_uid), copy: copy.parse().unwrap_or(0) },
            None => Id { group, index, pod_uid: last, copy: 0 },
        }
    }

    pub fn of_key(key: &'a str) -> Self {
        Id::parse(split_key(key).1)
    }

    /// Whether both belong to the same index of the same results or checkpoints.
    pub fn is_of_task(&self, other: &Id<'_>) -> bool {
        self.group == other.group && self.index == other.index
    }

    pub fn is_upload(&self) -> bool {
        self.pod_uid.is_none()
    }
}

/// What some bundles take.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    pub bytes: u64,
    pub bundles: u64,
    pub lost: u64,
}

/// The usage of all bundles, which the watch cache keeps current.
#[derive(Clone, Debug, Default)]
pub struct Usages {
    pub total: Usage,
    /// By namespace UID.
    pub namespaces: BTreeMap<String, Usage>,
    /// The number of readable bundles, by their `copies`.
    pub copies: BTreeMap<Vec<String>, u64>,
}

impl Usages {
    pub fn of(&self, namespace_uid: &str) -> Usage {
        self.namespaces.get(namespace_uid).copied().unwrap_or_default()
    }

    /// Counts the change of one record.
    pub fn replace(&mut self, key: &str, old: Option<&[u8]>, new: Option<&[u8]>) {
        let [old, new] = [old, new].map(|value| serde_json::from_slice::<Bundle>(value?).ok());
        for (bundle, change) in [(&old, -1), (&new, 1)] {
            if let Some(bundle) = bundle.as_ref().filter(|bundle| bundle.is_readable()) {
                let count = self.copies.entry(bundle.copies.clone()).or_default();
                *count = count.saturating_add_signed(change);
            }
        }
        self.copies.retain(|_, count| *count > 0);
        let usage = |bundle: Option<Bundle>| match bundle {
            Some(bundle) => Usage { bytes: bundle.charged(), bundles: 1, lost: bundle.lost.into() },
            None => Usage::default(),
        };
        let (old, new, (namespace, _)) = (usage(old), usage(new), split_key(key));
        for sum in [&mut self.total, self.namespaces.entry(namespace.to_owned()).or_default()] {
            sum.bytes = sum.bytes.wrapping_add(new.bytes).wrapping_sub(old.bytes);
            sum.bundles = sum.bundles + new.bundles - old.bundles;
            sum.lost = sum.lost + new.lost - old.lost;
        }
        if self.of(namespace).bundles == 0 {
            self.namespaces.remove(namespace);
        }
    }
}
