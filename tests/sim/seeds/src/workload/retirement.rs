//! Retirement with limits so low that it competes with everything else in a seed.

use std::time::Duration;

use serde_json::json;
use tests::dice::Dice;

use super::action::Action;
use super::generate::{manifest, template};
use crate::object::Object;

/// Lowers the limits, and marks the names of most Jobs as generated. With `dependent_at`, a Job then depends on an early one.
pub fn add(rng: &mut Dice, actions: &mut Vec<(Duration, Action)>, dependent_at: Option<Duration>) {
    let mut spec = json!({"template": template("run=50ms")});
    spec["template"]["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": "1"}});
    for (at, name) in dependent_at.into_iter().flat_map(|at| [(Duration::ZERO, "early"), (at, "late")]) {
        actions.push((at, Action::Create(vec![manifest("Job", "default", name, json!({"spec": spec}))])));
        spec["dependsOn"] = json!([{"name": name, "condition": "Finished"}]);
    }
    for (_, action) in &mut *actions {
        let Action::Create(objects) = action else { continue };
        for job in objects.iter_mut().filter(|object| object["kind"] == "Job" && rng.roll(5) > 0) {
            job["metadata"]["annotations"]["raftsman.io/generated-name"] = json!(job.name());
        }
    }
    let flags = format!("--pods {} --jobs {} --min-age {}s", 1 + rng.roll(6), 1 + rng.roll(2), 5 * rng.roll(2));
    actions.push((Duration::ZERO, Action::Retire(flags)));
}
