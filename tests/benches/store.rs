//! Runs `raftsman bench store` and `raftsman bench watch`, which compare the store with etcd.
//!
//! ```text
//! cargo bench -p tests --bench store        part of `make bench`, which builds what it needs
//!   ROUNDS, SINGLE, MANY, KEYS    the flags of the same names; see `raftsman bench store --help`
//!   TMPDIR=/tmp                   where both stores keep their data; a disk, not memory
//! ```

use std::process::Command;

use tests::peers::peer;
use tests::process::binary;

fn main() {
    let tool = peer("benchmark");
    for (verb, variables) in [("store", &["ROUNDS", "SINGLE", "MANY", "KEYS"][..]), ("watch", &["ROUNDS"])] {
        let mut command = Command::new(binary("raftsman"));
        command.args(["bench", verb, "--dir"]).arg(std::env::temp_dir());
        command.arg("--peers").arg(tool.parent().expect("a peer is in a directory"));
        for variable in variables {
            if let Some(value) = std::env::var(variable).ok().filter(|value| value != "0") {
                command.arg(format!("--{}={value}", variable.to_lowercase()));
            }
        }
        let status = command.status().expect("raftsman can be started");
        assert!(status.success(), "{command:?}: {status}");
    }
}
