//! Where `--python` takes packages from: slow links, mirrors of a lock file's index, and the settings of a namespace.

use tests::peers::peer;
use tests::process::assert_has;

use super::packages::Project;

/// Locks alpha 1.0 from the index `origin`, which then disappears. The mirror also has a later version.
const LOCK: &str = r#"
lock() {
    rm -rf *.lock $WWW/origin; publish origin alpha==1.0; publish mirror alpha==2.0; cp $WWW/origin/* $WWW/mirror
    uv lock -q --default-index $I/origin "$@"; rm -r $WWW/origin
}
serve; project 'alpha>=1' > pyproject.toml; mirror=--env=UV_DEFAULT_INDEX=$I/mirror
"#;

#[test]
fn tasks_wait_for_a_slow_download() {
    // This uv has a faster clock: its default timeouts last a second, and the index pauses for three.
    let script = r#"
        mkdir $TOOLS/fast; cat > $TOOLS/fast/uv <<EOF
#!/bin/sh
UV_LOCK_TIMEOUT=\$((\${UV_LOCK_TIMEOUT:-300} / 300)) UV_HTTP_TIMEOUT=\$((\${UV_HTTP_TIMEOUT:-30} / 30)) exec $TOOLS/uv "\$@"
EOF
        chmod +x $TOOLS/fast/uv; PATH=$TOOLS/fast:$PATH; serve; publish slow alpha==1.0; echo alpha > r.txt
        run -e UV_DEFAULT_INDEX=$I/slow --array 3 --requirements r.txt -- alpha"#;
    let output = Project::new("uv-slow").sh(script).ok();
    assert_eq!(output.matches("alpha 1.0").count(), 3, "{output}");
}

#[test]
fn a_lock_file_is_installed_from_a_mirror_or_from_uploaded_wheels() {
    Project::new("uv-mirror").prints(&[
        (&format!("{LOCK} lock; run $mirror -- alpha"), "alpha 1.0"),
        (&format!("{LOCK} run $mirror -e UV_FROZEN=1 -- alpha"), "alpha 1.0"),
        (
            &format!("{LOCK} run --upload $WWW/mirror:wheels -e UV_OFFLINE=1 -e UV_FIND_LINKS=/work/wheels -- alpha"),
            "alpha 1.0",
        ),
        (&format!("{LOCK} script alpha > a.py; lock --script a.py; run $mirror -- a.py"), "alpha 1.0"),
        // An index that the project names stays in use.
        (
            &format!(
                r#"{LOCK} publish own beta==1.0; project 'alpha", "beta' > pyproject.toml
                printf '[tool.uv]\noverride-dependencies = ["alpha"]\nsources.beta.index = "own"\n' >> pyproject.toml
                printf '[[tool.uv.index]]\nname = "own"\nurl = "%s"\nexplicit = true\n' $I/own >> pyproject.toml
                lock; run $mirror -- sh -c 'alpha; beta'"#
            ),
            "alpha 1.0\nbeta 1.0",
        ),
    ]);
}

#[test]
fn a_lock_file_is_installed_whatever_settings_wrote_it() {
    let own = r#"mkdir -p $TOOLS/config/uv; export XDG_CONFIG_HOME=$TOOLS/config; cat > $TOOLS/config/uv/uv.toml <<EOF
exclude-newer = "7 days"
exclude-newer-package = { alpha = "3 days", beta = "2021-01-01", gamma = false }
resolution = "lowest-direct"
prerelease = "allow"
fork-strategy = "fewest"
dependency-metadata = [{ name = "alpha", version = "1.0" }]
EOF"#;
    Project::new("uv-lock-settings").prints(&[
        (&format!("{LOCK} {own}\nlock; run $mirror -- alpha"), "alpha 1.0"),
        // The mirror knows no upload times.
        (
            &format!(r#"{LOCK} printf '[tool.uv]\nexclude-newer = "2021-01-01T00:00:00Z"\n' >> pyproject.toml; lock; run $mirror -- alpha"#),
            "alpha 1.0",
        ),
        // Without a source of its own, the node uses the lock file's.
        (&format!("{LOCK} lock; mkdir $WWW/origin; cp $WWW/mirror/* $WWW/origin; run -- alpha"), "alpha 1.0"),
    ]);
}

#[test]
fn a_mirror_excuses_neither_an_outdated_lock_file_nor_another_hash() {
    let project = Project::new("uv-mirror-checks");
    let stale = format!("{LOCK} lock; project 'alpha>=2' > pyproject.toml; run $mirror -- alpha >&2");
    assert_has(&project.sh(&stale).fails(125), &["/work/uv.lock is out of date", "run uv lock"]);
    let changed = format!(
        r#"{LOCK} lock; python3 -c 'import sys, zipfile; zipfile.ZipFile(sys.argv[1], "a").writestr("more.py", "")' $WWW/mirror/alpha-1*"#
    );
    for source in ["$mirror", "--upload $WWW/mirror:wheels -e UV_OFFLINE=1 -e UV_FIND_LINKS=/work/wheels"] {
        assert_has(&project.sh(&format!("{changed}; run {source} -- alpha >&2")).fails(125), &["Hash mismatch"]);
    }
}

/// `settings KIND KEY=VALUE...` replaces the namespace's ConfigMap or Secret, as the administrator.
fn with_settings(project: &Project, script: &str) -> String {
    let kubectl = format!(
        "{} --kubeconfig {} --cache-dir $TOOLS/kube -n $NS",
        peer("kubectl").display(),
        project.client.kubeconfig()
    );
    format!(
        r#"settings() {{
            local kind=$1; shift; [ $kind = secret ] && kind='secret generic'
            {kubectl} delete ${{kind% *}} raftsman-python --ignore-not-found >&2
            {kubectl} create $kind raftsman-python "${{@/#/--from-literal=}}" >&2
        }}
        {script}"#
    )
}

#[test]
fn a_tenant_gets_the_index_the_ca_and_the_image_of_the_namespace() {
    let project = Project::new("uv-namespace");
    let script = r#"
        new='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
        (cd $TOOLS; $new -subj /CN=ca -keyout ca.key -out ca.crt
        $new -subj /CN=index -CA ca.crt -CAkey ca.key -keyout index.key -out index.crt \
            -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:false)
        serve $TOOLS/index.crt $TOOLS/index.key; publish private alpha==1.0; publish other alpha==2.0; echo alpha > r.txt
        r user add tenant-$NS --role edit --out $TOOLS/tenant >&2; export RAFTSMAN_KUBECONFIG=$TOOLS/tenant

        settings configmap "ca.crt=$(cat $TOOLS/ca.crt)" 'image=registry.test/uv:{version}' index=$I/absent
        r cron create nightly --schedule @yearly $FLAGS --upload . --requirements r.txt -- alpha >&2
        settings secret index=${I/\/\//\/\/user:hunter2@}/private
        r cron run nightly --follow
        run --name direct --requirements r.txt -- alpha
        executor 'requirements="r.txt"' '__import__("alpha").__version__'
        py -- sh -c 'pip install -q alpha && alpha && python -c "import sys, urllib.request as u; u.urlopen(sys.argv[1])" $0' $I/other/alpha

        echo The user wins:
        run --name own --image own -e UV_DEFAULT_INDEX=$I/other --requirements r.txt -- alpha
        echo "--index-url $I/other" >> r.txt; run --requirements r.txt -- alpha
        { project alpha; printf '[[tool.uv.index]]\nurl = "%s"\ndefault = true\n' $I/other; } > pyproject.toml; run -- alpha"#;
    let expected = "alpha 1.0\nalpha 1.0\n1.0\nalpha 1.0\nThe user wins:\nalpha 2.0\nalpha 2.0\nalpha 2.0";
    project.prints(&[(&with_settings(&project, script), expected)]);

    let stored = project.client.kubectl(&["get", "cronjobs,jobs,pods", "-o=json"]).ok();
    assert!(!stored.contains("hunter2") && !stored.contains("astral/uv"), "{stored}");
    assert_has(&stored, &[&format!(r#""image": "registry.test/uv:{}""#, project.uv.version), r#""image": "own""#]);
}

#[test]
fn tasks_use_the_proxy_of_the_namespace_unless_the_user_sets_one() {
    let project = Project::new("uv-proxy");
    // Only the proxy knows this host.
    let script = r#"
        serve; publish mirror alpha==1.0; echo alpha > r.txt
        settings configmap index=http://index.invalid/mirror proxy=$I no-proxy=.corp.test
        run --requirements r.txt -- sh -c 'alpha; echo ${NO_PROXY%%,127*}'
        py -e https_proxy= -- sh -c 'echo "[$HTTP_PROXY$https_proxy]"'"#;
    project.prints(&[(&with_settings(&project, script), "alpha 1.0\n.corp.test,localhost\n[]")]);
}

#[test]
fn an_invalid_setting_is_named_but_not_quoted() {
    let project = Project::new("uv-invalid-settings");
    for (settings, code, message) in [
        ("configmap index-url=http://hunter2", 125, "key index-url of the ConfigMap raftsman-python is not one of"),
        ("configmap proxy=hunter2:3128", 125, "key proxy of the ConfigMap raftsman-python must be a URL"),
        ("configmap ca.crt=/hunter2.pem", 125, "PEM format"),
        ("configmap 'image=hunter2 {python}'", 1, "raftsman-python must be an image"),
        ("configmap image=own; settings secret index=user:hunter2@host", 125, "key index of the Secret"),
        ("secret image=hunter2", 125, "belongs in the ConfigMap"),
    ] {
        let stderr = project.sh(&with_settings(&project, &format!("settings {settings}; py -- true >&2"))).fails(code);
        assert!(stderr.contains(message) && !stderr.contains("hunter2"), "{settings}: {stderr}");
    }
}
