//! Uploads and downloads as a user of the CLI meets them.

use std::fs;
use std::process::Command;

use tempfile::TempDir;
use tests::cluster::{Client, Cluster};
use tests::patience::wait_for_text;
use tests::process::{Ran, assert_has, binary};

/// A user's working directory and namespace.
struct Project {
    client: Client,
    directory: TempDir,
}

impl Project {
    fn new(name: &str) -> Project {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join("project")).unwrap();
        Project { client: Cluster::shared(name), directory }
    }

    /// Runs a Bash script, in which `r` is raftsman, and `run SCRIPT FLAGS` runs a Job.
    fn sh(&self, script: &str) -> Ran {
        let functions = r#"r() { "$EXE" "$1" "$2" -n "$NS" "${@:3}"; }; run() { r job run "${@:2}" --image busybox -- sh -ec "$1"; }"#;
        let mut command = Command::new("bash");
        command.args(["-ec", &format!("{functions}\n{script}")]).current_dir(self.directory.path().join("project"));
        command.env("EXE", binary("raftsman")).env("NS", &self.client.namespace);
        Ran::run(command.env("RAFTSMAN_KUBECONFIG", self.client.kubeconfig()))
    }
}

#[test]
fn files_come_back_unchanged_and_what_stays_behind_is_named() {
    let project = Project::new("cli-round-trip");
    let ran = project.sh(r#"
        mkdir -p src/empty data out; echo data/ > .gitignore; touch data/x out/stale; mkfifo pipe
        echo 1 > 'src/a b'; echo 2 > src/$'caf\xe9\n'; echo 3 > src/$(printf %0200d 0); ln -s 'a b' src/link
        printf '#!/bin/sh\necho *; cp -a src out' > src/run; chmod +x src/run
        run src/run --name copy --upload . --collect out/ --collect unused/ --rm"#);
    assert_has(
        &ran.stderr,
        &["data/ (.gitignore)", "pipe (not a regular file)", "out/ (collected)", "job download copy"],
    );
    assert!(ran.stderr.lines().any(|line| line.starts_with("Warning") && line.contains("unused")), "{ran}");
    assert_eq!(ran.ok(), "out src unused\n");
    project.sh("r job download copy; diff -r --no-dereference src copy/out/src; [ -x copy/out/src/run ]").ok();
    assert_has(&project.sh("r job download copy").stderr, &["has no files", "unused"]);
    assert_has(&project.sh("r job why copy").ok(), &["has no files", "unused"]);
    assert_eq!(project.sh("ls copy/out; find copy ! -newermt 2000-01-01").ok(), "src\n");
    assert_has(&project.sh("r files upload . --exclude out").stderr, &["copy/ (earlier download)", "already stored"]);
}

#[test]
fn bad_input_and_dry_runs_send_and_create_nothing() {
    let project = Project::new("cli-bad-input");
    project
        .sh("mkdir -p good big/data link private; echo x | tee good/a private/key ../outside; chmod 0 private/key
        truncate -s 6G big/data/x; ln -s ../../outside link/out; mkfifo pipe; run true -d --name taken")
        .ok();
    for (flags, code, message) in [
        ("--upload big", 1, "limit of 5.0 GiB; its largest parts are \"data\" (6.0 GiB)"),
        ("--upload link", 1, "another `--upload \"link/out\"`"),
        ("--upload pipe", 2, "not a regular file"),
        ("--upload absent", 2, "No such file"),
        ("--upload good:../x", 2, "not inside /work"),
        ("--collect '*.csv'", 2, "are not expanded"),
        ("--collect 'out-$(JOB_COMPLETION_INDEX)'", 2, "are not expanded"),
        ("--collect out/ -v claim:/work/out", 2, "would hide"),
        ("--name taken", 1, "already exists"),
        ("-o yaml", 2, "-o needs"),
    ] {
        assert_has(&project.sh(&format!("run true --upload good {flags}")).fails(code), &[message]);
    }
    let unreadable = project.sh(r#"[ $UID != 0 ] || unprivileged='setpriv --bounding-set=-all --inh-caps=-all'
        $unprivileged "$EXE" files upload -n "$NS" good private"#);
    assert_has(&unreadable.fails(1), &["private/key", "Permission denied", "--exclude"]);
    for mode in ["client", "server"] {
        let ran = project.sh(&format!("run true --upload good --after taken --no-inputs --dry-run={mode}"));
        assert_has(&ran.stderr, &["2 B  good/a"]);
        assert_has(&ran.ok(), &["workingDir: /work", "files: false"]);
    }
    assert_eq!(project.sh("r files list -o name; r job list -o name").ok(), "job.batch/taken\n");
}

#[test]
fn only_changes_are_sent_and_the_server_is_always_asked() {
    let project = Project::new("cli-changes");
    let first = project.sh("head -c 5M /dev/urandom > data; echo 1 > code; r files upload .").ok();
    assert_has(&project.sh("echo 2 >> code; r files upload .").stderr, &["1.0 KiB sent"]);
    project.sh(&format!("r files delete {}; r files delete $(r files list -o name)", &first[..19])).ok();
    let again = project.sh("echo 1 > code; r cron create nightly --schedule @yearly --upload . --image busybox");
    assert_has(&again.stderr, &["uploaded . as /work: 2 files"]);
    assert_eq!(project.sh("r files list -o name").ok(), first);
    assert_has(&project.sh(&format!("r files delete --force {first}")).fails(1), &["nightly"]);
}

#[test]
fn after_an_edit_the_node_reuses_its_chunks_and_runs_the_new_code() {
    let project = Project::new("cli-edit");
    let ran = project.sh("head -c 5M /dev/urandom > data; cksum data > sum
        for n in 1 2; do echo $n > code; run 'cksum data | cmp - sum; cat code' --upload .; done");
    assert_eq!(ran.ok(), "1\n2\n");
    let data = project.client.data().display();
    let shared =
        project.sh(&format!("find '{data}/agent/files/cache' -path \"*/chunks-$NS/*\" -links 2 -size +1000k | wc -l"));
    assert_eq!(shared.ok(), "6\n");
}

#[test]
fn a_failed_task_is_partial_until_its_retry_and_another_run_is_not_mixed_in() {
    let project = Project::new("cli-partial");
    let task = "echo half > out/a; [ $JOB_COMPLETION_INDEX$FIXED != 1 ]; echo $JOB_COMPLETION_INDEX > out/a";
    assert_has(
        &project.sh(&format!("run '{task}' --name t --array 2 --collect out/")).fails(1),
        &["download t --partial"],
    );
    let contents = || project.sh("grep -rH . t/* --exclude-dir attempts | sort").ok();
    wait_for_text(&["no complete result for index 1", "--partial"], || project.sh("r job download t").fails(1));
    assert_eq!(contents(), "t/0/out/a:0\n");
    project.sh("r job download t --index 0").ok();
    assert_has(&project.sh("r job download t --index 2").fails(1), &["only the indexes 0,1"]);
    project.sh("r job download t --partial").fails(1);
    assert_eq!(contents(), "t/0/out/a:0\nt/partial/1/out/a:half\n");

    project.sh("r job retry t -e FIXED=yes; r job watch t-r1; r job download t").ok();
    assert_eq!(contents(), "t/0/out/a:0\nt/1/out/a:1\n");
    assert_has(&project.sh("r job download t merged --merge --force").fails(1), &["indexes 0 and 1", "out/a"]);
    assert_eq!(project.sh("ls merged; r job delete t >&2").ok(), "");

    tests::patience::until_ok(|| project.sh("run 'echo new > b' --name t --collect b"));
    assert_has(&project.sh("r job download t").fails(1), &["another run", "--force"]);
    project.sh("r job download t --force").ok();
    assert_eq!(contents(), "t/b:new\n");
    assert_eq!(project.sh("cat t/attempts/t-1-*/out/a").ok(), "half\n");
    assert_has(&project.sh("r files delete job/t --force; r job download t gone").fails(1), &["were deleted"]);
}

#[test]
fn an_interrupted_download_shows_nothing_and_resumes() {
    let project = Project::new("cli-interrupted");
    project.sh("seq 2500000 > input; run 'cat > big' -i --name big --collect big < input").ok();
    // The limit kills the first download, and is a full disk for the second.
    assert_ne!(project.sh("ulimit -c 0 -f 5000; r job download big").code, Some(0));
    assert_has(&project.sh("trap '' XFSZ; ulimit -f 9000; r job download big").fails(1), &["File too large"]);
    assert_eq!(project.sh("ls big").ok(), "");
    assert_eq!(project.sh("r job download big >&2; cmp input big/big; find big -size +1M").ok(), "big/big\n");
}

#[test]
fn a_missing_result_and_a_full_namespace_are_errors() {
    let project = Project::new("cli-missing");
    assert_has(&project.sh("run true --collect model.pt").fails(120), &["CollectFailed", "model.pt"]);
    project.client.kubectl(&["create", "quota", "files", "--hard=raftsman.io/files=1Mi"]).ok();
    assert_has(&project.sh("head -c 2M /dev/urandom > data; run true --upload data").fails(1), &["raftsman files"]);
    assert_eq!(project.client.list("jobs", "").len(), 1);
}

#[test]
fn results_keep_their_order_and_links_and_an_upload_warns_about_make() {
    let project = Project::new("cli-times");
    let ran = project.sh(r#"
        echo 'table: params' > Makefile; touch -d '1 hour ago' table; echo new > ../params; ln -s ../params params
        run 'mkdir -p run/b; touch run/a run/c; touch -d @1700000000.1 run/a; touch -d @1700000000.3 run/b
             touch -d @1700000000.2 run/c; ln -s $PWD/run latest' --name up --upload . --follow-links --collect latest
        run 'ls -t /inputs/up/latest > order' --name down --after up --collect order
        mkdir both; cd both; r job download up . >&2; r job download down . >&2; cat order; ls -t latest
        r files download $(r files list -o name | grep sha256 | cut -c-19) code >&2; cat code/params"#);
    assert_has(&ran.stderr, &["make and similar tools will not rebuild \"table\""]);
    assert_eq!(ran.ok(), "b\nc\na\nb\nc\na\nnew\n");
}

#[test]
fn an_upload_has_what_git_would_keep() {
    let project = Project::new("cli-git");
    let ran = project.sh(r#"
        export GIT_CONFIG_GLOBAL=$PWD/../config; unset GIT_DIR GIT_WORK_TREE GIT_INDEX_FILE
        g() { git -c user.name=a -c user.email=a@example.com -c protocol.file.allow=always "$@" >&2; }
        g config --global core.excludesFile $PWD/../global; echo '*.swp' > ../global
        mkdir -p sub/lib p/lib; touch sub/lib/core.py; g -C sub init; g -C sub add .; g -C sub commit -m i
        cd p; g init; g submodule add ../sub sub; printf '%s\n' lib/ '*.csv' .env '!keep.swp' '!lib/no' > .gitignore
        touch grid.csv lib/tracked; g add -f .; g commit -m i; g worktree add ../tree
        mkdir -p .git/info; echo token >> .git/info/exclude
        for directory in ../tree ../p; do
            cd $directory; touch .env token a.swp keep.swp new.py other.csv lib/no
            [ ! -e sub/.git ] || touch sub/new.csv sub/a.swp
            r files upload . --dry-run 2>&1 | sed -n 's/.* B  //p' | sort > ../sent
            g add -A; g submodule foreach git add -A
            git ls-files --recurse-submodules | grep -vx sub | sort | diff - ../sent
        done
        printf '%s\n' notes/ '!other.csv' > .raftsmanignore; r files upload . --dry-run 2>&1 | grep Warning"#);
    assert_has(&ran.ok(), &["secrets: .env, a.swp, token, lib/no, sub/a.swp;"]);
}
