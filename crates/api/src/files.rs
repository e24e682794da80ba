//! Files for Jobs: the volume source `files`, and which uploads and results a workload uses.

use proto::batch_v1::{Job, JobSpec};
use proto::core_v1::{FilesVolumeSource, PodSpec, PodStatus, Volume};

/// The results that one request may release.
pub const RELEASED_MAX: usize = 10_000;
/// The RBAC resource, in the group `raftsman.io`.
pub const RESOURCE: &str = "files";
/// The entry of a ResourceQuota that limits the bytes of a namespace.
pub const QUOTA: &str = "raftsman.io/files";
/// The reason of the API error for a namespace or server without room.
pub const FULL: &str = "FilesFull";
/// A cause of that error: a task's results exceed a whole limit, so waiting cannot help.
pub const TOO_LARGE: &str = "FilesTooLarge";

/// The Pod condition that is False while the node stores the results, and True when they are durable.
pub const STORED_CONDITION: &str = "raftsman.io/FilesStored";
/// The reason of that condition while it is False and the Pod runs.
pub const STORING: &str = crate::why::reason::STORING_FILES;
/// The reason for which containers wait while the node fetches their files.
pub const FETCHING: &str = crate::why::reason::FETCHING_FILES;
/// The reason of a Pod whose uploads or inputs no longer exist.
pub const UNAVAILABLE: &str = crate::why::reason::FILES_UNAVAILABLE;
/// The reason of a Pod whose results could not be stored.
pub const COLLECT_FAILED: &str = crate::why::reason::COLLECT_FAILED;

/// The annotation by which the Job controller makes a Pod's bundle the result of its index. The value is the bundle's ID.
pub const RESULT_ANNOTATION: &str = "raftsman.io/result";

/// The directory under which a Pod finds the results of its Job's dependencies.
pub const INPUTS_DIRECTORY: &str = "/inputs";
/// The only file of the upload that `stdinUpload` names.
pub const STDIN_FILE: &str = "stdin";
/// The image that every agent has, with only the embedded runtime in it.
pub const TOOLS_IMAGE: &str = "raftsman.io/tools";

/// The Jobs that one `CheckJobs` request may name.
pub const CHECKED_JOBS_MAX: usize = 1000;
/// The cluster version from which every server knows that request.
pub const CHECKED_JOBS_SINCE: u32 = 6;
/// The uploads of one volume.
pub const UPLOADS_MAX: usize = 16;
/// The collected paths of one volume.
pub const COLLECT_MAX: usize = 64;

/// Whether the text is `sha256:` and 64 lower-case hexadecimal digits.
pub fn is_digest(text: &str) -> bool {
    let is_hex = |hex: &str| hex.len() == 64 && hex.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    text.strip_prefix("sha256:").is_some_and(is_hex)
}

/// The source of a `files` volume.
pub fn source(volume: &Volume) -> Option<&FilesVolumeSource> {
    volume.volume_source.as_ref()?.files.as_ref()
}

/// Whether the volume is a `nodeCache`.
pub fn is_node_cache(volume: &Volume) -> bool {
    volume.volume_source.as_ref().is_some_and(|source| source.node_cache.is_some())
}

/// The digests of all uploads that a Pod needs.
pub fn uploads(spec: &PodSpec) -> impl Iterator<Item = &str> {
    let read = spec.init_containers.iter().chain(&spec.containers).flat_map(|it| [&it.stdin_upload, &it.env_upload]);
    let mounted = spec.volumes.iter().filter_map(source).flat_map(|files| &files.uploads);
    mounted.chain(read).map(String::as_str).filter(|digest| !digest.is_empty())
}

/// The IDs of the results that a Pod mounts.
pub fn inputs(spec: &PodSpec) -> impl Iterator<Item = &str> {
    spec.volumes.iter().filter_map(source).map(|files| files.results_of.as_str()).filter(|id| !id.is_empty())
}

/// The volume whose files are the Pod's results. There is at most one.
pub fn collected(spec: &PodSpec) -> Option<&Volume> {
    spec.volumes.iter().find(|volume| source(volume).is_some_and(|files| !files.collect.is_empty()))
}

/// The paths of a volume that its node stores: the collected ones and the checkpoint.
pub fn stored_paths(source: &FilesVolumeSource) -> impl Iterator<Item = &String> {
    source.collect.iter().chain(source.checkpoint.iter().map(|checkpoint| &checkpoint.path))
}

/// The volume with such paths. There is at most one.
pub fn stored(spec: &PodSpec) -> Option<&Volume> {
    spec.volumes.iter().find(|volume| source(volume).is_some_and(|files| stored_paths(files).next().is_some()))
}

/// Whether the Pod's containers have exited for good, and its node has begun to store its results or its checkpoint.
pub fn has_only_files_left(status: &PodStatus) -> bool {
    crate::condition::find(&status.conditions, STORED_CONDITION).is_some()
}

/// Whether the Job's Pods leave results.
pub fn collects(spec: &JobSpec) -> bool {
    spec.template.as_ref().and_then(|template| template.spec.as_ref()).and_then(collected).is_some()
}

/// The ID under which the results of a Job are filed; `None` if it collects none.
pub fn results_id(job: &Job) -> Option<&str> {
    job.status.as_ref().map(|status| status.results_id.as_str()).filter(|id| !id.is_empty())
}

/// The ID of the bundle with a Pod's results. The IDs of one Job sort by index.
pub fn result_bundle(results_id: &str, index: Option<u32>, pod_uid: &str) -> String {
    let index = index.map_or_else(|| "x".to_owned(), |index| format!("{index:010}"));
    format!("{results_id}/{index}/{pod_uid}")
}

/// Whether the Pod needs an agent with the feature `Files`.
pub fn is_used(spec: &PodSpec) -> bool {
    spec.volumes.iter().any(|volume| source(volume).is_some())
        || uploads(spec).next().is_some()
        || spec.containers.iter().any(|container| container.image == TOOLS_IMAGE)
}
