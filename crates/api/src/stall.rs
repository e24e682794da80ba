//! `spec.stallDeadlineSeconds`: a Pod that prints nothing for that long is stopped, and fails as `Stalled`.
//!
//! The Pod's agent enforces it. In a gang often only one rank prints, so there the agent only maintains [`CONDITION`]. When every
//! running rank has that, the Job controller sets [`STOP_REQUEST`] on them.

use proto::core_v1::PodSpec;
use proto::meta_v1::ObjectMeta;

use crate::cause::{CauseType, Diagnosis};
use crate::job_changes;

/// The condition of a gang's Pod that has printed nothing for its `stallDeadlineSeconds`.
pub const CONDITION: &str = "raftsman.io/Silent";
/// A Pod annotation that tells its agent to stop it as stalled. The value is the Pod's UID, so a copy has no effect.
pub const STOP_REQUEST: &str = "raftsman.io/stop-stalled";
/// The default of a variable in the Pod's containers. Python would otherwise hold back its output, which looks like a hang.
pub const UNBUFFERED: (&str, &str) = ("PYTHONUNBUFFERED", "1");

/// Whether the silence of the Pod's peers counts too.
pub fn is_judged_with_gang(spec: &PodSpec) -> bool {
    spec.gang.as_ref().is_some_and(|gang| gang.min_count > 1)
}

/// Whether the Pod has its [`STOP_REQUEST`].
pub fn is_stop_requested(pod: &ObjectMeta) -> bool {
    pod.annotations.get(STOP_REQUEST) == Some(&pod.uid)
}

/// Why a Pod with a deadline of so many `seconds` is stopped.
pub fn diagnose(seconds: i64, has_printed: bool) -> Diagnosis {
    let message = format!("printed nothing for {}", job_changes::duration(seconds));
    let why = Diagnosis::new(message, CauseType::StallDeadline.counted(seconds));
    if has_printed { why } else { why.with(CauseType::NoOutput) }
}
