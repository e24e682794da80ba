//! Who supplies the script of `--python`, and which versions of uv it accepts.

use serde_json::json;
use tests::cluster::Cluster;
use tests::members::{Members, Program, Setup};
use tests::process::assert_has;

use super::packages::Project;

/// Only the script has this text.
const SCRIPT: &str = "isolate_builds";

#[test]
fn a_job_carries_the_script_only_while_an_agent_lacks_it() {
    let cluster = Cluster::start(&[]);
    let project = Project::on(cluster.client());
    let stored = |object: &str| project.client.kubectl(&["get", object, "-o=json"]).ok();
    // A tenant cannot list nodes.
    project.sh("r user add tenant --role edit --out $TOOLS/tenant; script alpha > a.py").ok();
    let submit = |name: &str| {
        format!(
            "export RAFTSMAN_KUBECONFIG=$TOOLS/tenant; run --name {name} -- a.py
            r cron create nightly --replace --schedule @yearly $FLAGS -- true >&2"
        )
    };
    project.prints(&[(&submit("new"), "alpha 2.0")]);
    for object in ["job/new", "cronjob/nightly", "pods"].map(stored) {
        assert!(object.contains("PythonLauncher") && !object.contains(SCRIPT), "{object}");
    }

    let status = json!({"declaredFeatures": ["Files", "NodeCache"]});
    project.client.create(&json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "old"}, "status": status}));
    project.prints(&[(&submit("mixed"), "alpha 2.0")]);
    for object in ["job/mixed", "cronjob/nightly"].map(stored) {
        assert!(!object.contains("PythonLauncher") && object.contains(SCRIPT), "{object}");
    }

    project.client.kubectl(&["delete", "node", "old"]).ok();
    project.prints(&[(&submit("upgraded"), "alpha 2.0")]);
    assert!(!stored("cronjob/nightly").contains(SCRIPT));
}

#[test]
fn a_job_carries_the_script_below_cluster_version_5() {
    let mut members = Members::prepare(Setup { count: 1, ..Setup::of(Program::Server) });
    members.launch_as(0, "new", &["--max-cluster-version", "4"], &[]);
    members.wait_ready(0);
    let project = Project::on(members.admin(0, "default"));
    project.sh("py --detach --name early -- true").ok();
    let job = project.client.kubectl(&["get", "job/early", "-o=json"]).ok();
    assert!(!job.contains("PythonLauncher") && job.contains(SCRIPT), "{job}");
}

#[test]
fn an_old_uv_is_blamed_for_a_failure_and_an_unknown_cache_layout_is_not_shared() {
    let project = Project::new("uv-versions");
    let old = r#"mkdir $TOOLS/old; script alpha > a.py
        printf '#!/bin/sh\n[ "$1" = --version ] && exec echo uv 0.9.30\nexec %s "$@"\n' $TOOLS/uv > $TOOLS/old/uv
        chmod +x $TOOLS/old/uv; run -e PATH=$TOOLS/old:$PATH -- a.py >&2
        sed s/alpha/absent/ a.py > b.py; run -e PATH=$TOOLS/old:$PATH -- b.py >&2"#;
    assert_has(&project.sh(old).fails(125), &["alpha 2.0", "needs uv 0.12.21 or later, but the image has uv 0.9.30"]);
    let later = "py -- mkdir -p /cache/raftsman/uv/wheels-v99
        echo 'print(__import__(\"os\").readlink(alpha.__file__))' >> a.py; run -- a.py";
    assert_has(&project.sh(later).ok(), &["has an unknown layout", "alpha 2.0\n/.task/uv/"]);
}
