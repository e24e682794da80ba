//! A planned attempt in words, for the CLI and the console.

use proto::raftsman_v1::PlannedRun;
use serde_json::{Value, json};

use super::code::Source;
use crate::{text, time};

/// The inputs that are named.
const INPUTS_MAX: usize = 4;
/// Bytes of a list of indexes or changes.
const LIST_BYTES: usize = 120;

/// Such as `template 1a2b3c4d`, or `as before, memory=8Gi`.
pub fn code(run: &PlannedRun) -> String {
    if run.code_source == Source::None.word() {
        return "none (accepted)".to_owned();
    }
    let base = match run.code.as_str() {
        "" if run.code_source == Source::Upload.word() => "new files".to_owned(),
        "" => "as before".to_owned(),
        version if version == run.current_code => format!("current template {version}"),
        version => format!("old template {version}"),
    };
    if run.changes.is_empty() { base } else { format!("{base}, {}", text::line(&run.changes.join(", "), LIST_BYTES)) }
}

/// Such as `extract-r1 (new), prices`. Empty without dependencies.
pub fn inputs(run: &PlannedRun) -> String {
    let named = run.inputs.iter().take(INPUTS_MAX);
    let mut names: Vec<String> =
        named.map(|input| input.job.clone() + if input.pending { " (new)" } else { "" }).collect();
    let more = run.inputs.len() - names.len();
    names.extend((more > 0).then(|| format!("{more} more")));
    names.join(", ")
}

/// What it takes over from the previous attempt, and what it leaves out. Empty if it starts over.
pub fn kept(run: &PlannedRun) -> String {
    let parts = [
        (run.kept_tasks > 0).then(|| format!("{} task{}", run.kept_tasks, if run.kept_tasks == 1 { "" } else { "s" })),
        run.keeps_checkpoints.then(|| "checkpoints".to_owned()),
        (!run.skipped_indexes.is_empty())
            .then(|| format!("skips index {}", text::line(&run.skipped_indexes, LIST_BYTES))),
    ];
    Vec::from_iter(parts.into_iter().flatten()).join(", ")
}

/// As REST returns it.
pub fn to_json(run: &PlannedRun) -> Value {
    let inputs = run.inputs.iter().map(|input| json!({"job": input.job, "pending": input.pending}));
    json!({
        "job": run.job, "cronJob": run.cron_job, "scheduledTime": time::opt(&run.scheduled_time).map(time::rfc3339),
        "codeSource": run.code_source, "code": run.code, "currentCode": run.current_code, "changes": run.changes,
        "inputs": inputs.collect::<Value>(), "keptTasks": run.kept_tasks, "keepsCheckpoints": run.keeps_checkpoints,
        "skippedIndexes": run.skipped_indexes, "replaces": run.replaces,
    })
}
