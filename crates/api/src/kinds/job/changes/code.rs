//! Replaces the uploads of a Job.

use proto::batch_v1::Job;
use proto::core_v1::PodSpec;

use super::Error;
use crate::{files, meta};

/// The annotation with the `--upload` arguments of `job run`, one on each line. Absent for only `.`.
pub const UPLOAD_PATHS: &str = "raftsman.io/upload-paths";
/// The same for `--exclude`.
pub const UPLOAD_EXCLUDES: &str = "raftsman.io/upload-excludes";

/// The digests in the Job's `files` volumes, in order. A record has them only when it is joined with its template.
pub fn uploads(job: &Job) -> Vec<&str> {
    let pod = job.spec.as_ref().and_then(|spec| spec.template.as_ref()?.spec.as_ref());
    let volumes = pod.into_iter().flat_map(|pod| &pod.volumes).filter_map(files::source);
    volumes.flat_map(|files| &files.uploads).map(String::as_str).collect()
}

/// The prefix of a digest that tables show and `raftsman files` accepts.
pub fn short_digest(digest: &str) -> &str {
    meta::cut(digest, "sha256:".len() + 12)
}

/// Returns the entry for `status.changes`.
pub(super) fn replace(pod: &mut PodSpec, digests: &[String]) -> Result<String, Error> {
    let invalid =
        |value: &str, expected| Error::Value { field: "uploads", value: meta::cut(value, 80).to_owned(), expected };
    if let Some(digest) = digests.iter().find(|digest| !files::is_digest(digest)) {
        return Err(invalid(digest, "a digest from `raftsman files upload`"));
    }
    let sources = pod.volumes.iter_mut().filter_map(|volume| volume.volume_source.as_mut()?.files.as_mut());
    let mut lists: Vec<_> = sources.filter(|it| it.results_of.is_empty()).map(|it| &mut it.uploads).collect();
    if lists.len() > 1 {
        lists.retain(|list| !list.is_empty());
    }
    let count = format!("{} digests", digests.len());
    match &mut lists[..] {
        [] => return Err(invalid(&count, "none, because the Job has no volume with uploads; submit it again")),
        [only] => **only = digests.to_vec(),
        several => {
            if several.iter().map(|list| list.len()).sum::<usize>() != digests.len() {
                return Err(invalid(&count, "one for each upload of the Job, because they are in several volumes"));
            }
            several.iter_mut().flat_map(|list| list.iter_mut()).zip(digests).for_each(|(old, new)| old.clone_from(new));
        }
    }
    Ok(format!("upload={}", Vec::from_iter(digests.iter().map(|digest| short_digest(digest))).join("+")))
}
