//! What the running agent's network probes and address check have found.

use std::path::Path;

use agent::node::network_problem::ProblemFile;

use super::report::{Check, split_fix};

const NAME: &str = "connectivity";

/// `None` if no agent runs, or if it reports no problem.
pub fn check(data_dir: &Path) -> Option<Check> {
    let (is_unavailable, problem) = ProblemFile::new(&data_dir.join("agent")).read()?;
    let (message, fix) = split_fix(&problem, "see the agent's log");
    Some(if is_unavailable { Check::failure(NAME, message, fix) } else { Check::warning(NAME, message, fix) })
}
