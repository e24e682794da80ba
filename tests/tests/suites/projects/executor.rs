//! Starts clusters for the Python executor's tests, which are in python/tests/cluster.

use std::process::Command;

use tests::cluster::{Client, Cluster, run_cases};
use tests::peers::python;
use tests::process::{Ran, binary, top};
use tests::team::Team;
use tests::uv::Uv;

fn pytest(client: &Client, name: &str, variables: &[(&str, String)]) {
    let directory = tempfile::tempdir().unwrap();
    let mut command = Command::new(python());
    command.args(["-m", "pytest", "--basetemp"]).arg(directory.path().join("pytest"));
    command.arg(top().join(format!("python/tests/cluster/test_{name}.py")));
    command.env("RAFTSMAN_EXECUTABLE", binary("raftsman")).env("KUBECONFIG", client.kubeconfig());
    Ran::run(command.env("TEST_NAMESPACE", &client.namespace).envs(variables.iter().cloned())).ok();
}

fn interface(client: &Client) {
    let uv = Uv::install();
    pytest(client, "interface", &[("TEST_UV_FLAGS", uv.env_flags())]);
}

#[test]
fn every_future_gets_its_own_outcome() {
    run_cases(
        &Cluster::start(&[]),
        &[
            ("interface", interface),
            ("retries", |client| pytest(client, "retries", &[])),
            ("failures", |client| pytest(client, "failures", &[])),
        ],
    );
}

#[test]
fn python_has_warm_workers_and_a_handle_on_its_jobs() {
    run_cases(
        &Cluster::start(&[]),
        &[("warm", |client| pytest(client, "warm", &[])), ("handle", |client| pytest(client, "handle", &[]))],
    );
}

#[test]
fn a_program_gives_the_result_of_a_process_pool() {
    run_cases(&Cluster::start(&[]), &[("differential", |client| pytest(client, "differential", &[]))]);
}

#[test]
fn warm_workers_survive_a_killed_server_and_a_drain() {
    let mut team = Team::start();
    team.join_server("b", &[]);
    team.join_server("c", &[]);
    team.join_agent("n1", &[]);
    team.join_agent("n2", &[]);
    pytest(&team.admin_at("a"), "warm_failover", &[("TEST_SERVER_PID", team.daemon("a").pid().to_string())]);
}

#[test]
fn calls_survive_a_killed_server() {
    let mut team = Team::start();
    team.join_server("b", &[]);
    team.join_server("c", &[]);
    team.join_agent("n1", &[]);
    pytest(&team.admin_at("a"), "failover", &[("TEST_SERVER_PID", team.daemon("a").pid().to_string())]);
}
