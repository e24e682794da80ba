//! Lists snapshots with the CLI.

use crate::process::raftsman;

/// The locations that `snapshot list ARGS` prints, oldest first; none if it fails.
pub fn listed(args: &[&str]) -> Vec<String> {
    raftsman(&[&["snapshot", "list", "-o", "name"], args].concat()).stdout.lines().map(str::to_owned).collect()
}
