//! `make test-interactive`: a real Jupyter, and rsync through a real sshd.

use tests::patience::until_ok;
use tests::process::top;

use super::{Running, failover};

#[test]
fn jupyter_keeps_its_kernel_and_rsync_works_while_a_server_is_killed() {
    let prefix = std::env::var("JUPYTER_PREFIX").expect("make test-interactive sets it");
    let (mut cluster, tenant) = failover::start();
    let jupyter = format!("{prefix}/bin/jupyter server --allow-root --port 8888 --IdentityProvider.token=secret");
    let mut run = tenant.start(&format!("job run --forward 0:8888 --env HOME=/dev/shm --image busybox -- {jupyter}"));
    let client = top().join("tests/ecosystem/jupyter/cell.py");
    let cell = format!("{prefix}/bin/python {} {} secret", client.display(), run.local_port());
    until_ok(|| tenant.run(&format!("{cell} 'kept = 42'")));

    tenant.run("ssh-keygen -q -N '' -t ed25519 -f key && ssh-keygen -q -N '' -t ed25519 -f host").ok();
    let options = "-o AuthorizedKeysFile=$PWD/key.pub -o StrictModes=no -o PidFile=none";
    let sshd =
        format!("mkdir -p /run/sshd; chmod 600 host; exec /usr/sbin/sshd -D -e -f /dev/null -h $PWD/host {options}");
    tenant
        .run(&format!(
            "raftsman job run -d --name dev --upload host --upload key.pub --image busybox -- sh -c '{sshd}'"
        ))
        .ok();
    let config = "User root\nIdentityFile key\nStrictHostKeyChecking accept-new\nUserKnownHostsFile known\n\
        ProxyCommand raftsman job forward %h 22 --stdio\n";
    std::fs::write(tenant.path("ssh_config"), config).unwrap();
    tenant.run("mkdir sent; head -c 20000000 /dev/urandom > sent/large; echo small > sent/small").ok();
    until_ok(|| tenant.run("rsync -a -e 'ssh -F ssh_config' sent/ dev:/dev/shm/copy/"));

    // Its connection proves that the tunnel goes through the killed server.
    let mut open = Running::start(tenant.shell(&format!("exec {cell} 'print(kept)' --stay")), &tenant.path(""));
    open.expect("42");
    cluster.team.kill("a");
    open.assert_exit(1, "ConnectionResetError");
    assert_eq!(until_ok(|| tenant.run(&format!("{cell} 'print(kept)'"))), "42");
    cluster.team.restart("a");
    until_ok(|| tenant.run("rsync -a -e 'ssh -F ssh_config' dev:/dev/shm/copy/ back/"));
    tenant.run("diff -r sent back").ok();
}
