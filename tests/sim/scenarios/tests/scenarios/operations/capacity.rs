//! The warning and the refusal before the store reaches its quota. The `full_cluster` suite covers memory.

use serde_json::json;
use tests::members::{Members, Program, Setup};
use tests::patience::{eventually, seconds};
use tests::process::{assert_has, raftsman};
use tests::sim::scenario;
use tests::simulated::{job, template};
use tests::small_disk::large_secret;

#[test]
fn the_fullest_server_stops_new_jobs_on_all_until_there_is_room() {
    scenario(|| {
        let mut members = Members::prepare(Setup { nodes: vec!["n1".into()], ..Setup::of(Program::Server) });
        (0..2).for_each(|index| members.launch(index));
        members.launch_as(2, "new", &["--quota-backend-bytes", "16000000"], &[]);
        (0..3).for_each(|index| members.wait_ready(index));
        let _agent = members.simulated_agent("n1");
        let client = members.admin(0, "default");
        let hoarder = client.new_namespace("hoarder");
        let accepted = job("accepted", "run=1s", json!({"suspend": true, "completions": 2}));
        client.create(&accepted);

        let mut stored = 0;
        let mut fill_until = |finding: &str| loop {
            hoarder.create(&large_secret(stored));
            stored += 1;
            if stored >= 18 {
                std::thread::sleep(seconds(4));
                let status = raftsman(&["status", "--kubeconfig", &client.kubeconfig()]);
                if status.stdout.contains(finding) {
                    assert_has(&status.stdout, &["largest namespaces: hoarder (", "`kubectl get secrets -n hoarder"]);
                    return status.code;
                }
            }
        };
        assert_eq!(fill_until("on c, and new Jobs will be refused at 90%"), Some(0));
        assert_eq!(fill_until("on c, and new Jobs are refused"), Some(1));
        let late = job("late", "exit=0", json!({}));
        assert_has(&client.try_create(&late).unwrap_err().to_string(), &["the store is nearly full", "hoarder"]);
        assert_has(&client.try_create(&accepted).unwrap_err().to_string(), &["already exists"]);
        client.patch("job", "accepted", &json!({"spec": {"suspend": false}}));
        client.wait_for_job("accepted", "Complete", seconds(30));

        let tenant = members.folder().join("tenant.kubeconfig").display().to_string();
        client.raftsman(&["user", "add", "tenant", "--role", "edit", "--out", &tenant]).ok();
        let refused = raftsman(&["job", "run", "--kubeconfig", &tenant, "--image", "none", "--", "true"]).stderr;
        let spec = json!({"schedule": "* * * * *", "jobTemplate": {"spec": {"template": template("exit=0")}}});
        client
            .create(&json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "tick"}, "spec": spec}));
        let cron_job = client.wait_for("cronjob", "tick", seconds(90), |it| it.to_string().contains("nearly full"));
        for text in [refused, cron_job.to_string()] {
            assert!(text.contains("`raftsman job prune -n default") && !text.contains("hoarder"), "{text}");
        }
        let pruned = raftsman(&["job", "prune", "--kubeconfig", &tenant]).ok();
        assert_has(&pruned, &["Deleted 1 Jobs"]);

        (0..stored).for_each(|number| hoarder.start_delete("secret", &format!("large-{number}")));
        eventually(seconds(90), || Ok(client.try_create(&late)?));
        client.wait_for("cronjob", "tick", seconds(90), |it| it["status"]["lastSuccessfulTime"].is_string());
    });
}
