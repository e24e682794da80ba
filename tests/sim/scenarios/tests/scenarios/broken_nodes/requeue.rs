//! A node's failure is not the Job's, whichever is noticed first.

use serde_json::json;
use tests::connection::Request;
use tests::jobs::pods;
use tests::patience::{eventually, seconds};
use tests::process::assert_has;
use tests::queue_fixture::job;

#[test]
fn a_crash_costs_no_retry_and_no_time_and_a_bug_still_fails_at_once() {
    super::on_nodes(4, |nodes, lab| {
        let on = |node: &str| json!({"nodeSelector": {"kubernetes.io/hostname": node}});
        let scheduling = json!({"schedulingPolicy": {"gang": {}}, "restart": "All"});
        let wait_failed = |name: &str, limit| {
            eventually(seconds(limit), || {
                let status = lab.get("job", name)["status"].take();
                (status["failed"] == 1).then_some(()).ok_or(status.to_string())
            });
        };
        // Its Pods stay until the user gives them up.
        lab.patch("node", "n3", &json!({"metadata": {"annotations": {"raftsman.io/simulate-time-scale": "1"}}}));
        lab.patch("node", "n4", &json!({"spec": {"unschedulable": true}}));
        lab.queue("create q --cpu 192");
        lab.start(job("gang", "q", 40).indexed(3, 3).spec(json!({"scheduling": scheduling})));
        lab.start(job("queued", "q", 1).pod(on("n2")));
        lab.start(job("plain", "", 1).pod(on("n2")));
        lab.start(job("timed", "", 1).pod(on("n2")).spec(json!({"requeueLimit": 1, "activeDeadlineSeconds": 12})));
        lab.start(job("stuck", "", 1).pod(on("n3")).spec(json!({"activeDeadlineSeconds": 5})));
        nodes.crash("n2");
        nodes.crash("n3");
        nodes.fail_survivors("n2");
        nodes.boot("n2");
        wait_failed("plain", 5);
        eventually(seconds(25), || {
            let why = lab.raftsman(&["job", "why", "gang"]).stdout;
            why.contains("n3, which is unreachable").then_some(()).ok_or(why)
        });
        assert_has(&lab.raftsman(&["job", "retry", "stuck"]).fails(1), &["n3, which is unreachable", "--force"]);
        lab.patch("node", "n4", &json!({"spec": {"unschedulable": false}}));
        for pod in lab.list("pods", "").iter().filter(|pod| pod["spec"]["nodeName"] == "n3") {
            let path = format!("/api/v1/namespaces/default/pods/{}", tests::fields::name(pod));
            Request::write("DELETE", &path, &json!({"gracePeriodSeconds": 0})).call(lab.kubeconfig().as_ref()).unwrap();
        }
        lab.runs(&["gang", "gang", "gang", "queued", "timed"]);
        assert_has(&lab.raftsman(&["job", "why", "timed"]).stdout, &["node n2 rebooted"]);
        let advice = ["describe node n2", "new Jobs with --requeue", "job retry plain"];
        assert_has(&lab.raftsman(&["job", "why", "plain"]).stdout, &advice);
        lab.raftsman(&["job", "retry", "plain"]).ok();

        nodes.fail_pod(&pods(lab, "gang").into_iter().find(tests::jobs::is_running).unwrap());
        wait_failed("gang", 1);
    });
}
