//! A tenant's sessions on three servers and the Pod network, while servers, packets and the agent are lost.

use tests::joining::wait_for_members;
use tests::patience::until_ok;
use tests::pod_network::PodCluster;

use super::{DETACH, Tenant, assert_reset, begin, get, http_server, server_name};

/// The servers `a`, `b` and `c`, and the node `n`. Each command of the tenant first connects to `a`.
pub fn start() -> (PodCluster, Tenant) {
    let mut cluster = PodCluster::start(&[]);
    cluster.team.join_server("b", &[]);
    cluster.team.join_server("c", &[]);
    wait_for_members(&cluster.team, &["a", "b", "c"]);
    cluster.team.join_agent("n", &[]);
    cluster.wait_for_network("n");
    let tenant = Tenant::add(&cluster.team.admin_at("a").new_namespace("lab"));
    (cluster, tenant)
}

#[test]
fn a_shell_and_a_port_outlive_a_server_dropped_packets_an_agent_and_a_drain() {
    let (mut cluster, tenant) = start();
    let team = &mut cluster.team;
    tenant.run(&format!("raftsman job run -d --name web --requeue {}", http_server(80))).ok();
    let mut forward = tenant.start("job forward web 0:80");
    let local = forward.local_port();
    let name = server_name(local);
    let mut shell = tenant.start_on_terminal("job run -it --name dev --env PS1=ready: --image busybox -- sh");
    shell.expect("ready:");
    shell.press("KEPT=42\n");
    shell.assert_echo("$KEPT", "42");
    let counted = "job exec dev -- sh -c 'echo >> /dev/shm/runs; echo started; sleep 600'";
    let mut command = tenant.start(counted);
    command.expect("started");
    let open = begin(local, "/echo");

    team.kill("a");
    shell.expect("reconnected");
    shell.assert_echo("$KEPT-killed", "42-killed");
    command.assert_exit(120, "the outcome of the command is unknown");
    assert_reset(open);
    assert_eq!(server_name(local), name);
    team.restart("a");
    wait_for_members(team, &["a", "b", "c"]);

    let mut command = tenant.start(counted);
    command.expect("started");
    let open = begin(local, "/echo");
    team.kill("n");
    shell.expect("reconnecting");
    shell.press("KEPT=typed-blindly\n");
    command.assert_exit(120, "the outcome of the command is unknown");
    assert_reset(open);
    team.restart("n");
    shell.expect("reconnected");
    shell.assert_echo("$KEPT-$(wc -l < /dev/shm/runs)", "42-2");
    assert_eq!(get(local, "/").unwrap(), name);
    shell.press(DETACH);
    shell.assert_exit(0, "detached");

    // The next shell connects to `a` only if the agent has.
    until_ok(|| team.admin_at("a").kubectl_anywhere(&["--namespace", "lab", "exec", "job/dev", "--", "true"]));
    let mut shell = tenant.start_on_terminal("job attach dev");
    shell.expect("ready:");
    team.network().cut_off(team.place("a"));
    shell.expect("reconnected");
    shell.assert_echo("$KEPT-dropped", "42-dropped");
    team.network().heal();
    wait_for_members(team, &["a", "b", "c"]);
    shell.press("exit 0\n");
    shell.assert_exit(0, "");

    team.raftsman(&["node", "drain", "n"]).ok();
    forward.expect("waiting for Job web to start");
    team.raftsman(&["node", "uncordon", "n"]).ok();
    assert_ne!(server_name(local), name);
    forward.expect("now runs in Pod");
}
