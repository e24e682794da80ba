//! What the server itself puts into new Jobs: the selector of their Pods, and the labels that it selects.

use proto::batch_v1::Job;

use crate::meta::Object;

/// Labels of a Job's Pods: the name and the uid of their Job, each also under the older name without prefix.
pub const JOB_NAME: &str = "batch.kubernetes.io/job-name";
/// See [`JOB_NAME`].
pub const CONTROLLER_UID: &str = "batch.kubernetes.io/controller-uid";
/// See [`JOB_NAME`].
pub const LEGACY_JOB_NAME: &str = "job-name";
/// See [`JOB_NAME`].
pub const LEGACY_CONTROLLER_UID: &str = "controller-uid";

/// Annotation of a Job whose name nobody chose. Its value is that name, so a renamed copy is not marked.
pub const GENERATED_NAME: &str = "raftsman.io/generated-name";

/// Whether the Job has [`GENERATED_NAME`] for its own name.
pub fn is_marked(job: &Job) -> bool {
    job.annotation(GENERATED_NAME) == Some(job.name())
}

/// Marks the Job's name as generated.
pub fn mark(job: &mut Job) {
    let meta = job.metadata.get_or_insert_default();
    meta.annotations.insert(GENERATED_NAME.to_owned(), meta.name.clone());
}

/// Gives a Job the selector of its Pods and their template the labels that it selects, from the Job's name and uid. Labels
/// that are there already stay; validation refuses the wrong ones. Nothing happens where the user selects
/// (`manualSelector`).
pub(super) fn selector(job: &mut Job) {
    let (name, uid) = (job.name().to_string(), job.uid().to_string());
    let spec = job.spec.get_or_insert_default();
    if spec.manual_selector == Some(true) {
        return;
    }
    let labels = &mut spec.template.get_or_insert_default().metadata.get_or_insert_default().labels;
    for (key, value) in
        [(LEGACY_JOB_NAME, &name), (JOB_NAME, &name), (LEGACY_CONTROLLER_UID, &uid), (CONTROLLER_UID, &uid)]
    {
        labels.entry(key.to_string()).or_insert_with(|| value.clone());
    }
    let selected = &mut spec.selector.get_or_insert_default().match_labels;
    selected.entry(CONTROLLER_UID.to_string()).or_insert(uid);
}

/// Takes away again what [`selector`] and [`labels`] have put into a Job, so that they can do it anew.
pub(super) fn clear(job: &mut Job) {
    let spec = job.spec.get_or_insert_default();
    if spec.manual_selector == Some(true) {
        return;
    }
    spec.selector = None;
    let of_pods = &mut spec.template.get_or_insert_default().metadata.get_or_insert_default().labels;
    let own = &mut job.metadata.get_or_insert_default().labels;
    if own == of_pods {
        own.clear();
    }
    for key in [LEGACY_JOB_NAME, JOB_NAME, LEGACY_CONTROLLER_UID, CONTROLLER_UID] {
        of_pods.remove(key);
        own.remove(key);
    }
}

/// A Job without labels has those of its Pods. Kubernetes fills them in whenever it reads a Job, so only once it is valid.
pub(super) fn labels(job: &mut Job) {
    let template = job.spec.as_ref().and_then(|spec| spec.template.as_ref());
    let labels = template.and_then(|template| template.metadata.as_ref()).map(|meta| meta.labels.clone());
    let meta = job.metadata.get_or_insert_default();
    if let Some(labels) = labels.filter(|_| meta.labels.is_empty()) {
        meta.labels = labels;
    }
}
