//! `job retry --upload`.

use std::process::Command;

use tests::cluster::Cluster;
use tests::process::{Ran, assert_has, binary};

#[test]
fn only_the_failed_task_runs_with_the_fix_and_each_attempts_code_stays() {
    let (client, directory) = (Cluster::shared("retry-upload"), tempfile::tempdir().unwrap());
    let sh = |script: &str| {
        let prelude = r#"r() { "$EXE" "$1" "$2" -n "$NS" "${@:3}"; }; mkdir -p app corpus other; cd app"#;
        let mut command = Command::new("bash");
        command.args(["-ec", &format!("{prelude}\n{script}")]).current_dir(directory.path());
        command.env("EXE", binary("raftsman")).env("NS", &client.namespace);
        Ran::run(command.env("RAFTSMAN_KUBECONFIG", client.kubeconfig()))
    };
    sh("echo fixed > ../corpus/word; echo 'test $JOB_COMPLETION_INDEX = 0 && echo old > out/r' > t.sh
        r job run --name sweep --array 2 --image x --exclude key --upload ./ --upload ../corpus:data --collect out/ -- sh t.sh")
    .fails(1);
    sh("r job run -d --name next --after sweep --image x --upload . --upload ../corpus:data -- grep word t.sh; r job watch next").fails(1);
    assert_has(&sh("r job why sweep").ok(), &["--upload ./`"]);
    sh("echo 'test ! -e key && cp data/word out/r' > t.sh; mkdir out; touch key out/stale; r job cancel sweep").ok();
    assert_has(&sh("r job retry sweep --upload ../other").fails(1), &["cannot tell which upload"]);
    assert_has(&sh("r job retry sweep --from-checkpoint previous").stderr, &["no checkpoint"]);
    assert_has(&sh("r files upload .; r job retry sweep --dry-run").stderr, &["runs the old code of sweep"]);

    sh("r job retry sweep --upload .; r job watch sweep next --timeout 2m; r job download sweep ../got").ok();
    assert_eq!(sh("cat ../got/*/out/r; ls ../got/1/out").ok(), "old\nfixed\nr\n");
    let first =
        sh("r files download $(r job history sweep | tail -1 | grep -o 'sha256:[^ ]*') ../first; cat ../first/t.sh");
    assert_has(&first.ok(), &["echo old"]);
}
