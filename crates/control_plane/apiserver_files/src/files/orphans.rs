//! The uploads and results that were stored after a restored snapshot. They get records again, as orphans.
//!
//! The object `index` of each bundle ends with its record, as a field that readers of a `BundleIndex` skip. That costs no write.

use apiserver_core::model::bundle::{Bundle, Id, State, key, split_key};
use bundle::chunk;
use prost::Message;
use proto::raftsman_v1::BundleIndex;

use super::recovery::Description;
use super::service::Namespace;

/// Keeps the orphaned results of a Job apart from those that it stores when it runs again.
const GROUP_PREFIX: &str = "orphan-";
/// The name of what an earlier release has stored without saying whose it is.
const UNKNOWN: &str = "unknown";

#[derive(Clone, PartialEq, Message)]
struct Label {
    /// A [`Description`], as JSON.
    #[prost(bytes = "vec", tag = "1000")]
    description: Vec<u8>,
}

/// The object `index` of a new bundle.
pub(super) fn labelled(index: &BundleIndex, description: &Description) -> Vec<u8> {
    let label = Label { description: serde_json::to_vec(description).expect("a record has no maps") };
    [index.encode_to_vec(), label.encode_to_vec()].concat()
}

/// What the `index` of a directory says about it. `None` for a checkpoint, which counts only once it is sealed.
pub(super) fn describe(directory: &str, object: &[u8], now: i64) -> Option<Description> {
    let label = Label::decode(object).ok()?;
    // A backup has one index for all bundles with the same content.
    let own = serde_json::from_slice::<Description>(&label.description).ok();
    if let Some(own) = own.filter(|own| own.bundle.directory == directory) {
        return own.bundle.checkpoint.is_none().then_some(own);
    }
    let index = BundleIndex::decode(object).ok()?;
    let bundle = Bundle {
        digest: chunk::digest(&index),
        bytes: chunk::bytes(&index),
        directory: directory.to_owned(),
        name: UNKNOWN.to_owned(),
        time: now,
        ..Bundle::default()
    };
    Some(Description { key: key("", &bundle.digest), bundle, is_anonymous: true })
}

/// The key and the record with which a forgotten bundle returns. One whose namespace is not among the `existing` goes to
/// `fallback`, which only administrators can read.
pub(super) fn adopt(description: Description, existing: &[Namespace], fallback: &Namespace) -> (String, Bundle) {
    let Description { key: old_key, bundle, .. } = description;
    let (namespace_uid, id) = split_key(&old_key);
    let namespace = existing.iter().find(|namespace| namespace.uid == namespace_uid).unwrap_or(fallback);
    let is_result = bundle.checkpoint.is_none() && !Id::parse(id).is_upload();
    let prefix = if is_result && !id.starts_with(GROUP_PREFIX) { GROUP_PREFIX } else { "" };
    // Its containers had succeeded, whether or not the Job got to count it.
    let state = if is_result && !bundle.partial { State::Counted } else { State::Sealed };
    let bundle = Bundle { state, orphaned: true, copies: Vec::new(), bases: Vec::new(), ..bundle };
    (key(&namespace.uid, &format!("{prefix}{id}")), bundle)
}

#[cfg(test)]
mod tests {
    use proto::raftsman_v1::BundleChunk;

    use super::*;

    #[test]
    fn a_forgotten_bundle_returns_beside_what_its_job_stores_later() {
        let index = BundleIndex { chunks: vec![BundleChunk { sha256: vec![1; 32], size: 1024 }] };
        let [lab, system] = ["lab", "system"].map(|name| Namespace { name: name.into(), uid: name.into() });
        let adopted = |namespace: &str, id: &str, partial: bool, directory: &str| {
            let bundle = Bundle { directory: "own".into(), partial, ..Bundle::default() };
            let object = labelled(&index, &Description { key: key(namespace, id), bundle, is_anonymous: false });
            assert_eq!(BundleIndex::decode(&object[..]).unwrap(), index);
            let (key, bundle) = adopt(describe(directory, &object, 0).unwrap(), std::slice::from_ref(&lab), &system);
            assert!(bundle.orphaned && bundle.directory == directory);
            (key, bundle.state)
        };
        assert_eq!(adopted("lab", "job/0/pod", false, "own"), (key("lab", "orphan-job/0/pod"), State::Counted));
        assert_eq!(adopted("gone", "job/0/pod", true, "own"), (key("system", "orphan-job/0/pod"), State::Sealed));
        assert_eq!(adopted("lab", "sha256:1", false, "own"), (key("lab", "sha256:1"), State::Sealed));
        assert_eq!(adopted("lab", "job/0/pod", false, "other"), (key("system", &chunk::digest(&index)), State::Sealed));
    }
}
