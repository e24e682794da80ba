//! The peak memory and CPU time in a container's status.

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};

use super::{container, create_all, pod, wait_for_field};

/// The peak memory in MiB, rounded up, and the CPU milliseconds of a state such as `state` or `lastState`.
fn usage(client: &Client, pod: &str, state: &str) -> (u64, u64) {
    let ended = wait_for_field(client, pod, &format!("/status/containerStatuses/0/{state}/terminated"));
    let number = |field: &str| ended[field].as_u64().unwrap_or_else(|| panic!("{pod} has no {field}: {ended}"));
    (number("peakMemoryBytes").div_ceil(1 << 20), number("cpuMilliseconds"))
}

#[test]
fn peak_memory_counts_every_process_and_not_the_page_cache() {
    let client = Cluster::shared("usage");
    let write = "dd if=/dev/zero of=/scratch/file bs=20M count=15";
    // Each dd holds its buffer while it is blocked on the pipe.
    let hold =
        "dd if=/dev/zero bs=40M count=1 | { head -c 1 >/scratch/$i; until [ -e /scratch/end ]; do sleep 0.1; done; }";
    let together = format!(
        "for i in a b c; do {hold} & done; for i in a b c; do until [ -s /scratch/$i ]; do sleep 0.1; done; done
        sleep 1; touch /scratch/end; wait"
    );
    let cases = [
        ("cache", write.to_owned(), 18..60),
        ("deleted-cache", format!("{write}; rm /scratch/file"), 18..60),
        ("spike", "dd if=/dev/zero of=/dev/null bs=150M count=1".to_owned(), 145..180),
        ("together", together, 115..150),
        ("short", "true".to_owned(), 1..16),
    ];
    let mounts = json!({"volumeMounts": [{"name": "scratch", "mountPath": "/scratch"}]});
    let volumes = json!({"volumes": [{"name": "scratch", "emptyDir": {}}]});
    let mut pods: Vec<Value> =
        cases.iter().map(|(name, script, _)| pod(name, &container("main", script, &mounts), &volumes)).collect();
    // It ends when the kernel has counted 30 ticks of 10 ms for it.
    let busy = "while read -r a b c d e f g h i j k l m user system rest </proc/1/stat; [ $((user + system)) -lt 30 ]; do :; done";
    let restarts = format!("[ -e /scratch/again ] && exit; : >/scratch/again; {busy}; exit 1");
    let restarting = json!({"volumes": volumes["volumes"], "restartPolicy": "OnFailure"});
    pods.push(pod("busy", &container("main", &restarts, &mounts), &restarting));
    create_all(&client, &pods);
    for (name, _, expected) in cases {
        client.wait_for_pod(name, "Succeeded");
        let (mebibytes, milliseconds) = usage(&client, name, "state");
        assert!(expected.contains(&mebibytes) && milliseconds > 0, "{name}: {mebibytes} MiB, {milliseconds} ms");
    }
    client.wait_for_pod("busy", "Succeeded");
    let (first, second) = (usage(&client, "busy", "lastState").1, usage(&client, "busy", "state").1);
    assert!(first >= 280 && second < first, "each run has its own CPU time: {first} and {second} ms");
}
