//! Starting and growing a cluster with `--init` and `--join`.

mod lifecycle;
mod nodes;
mod servers;

use tests::joining::{listed, printed, simulated, wait_for_members, wait_for_node};
use tests::process::assert_has;

/// The token with the last digit of one part changed: 0 is the ID, 1 the secret, 2 the pin.
fn mistyped(token: &str, part: usize) -> String {
    let mut parts: Vec<String> = token.split('.').map(str::to_owned).collect();
    let other = if parts[part].pop() == Some('0') { '1' } else { '0' };
    parts[part].push(other);
    parts.join(".")
}
