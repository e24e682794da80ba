//! Who supplies the script of `--python`, and which versions of uv it accepts.

use tests::cluster::Cluster;
use tests::process::assert_has;

use super::packages::Project;

/// Only the script has this text.
const SCRIPT: &str = "isolate_builds";

#[test]
fn the_agent_supplies_the_script() {
    let cluster = Cluster::start(&[]);
    let project = Project::on(cluster.client());
    let stored = |object: &str| project.client.kubectl(&["get", object, "-o=json"]).ok();
    project.sh("r user add tenant --role edit --out $TOOLS/tenant; script alpha > a.py").ok();
    let submit = "export RAFTSMAN_KUBECONFIG=$TOOLS/tenant; run --name new -- a.py
        r cron create nightly --schedule @yearly $FLAGS -- true >&2";
    project.prints(&[(submit, "alpha 2.0")]);
    for object in ["job/new", "cronjob/nightly", "pods"].map(stored) {
        assert!(object.contains("UV_PYTHON") && !object.contains(SCRIPT), "{object}");
    }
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
