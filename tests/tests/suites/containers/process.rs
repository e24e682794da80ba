//! What a container's process may do and finds around it.

use serde_json::json;
use tests::cluster::Cluster;

use super::{container, create_all, pod};

#[test]
fn a_process_has_what_a_kubelet_would_give_it() {
    let client = Cluster::shared("process");
    let none = json!({});
    let capabilities = json!({"securityContext": {"capabilities": {"drop": ["all"], "add": ["net_admin"]}}});
    let drops = "exec setpriv --reuid 4321 sh -c 'echo out > /dev/stdout && echo err > /dev/stderr'";
    // No kernel has call 1000 yet. The default profile denies acct.
    let calls = r"perl -e 'for (1000, $ARGV[0] + 0) { syscall($_, 0); print $! + 0, qq(\n) }'";
    let aliases = json!({"hostNetwork": true, "hostAliases": [{"ip": "127.0.0.9", "hostnames": ["alias"]}]});
    let probe = json!({
        "env": [{"name": "WORD", "value": "yes"}],
        "startupProbe": {"exec": {"command": ["test", "$(WORD)", "=", "yes"]}, "periodSeconds": 1,
                         "timeoutSeconds": 60, "failureThreshold": 600},
        "restartPolicy": "Always",
    });
    let probed =
        json!({"initContainers": [container("sidecar", "sleep 600", &probe)], "terminationGracePeriodSeconds": 0});
    create_all(
        &client,
        &[
            pod("capabilities", &container("main", "grep CapEff /proc/self/status", &capabilities), &none),
            pod("drops", &container("main", drops, &none), &none),
            pod("calls", &container("main", &format!("{calls} {}", libc::SYS_acct), &none), &none),
            pod("hosts", &container("main", "cat /etc/hosts", &none), &aliases),
            pod("probed", &container("main", "echo started", &none), &probed),
        ],
    );
    assert_eq!(client.output("capabilities"), "CapEff:\t0000000000001000\n");
    let written = client.output("drops");
    assert!(written.contains("out\n") && written.contains("err\n"), "{written}");
    assert_eq!(client.output("calls"), format!("{}\n{}\n", libc::ENOSYS, libc::EPERM));
    let (hosts, of_node) = (client.output("hosts"), std::fs::read_to_string("/etc/hosts").unwrap());
    assert!(hosts.starts_with(of_node.trim_end()) && hosts.ends_with("127.0.0.9\talias\n"), "{hosts}");
    assert_eq!(client.output("probed"), "started\n");
}
