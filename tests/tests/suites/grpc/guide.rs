//! The `sh` blocks of docs/guides/grpc.md, typed literally.

use std::process::Command;

use tests::cluster::Cluster;
use tests::peers::peer;
use tests::process::{Ran, top};

#[test]
fn the_guide_does_what_it_says() {
    let guide = std::fs::read_to_string(top().join("docs/guides/grpc.md")).unwrap();
    let script: String = guide.split("```sh\n").skip(1).map(|block| block.split("```").next().unwrap()).collect();
    let cluster = Cluster::start(&[]);
    let home = cluster.folder.path();
    std::os::unix::fs::symlink(cluster.data(), home.join("raftsman")).unwrap();
    let path = format!("{}:{}", peer("grpcurl").parent().unwrap().display(), std::env::var("PATH").unwrap());
    let mut command = Command::new("timeout");
    command.args(["200", "bash", "-eu", "-o", "pipefail", "-c", &script]).current_dir(home);
    let said = Ran::run(command.env("XDG_STATE_HOME", home).env("PATH", path)).ok();
    for part in ["raftsman.v1.ManifestService", "\"created\"", "\"Complete\"", "hello from gRPC", "\"500m\"", "SERVING"]
    {
        assert!(said.contains(part), "{part} is not in\n{said}");
    }
}
