//! Starts three servers for python/tests/cluster/test_grpc_guide.py, which runs the gRPC guide's code on them as a tenant.

use std::process::Command;

use tests::peers::{peer, python};
use tests::process::{Ran, binary, top};
use tests::team::Team;

#[test]
fn the_guides_client_survives_a_failover() {
    let mut team = Team::start();
    team.join_server("b", &[]);
    team.join_server("c", &[]);
    team.join_agent("n1", &[]);
    let servers = ["a", "b", "c"].map(|name| format!("{}:6443={}", team.host(name), team.daemon(name).pid()));

    let mut command = Command::new(python());
    command.args(["-m", "pytest", "--exitfirst", "--basetemp"]).arg(team.folder().join("pytest"));
    command.arg(top().join("python/tests/cluster/test_grpc_guide.py"));
    command.env("RAFTSMAN_EXECUTABLE", binary("raftsman")).env("KUBECONFIG", team.admin_at("a").kubeconfig());
    command.env("TEST_GRPCURL", peer("grpcurl")).env("TEST_SERVER_PIDS", servers.join(" "));
    Ran::run(&mut command).ok();
}
