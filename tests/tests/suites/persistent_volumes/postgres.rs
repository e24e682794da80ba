//! A nightly backup on two nodes: a CronJob dumps PostgreSQL, reached by a Service name, into a claim, and a dependent Job
//! reads the dump.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use tests::patience::{eventually, seconds};
use tests::pod_network::{Background, PodCluster};

use super::{claim, pod};

/// The directory with the programs of Debian's newest PostgreSQL, or else that of other distributions.
fn programs() -> PathBuf {
    let Ok(versions) = fs::read_dir("/usr/lib/postgresql") else { return "/usr/bin".into() };
    versions.map(|version| version.unwrap().path().join("bin")).max().unwrap()
}

/// Starts a server with the table `orders` on the machine `outside`.
fn start_database(cluster: &PodCluster, directory: &Path) -> Background {
    fs::set_permissions(directory, fs::Permissions::from_mode(0o777)).unwrap();
    let (bin, data, host) = (programs().display().to_string(), directory.join("data"), cluster.team.host("outside"));
    let (user, data) = ("setpriv --reuid 65534 --regid 65534 --clear-groups", data.display());
    let init = format!(
        "cd / && {user} {bin}/initdb --no-sync --no-locale -U app -A trust {data} &&
         echo 'host all all all trust' >> {data}/pg_hba.conf"
    );
    cluster.on("outside", &init).ok();
    let options = format!("-h {host} -k '' -F -c dynamic_shared_memory_type=mmap -c shared_buffers=1MB");
    // In an IPC namespace, so that killing it leaks no shared memory.
    let command = format!("cd / && exec unshare --ipc {user} {bin}/postgres -D {data} {options}");
    let server = cluster.spawn_on("outside", &command);
    sql(cluster, "create table orders as select 'order-' || n as id from generate_series(1, 1000) n");
    server
}

fn sql(cluster: &PodCluster, statement: &str) {
    let (bin, host) = (programs(), cluster.team.host("outside"));
    let command = format!("{}/psql -h {host} -U app postgres -c \"{statement}\"", bin.display());
    eventually(seconds(60), || match cluster.on("outside", &command) {
        ran if ran.code == Some(0) => Ok(()),
        ran => Err(ran.to_string()),
    });
}

fn job_spec(script: &str) -> Value {
    let mut spec = pod("", "dumps", script)["spec"].take();
    spec["securityContext"] = json!({"runAsUser": 1000, "runAsGroup": 1000, "fsGroup": 2000});
    json!({"template": {"spec": spec}})
}

/// Starts a run of the CronJob and a Job that depends on it. Returns the number of rows in each dump so far.
fn back_up(cluster: &PodCluster, run: &str) -> String {
    let (admin, bin) = (cluster.admin(), programs());
    let mut spec = job_spec(&format!(
        "for dump in /srv/*.dump; do {}/pg_restore -f - $dump | grep -c ^order-; done",
        bin.display()
    ));
    spec["dependsOn"] = json!([{"name": run}]);
    let check = format!("check-{run}");
    admin.raftsman(&["cron", "run", "dump", "--name", run]).ok();
    admin.create(&json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": check}, "spec": spec}));
    admin.wait_for_job(&check, "Complete", seconds(120));
    admin.kubectl(&["logs", &format!("job/{check}")]).ok()
}

/// Kills the processes that outlive the agents, such as their DNS servers. They are found by the test's directory.
fn kill_remaining(directory: &Path) {
    let directory = directory.to_str().unwrap();
    for process in fs::read_dir("/proc").unwrap().flatten() {
        let arguments = fs::read_to_string(process.path().join("cmdline")).unwrap_or_default();
        if let Some(pid) = process.file_name().to_str().and_then(|name| name.parse().ok())
            && arguments.contains(directory)
        {
            let _ended = kill(Pid::from_raw(pid), Signal::SIGKILL);
        }
    }
}

#[test]
fn a_cron_job_dumps_postgresql_into_a_claim_and_a_dependent_job_reads_it() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = PodCluster::start(&["n1", "n2"]);
    let _database = start_database(&cluster, directory.path());
    let ports = json!([{"name": "postgres", "port": 5432}]);
    cluster
        .apply(&json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "db"}, "spec": {"ports": ports}}));
    cluster.apply(&json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
        "metadata": {"name": "db-1", "labels": {"kubernetes.io/service-name": "db"}},
        "addressType": "IPv4", "ports": ports, "endpoints": [{"addresses": [cluster.team.host("outside")]}],
    }));
    cluster.admin().create(&claim("dumps", None, "ReadWriteOnce"));
    let dump = format!(
        "{}/pg_dump -h db -U app -Fc postgres > /srv/partial; mv /srv/partial /srv/$(hostname).dump",
        programs().display()
    );
    cluster.apply(&json!({
        "apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "dump"},
        "spec": {"schedule": "0 2 29 2 *", "jobTemplate": {"spec": job_spec(&dump)}},
    }));
    assert_eq!(back_up(&cluster, "first"), "1000\n");

    let machines = ["a", "n1", "n2"];
    machines.into_iter().for_each(|machine| cluster.team.kill(machine));
    kill_remaining(cluster.team.folder());
    sql(&cluster, "insert into orders values ('order-late')");
    machines.into_iter().for_each(|machine| cluster.team.restart(machine));
    assert_eq!(back_up(&cluster, "second"), "1000\n1001\n");

    let pods = cluster.admin().kubectl(&["get", "pods", "-o", "jsonpath={.items[*].spec.nodeName}"]).ok();
    let nodes: Vec<&str> = pods.split(' ').collect();
    assert!(nodes.len() >= 4 && nodes.iter().all(|node| *node == nodes[0]), "all follow the volume: {nodes:?}");
}
