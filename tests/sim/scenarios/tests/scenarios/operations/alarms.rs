//! Pods and controllers under the store's alarms.

use serde_json::json;
use tests::connection::Request;
use tests::members::{Members, Program, Setup};
use tests::patience::{eventually, seconds};
use tests::sim::scenario;
use tests::simulated::job;
use tests::small_disk::{SmallDisk, large_secret};

/// The Pod tolerates 40 s without a renewal of its node's Lease, and the alarms last longer than that.
#[test]
fn alarms_cost_no_running_pod_and_clear_by_themselves() {
    scenario(|| {
        let flags =
            ["--quota-backend-bytes", "4000000", "--default-unreachable-toleration", "40s"].map(str::to_owned).into();
        let mut members =
            Members::prepare(Setup { count: 1, nodes: vec!["n1".into()], flags, ..Setup::of(Program::Server) });
        let disk = SmallDisk::mount(&members.data_dir(0), "size=400m");
        members.restart(0);
        let _agent = members.simulated_agent("n1");
        let client = members.admin(0, "default");
        let wait_ready = || eventually(seconds(60), || Ok(client.get_raw("/readyz")?));
        for name in ["survivor", "unwanted"] {
            client.create(&job(name, "run=120s", json!({"backoffLimit": 0})));
            client.wait_for("job", name, seconds(60), |job| job["status"]["ready"] == 1);
        }
        let tolerations = client.list("pods", "job-name=survivor")[0]["spec"]["tolerations"].to_string();
        assert!(tolerations.contains(r#"unreachable","operator":"Exists","tolerationSeconds":40"#), "{tolerations}");

        // The only member's disk is no minority's. With this quota it counts as low below 16 MB.
        disk.fill(3);
        members.wait_listed(0, "alarms", &json!([["LOWDISK", "NOSPACE"]]));
        disk.free();
        wait_ready();

        let rejection = |number| {
            std::thread::sleep(seconds(1) / 2);
            Some((number, client.try_create(&large_secret(number)).err()?.to_string()))
        };
        let (stored, rejected) = (0..20).find_map(rejection).expect("the quota is reached");
        assert!(rejected.contains("database space exceeded; delete objects"), "{rejected}");
        assert!(client.get_raw("/readyz").unwrap_err().to_string().contains("alarms failed: NOSPACE"));
        // The server restarts, the controllers win their election, and a Job is deleted with its Pod, all under the alarm.
        members.stop(0);
        members.restart(0);
        let foreground = json!({"propagationPolicy": "Foreground"});
        let delete = Request::write("DELETE", "/apis/batch/v1/namespaces/default/jobs/unwanted", &foreground);
        delete.call(client.kubeconfig().as_ref()).unwrap();
        client.wait_until_gone("job", "unwanted", seconds(15));
        std::thread::sleep(seconds(45));
        assert_eq!(client.get("job", "survivor")["status"]["ready"], 1);
        client.wait_for_job("survivor", "Complete", seconds(80));
        members.wait_listed(0, "alarms", &json!([["NOSPACE"]]));

        (0..stored).for_each(|number| client.start_delete("secret", &format!("large-{number}")));
        wait_ready();
        client.create(&json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "afterwards"}}));
    });
}
