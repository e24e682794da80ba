//! Kueue's labels and annotations that have no effect: all but four, and those four in the wrong place.

use proto::meta_v1::ObjectMeta;

use crate::queue::{GROUP, MAX_EXEC_TIME_LABEL, MIN_PARALLELISM, PRIORITY_LABEL, QUEUE_LABEL};

const WARNINGS_MAX: usize = 10;
/// By the start of the name.
const ADVICE: [(&str, &str); 6] = [
    ("pod-group-", "the Pods of a group are admitted one by one; use a Job with spec.scheduling for a gang"),
    ("podset-", "Kueue's topologies are not supported; use spec.scheduling.schedulingConstraints in the Job"),
    ("prebuilt-workload-name", "Workloads cannot be created; the Job itself is queued"),
    ("elastic-job", "ignored and not needed, because the parallelism of any queued Job can be changed"),
    ("admission-gated-by", "ignored, so admission is not delayed; use spec.dependsOn or `raftsman job suspend`"),
    (
        "job-completions-equal-parallelism",
        "ignored, so completions stays as it is; if all Pods must run together, remove job-min-parallelism",
    ),
];

/// What the metadata belongs to.
#[derive(Clone, Copy)]
pub enum Carrier<'a> {
    Job,
    Pod,
    /// It may get its namespace's default queue later.
    Template,
    /// The CronJob or Pod template of the Job with this metadata. Charts often repeat the Job's labels there.
    Beside(&'a ObjectMeta),
    /// One of Kueue's kinds.
    Queue,
}

/// The warnings for the metadata at the field path `at`.
pub fn kueue(meta: &ObjectMeta, at: &str, carrier: Carrier<'_>) -> Vec<String> {
    let labels = meta.labels.iter().map(|entry| ("labels", entry));
    let entries = labels.chain(meta.annotations.iter().map(|entry| ("annotations", entry)));
    let warnings = entries.filter_map(|(field, (key, value))| {
        let (_, name) = key.split_once('/').filter(|(domain, _)| domain.ends_with(GROUP))?;
        let advice = match (key.as_str(), ADVICE.iter().find(|(start, _)| name.starts_with(start))) {
            (QUEUE_LABEL | PRIORITY_LABEL | MAX_EXEC_TIME_LABEL | MIN_PARALLELISM, _) => {
                misplaced(meta, carrier, field == "labels", (key, value))?
            }
            (_, Some(_)) if value == "false" => return None,
            (_, Some((_, advice))) => advice,
            (_, None) => "this Kueue setting is not supported, and is ignored",
        };
        Some(format!("{at}.{field}[{key}]: {advice}"))
    });
    warnings.take(WARNINGS_MAX).collect()
}

fn misplaced(
    meta: &ObjectMeta,
    carrier: Carrier<'_>,
    is_label: bool,
    (key, value): (&str, &String),
) -> Option<&'static str> {
    let needs_label = key != MIN_PARALLELISM;
    let has_it = |meta: &ObjectMeta| if needs_label { &meta.labels } else { &meta.annotations }.get(key) == Some(value);
    match carrier {
        // Queue admission reports a misplaced queue label.
        Carrier::Beside(job) if has_it(job) || (is_label && key == QUEUE_LABEL) => None,
        Carrier::Pod if !needs_label => Some("has no effect on a Pod"),
        Carrier::Job | Carrier::Pod if has_it(meta) && needs_label && !meta.labels.contains_key(QUEUE_LABEL) => {
            Some("has no effect without a queue")
        }
        Carrier::Job | Carrier::Pod | Carrier::Template if has_it(meta) => None,
        _ if needs_label => Some("has no effect here; it must be a label of the Job or bare Pod"),
        _ => Some("has no effect here; it must be an annotation of the Job"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_supported_key_in_its_place_gets_no_warning() {
        let map = |keys: &[&str]| keys.iter().map(|key| ((*key).to_owned(), "1".to_owned())).collect();
        let meta = |labels: &[&str], annotations: &[&str]| ObjectMeta {
            labels: map(labels),
            annotations: map(annotations),
            ..ObjectMeta::default()
        };
        let (job, empty) =
            (meta(&[QUEUE_LABEL, PRIORITY_LABEL, MAX_EXEC_TIME_LABEL], &[MIN_PARALLELISM]), meta(&[], &[]));
        for (meta, carrier, expected) in [
            (&job, Carrier::Job, 0),
            (&job, Carrier::Pod, 1),
            (&job, Carrier::Beside(&job), 0),
            (&job, Carrier::Beside(&empty), 3),
            (&job, Carrier::Queue, 4),
            (&meta(&[MIN_PARALLELISM], &[QUEUE_LABEL]), Carrier::Job, 2),
            (&meta(&[MAX_EXEC_TIME_LABEL], &[]), Carrier::Job, 1),
            (&meta(&[MAX_EXEC_TIME_LABEL], &[]), Carrier::Template, 0),
            (&meta(&["kueue.x-k8s.io/new", "other.io/x"], &["provreq.kueue.x-k8s.io/x"]), Carrier::Job, 2),
        ] {
            let found = kueue(meta, "metadata", carrier);
            assert_eq!(found.len(), expected, "{found:?}");
        }
    }
}
