//! `--python`, `--requirements` and `--cache`, with the real uv and no network.

use std::process::Command;

use tempfile::TempDir;
use tests::cluster::{Client, Cluster};
use tests::peers::python;
use tests::process::{Ran, assert_has, binary, top};
use tests::uv::Uv;

/// `script` and `project` print metadata with one dependency. `package` makes the directory a project that can be built.
///
/// After `serve`, uv is online, and `$I/NAME` is an index with the wheels in `$WWW/NAME`, which `publish` writes. `executor` prints
/// the value of an expression in a task, given the executor's keywords.
const FUNCTIONS: &str = r#"
WWW=$TOOLS/www
publish() { mkdir -p $WWW/$1; python3 "$TOOLS/make_wheel.py" $WWW/$1 "${@:2}"; }
serve() {
    coproc { exec python3 -uB "$TOP/tests/fixtures/python/serve_index.py" $WWW "$@"; }; trap "kill $!" EXIT
    read -r I <&$COPROC; unset UV_CONFIG_FILE; ENV_FLAGS=--env=PATH=$PATH; FLAGS="--python=$UV_PYTHON $ENV_FLAGS"
}
executor() {
    PYTHONPATH=$TOP/python RAFTSMAN_EXECUTABLE=$EXE "$CLIENT_PYTHON" -Bc "import raftsman
with raftsman.Executor(namespace='$NS', flags='$ENV_FLAGS'.split(), $1) as pool: print(pool.submit(lambda: $2).result())"
}
r() { "$EXE" "$1" "$2" -n "$NS" "${@:3}"; }
py() { r job run $FLAGS "$@"; }
run() { py --upload . "$@"; }
script() { printf '# /// script\n# requires-python = ">=3.9"\n# dependencies = ["%s"]\n# ///\nimport alpha; alpha.main()\n' "$1"; }
project() { printf '[project]\nname = "mine"\nversion = "1"\nrequires-python = ">=3.9"\ndependencies = [%s]\n' "${1:+\"$1\"}"; }
package() {
    mkdir src; cp "$TOOLS/make_wheel.py" .
    { project; printf '[build-system]\nrequires = []\nbuild-backend = "make_wheel"\nbackend-path = ["."]\n'; } > pyproject.toml
}
"#;

pub struct Project {
    pub client: Client,
    pub directory: TempDir,
    pub uv: Uv,
}

impl Project {
    pub fn new(name: &str) -> Project {
        Project::on(Cluster::shared(name))
    }

    pub fn on(client: Client) -> Project {
        Project { client, directory: tempfile::tempdir().unwrap(), uv: Uv::install() }
    }

    pub fn sh(&self, script: &str) -> Ran {
        let mut command = Command::new("bash");
        command.args(["-ec", &format!("{FUNCTIONS}{script}")]).current_dir(&self.directory);
        command.env("EXE", binary("raftsman")).env("NS", &self.client.namespace).env("TOOLS", self.uv.path());
        command.envs(self.uv.variables()).env("UV_NO_CACHE", "1").env("UV_PYTHON", &self.uv.version);
        command.env("TOP", top()).env("CLIENT_PYTHON", python());
        command.env("FLAGS", self.uv.flags()).env("ENV_FLAGS", self.uv.env_flags());
        Ran::run(command.env("RAFTSMAN_KUBECONFIG", self.client.kubeconfig()))
    }

    /// Runs the scripts in order, and compares their output.
    #[track_caller]
    pub fn prints(&self, cases: &[(&str, &str)]) {
        for (script, expected) in cases {
            let ran = self.sh(script);
            assert!(ran.code == Some(0) && ran.stdout.trim_end() == *expected, "{script}\n{ran}");
        }
    }
}

#[test]
fn scripts_modules_and_commands_find_their_packages() {
    Project::new("uv-commands").prints(&[
        (r#"py -- python -c 'import sys; print(sys.argv[1:])' '$$ $(HOME)' '' 2>&1"#, "['$$ $(HOME)', '']"),
        ("script alpha==1.0 > a.py; run --name first -- a.py", "alpha 1.0"),
        ("r job why first -o json | grep -c RAFTSMAN_PYTHON || true", "0"),
        (r"script alpha | sed 's/$/\r/' > b.py; run --user 1234 -- python3 -u b.py", "alpha 2.0"),
        ("uv lock --script b.py -P alpha==1.0; run -- b.py", "alpha 1.0"),
        (
            "mkdir 'my dir'; echo beta > base.txt; echo '-r ../base.txt' > 'my dir/r.txt'
            echo 'import beta; beta.main()' >> a.py; run --requirements 'my dir/r.txt' -- a.py",
            "alpha 1.0\nbeta 1.0",
        ),
        ("run --requirements $PWD/base.txt --workdir '/work/my dir' -- beta", "beta 1.0"),
        (
            "echo 'import beta; print(input())' > m.py; echo alpha > more.txt
            echo typed | run -i --requirements base.txt --requirements more.txt -- python -m m",
            "typed",
        ),
        (
            "r cron create nightly --schedule @yearly $FLAGS --upload . --requirements more.txt -- alpha >&2
            r cron run nightly --follow -- --appended",
            "alpha 2.0",
        ),
    ]);
}

#[test]
fn a_project_is_installed_as_locked() {
    let project = Project::new("uv-project");
    project.prints(&[
        ("project alpha > pyproject.toml; run -- alpha", "alpha 2.0"),
        ("uv lock -P alpha==1.0; run -- alpha", "alpha 1.0"),
        (
            "mkdir sub; echo '[tool.ruff]' > sub/pyproject.toml; echo beta > r.txt
            run --workdir /work/sub --requirements r.txt -- sh -c 'alpha; beta'",
            "alpha 1.0\nbeta 1.0",
        ),
        ("echo 'import alpha; alpha.main()' > a.py; py --upload .:app -- app/a.py", "alpha 1.0"),
        ("run -e UV_NO_PROJECT=1 -- sh -c 'command -v alpha || echo none'", "none"),
        (
            "mkdir .venv; echo 'home = /opt/homebrew/bin' > .venv/pyvenv.cfg; echo 3.7 > .python-version
            run --upload .venv --name all --collect . -- python -m a
            r job download all >&2; find all -name '*.pyc' -o -name 'alpha*'; rm -r all .venv",
            "alpha 1.0",
        ),
    ]);
    let ignored = project.sh("echo uv.lock > .gitignore; run --dry-run -- alpha; rm .gitignore");
    assert_has(&ignored.stderr, &["skips a lock file", "add --upload uv.lock"]);
    assert_has(&project.sh("project beta > pyproject.toml; run --name stale -- beta >&2").fails(125), &["uv lock"]);
    project.sh("uv lock; r job retry stale --upload .; r job watch stale").ok();
}

#[test]
fn jobs_share_downloads_and_bytecode_but_no_environment() {
    let project = Project::new("uv-sharing");
    // Both versions have the same size and get the same mtime, so Python would accept each other's bytecode.
    let program = "import importlib.util, os, sys, time
os.utime(importlib.util.find_spec('alpha').origin, (1, 1))
if sys.argv[1] == 'wait':
    open(sys.argv[2] + '.ready', 'w')
    while not os.path.exists(sys.argv[2]): time.sleep(0.05)
import alpha; alpha.main()
open(sys.argv[2], 'w')";
    std::fs::write(project.directory.path().join("program"), program).unwrap();
    // The image is the host, whose /root a rootless container cannot enter.
    let plain_uv = "r job run $ENV_FLAGS -e HOME=$TOOLS --cache --image uv --upload . -- uv run -q";
    for start in ["run --", "run -- uv run -q", plain_uv] {
        let script = format!(
            "rm -f gate*; write() {{ script $1 | head -4 | cat - program > a.py; }}
            write alpha==1.0; {start} a.py wait $PWD/gate > $TOOLS/first &
            until [ -e gate.ready ]; do kill -0 $!; sleep 0.05; done
            write alpha==2.0; {start} a.py open $PWD/gate || touch gate; wait $!; cat $TOOLS/first"
        );
        project.prints(&[(&script, "alpha 2.0\nalpha 1.0")]);
    }
    let probe = r#"echo alpha==1.0 > r.txt; run --requirements r.txt -- python -Bc 'import importlib.util, os
it = importlib.util.find_spec("alpha")
print(os.readlink(it.origin)[:7], os.path.exists(it.cached), os.path.exists(importlib.util.find_spec("encodings").cached))'"#;
    let installs = "for n in 1 2 3; do py -- sh -c 'command -v beta || uv pip install -q beta && beta'; done";
    project.prints(&[(probe, "/cache/ True True"), (installs, "beta 1.0\nbeta 1.0\nbeta 1.0")]);
}

#[test]
fn local_source_is_built_again_by_each_job() {
    Project::new("uv-local").prints(&[
        ("package; echo 'print(1)' > src/mine.py; run -- python -m mine", "1"),
        ("echo '-e .' > r.txt; echo 'print(2)' > src/mine.py; run --requirements r.txt -- python -m mine", "2"),
        // With this key, uv sees no change. By default, that takes two uploads that are unpacked in the same clock tick.
        (
            r#"printf '[tool.uv]\ncache-keys = [{env = "UNSET"}]\n' >> pyproject.toml; echo ./lib > r.txt
            for n in 3 4; do
                echo "print($n)" > src/mine.py; py --upload .:lib --requirements r.txt -- python -m mine
            done"#,
            "3\n4",
        ),
        (
            "tar czf mine-1.tar.gz --transform 's,^,mine-1/,' *; echo ./mine-1.tar.gz > r.txt
            py --upload r.txt --upload *.gz --requirements r.txt -- sh -c 'python -m mine; find /cache -name task-*'",
            "4",
        ),
        (
            r#"rm *.gz; echo mine > r.txt
            for n in 7 8; do
                echo "print($n)" > src/mine.py; python3 -Bc 'import make_wheel; make_wheel.build_wheel(".")'
                py --upload r.txt --upload *.whl -e UV_FIND_LINKS=/work --requirements r.txt -- python -m mine
            done; rm *.whl"#,
            "7\n8",
        ),
        // Another version of uv may keep its builds elsewhere.
        (
            r#"py -- sh -c 'cd /cache/raftsman/uv/sdists-v* && rm path && mkdir path'; echo ./lib > r.txt
            for n in 5 6; do
                echo "print($n)" > src/mine.py; py --upload .:lib --requirements r.txt -- python -m mine
            done | grep -v 'not shared'"#,
            "5\n6",
        ),
    ]);
}

#[test]
fn a_package_that_is_rebuilt_under_the_same_name_is_installed_again() {
    let project = Project::new("uv-rebuilt");
    project.sh("package; mkdir -p v/mine v/sources app; project mine | sed 2s/mine/app/ > app/pyproject.toml").ok();
    let functions = r#"
        wheel=mine-1-py3-none-any.whl; echo "<a href='$wheel'>$wheel</a>" > v/mine/index.html
        echo "index-url = 'file://$PWD/v'" > v/uv.toml
        build() {
            echo "print($1)" > src/mine.py; python3 -Bc 'import make_wheel; make_wheel.build_wheel("v/mine")'
            tar czf v/sources/mine-1.tar.gz --transform 's,^,mine-1/,' src *.py *.toml; touch -d "200$1-01-01" v/*/*
        }
        twice() {
            py -- sh -c 'rm -rf /cache/raftsman/uv'
            for n in 1 2; do build $n; py -v $PWD/v:/work/v "$@" -- python -m mine; done | grep -v ' Buil'
        }
        listed() { echo "$1" > r.txt; twice --upload r.txt --requirements r.txt "${@:2}"; }
        served() {
            coproc { exec python3 -um http.server -b 127.0.0.1 0 2>/dev/null; }; trap "kill $!" EXIT
            read -r _ _ _ _ _ port _ <&$COPROC; listed http://127.0.0.1:$port/v/$1 -e UV_CONFIG_FILE=/work/v/uv.toml
        }"#;
    for script in [
        "listed mine -e UV_OFFLINE=1 -e UV_FIND_LINKS=/work/v/mine; py -- find /cache/raftsman -name 'uv-*'",
        "listed mine -e UV_CONFIG_FILE=/work/v/uv.toml",
        "uv lock --project app -f $PWD/v/sources; sed -i 's/, hash = [^ ,]*//' app/uv.lock
        twice --upload app:. -e UV_FROZEN=1",
        "served mine/$wheel",
        "served sources/mine-1.tar.gz",
    ] {
        project.prints(&[(&format!("{functions}\n{script}"), "1\n2")]);
    }
}

#[test]
fn the_client_is_skipped_wherever_it_is_listed() {
    let project = Project::new("uv-client");
    let wheel = "mkdir $TOOLS/w; python3 $TOOLS/make_wheel.py $TOOLS/w raftsman==1";
    let listed = "run --requirements r.txt";
    project.prints(&[
        (&format!("printf 'alpha\nraftsman @ git+file:///absent@main' > r.txt; {listed} -- alpha"), "alpha 2.0"),
        (&format!("{listed} -- python -c 'import raftsman' | grep -c '^Module.*RAFTSMAN_INSTALL_CLIENT=1'"), "1"),
        (r#"script 'alpha", "raftsman>=0.4' > a.py; run -- a.py"#, "alpha 2.0"),
        (r#"sed -i '3a# [[tool.uv.index]]\n# url = "file:///absent"' a.py; run -- a.py"#, "alpha 2.0"),
        (&format!("{wheel}; ls $TOOLS/w/* > r.txt; {listed} -e RAFTSMAN_INSTALL_CLIENT=1 -- raftsman"), "raftsman 1"),
        (
            "package; touch src/mine.py; uv add --no-sync alpha $TOOLS/w/* -P alpha==1.0; uv add --no-sync --dev beta
            rm -r $TOOLS/w; run -- sh -c 'alpha; beta; python -m mine'",
            "alpha 1.0\nbeta 1.0",
        ),
    ]);
    assert_has(&project.sh("uv add --frozen numpy; run -- alpha >&2").fails(125), &["run uv lock"]);
    project.prints(&[("rm uv.lock; run -- sh -c 'alpha; beta; python -m mine'", "alpha 2.0\nbeta 1.0")]);
    for line in ["git+file:///absent/raftsman.git@main", "-e ../raftsman", "-e git+file:///absent#egg=raftsman"] {
        assert_has(&project.sh(&format!("echo '{line}' > r.txt; {listed} -- true")).fails(2), &["line 1 of r.txt"]);
    }
}

#[test]
fn skipping_the_client_leaves_the_rest_of_a_project_as_it_is() {
    let project = Project::new("uv-client-rest");
    let groups = r#"printf '[dependency-groups]\nlab = ["beta"]\n[tool.uv]\ndefault-groups = ["lab"]\n'"#;
    let check = "cp pyproject.toml copy; run -- sh -c 'cmp copy pyproject.toml && ls && beta'";
    for head in ["project; echo \"keywords = ['raftsman']\"", "project raftsman"] {
        let script = format!("{{ {head}; {groups}; }} > pyproject.toml; {check}");
        project.prints(&[(&script, "copy\npyproject.toml\nbeta 1.0")]);
    }
    let on_volume = project.sh("py --upload copy -v $PWD:/work/v --workdir /work/v -- true >&2").fails(125);
    assert_has(&on_volume, &["create /work/v/uv.lock"]);
    let member = r#"mkdir a; project 'alpha", "raftsman' > a/pyproject.toml
        printf '[tool.uv.workspace]\nmembers = ["a"]' > pyproject.toml; run -- alpha"#;
    project.prints(&[(member, "alpha 2.0")]);
    let inherited = project.sh("rm pyproject.toml; touch uv.toml; run --workdir /work/a -- true >&2").fails(125);
    assert_has(&inherited, &["create /work/a/uv.lock"]);
}

#[test]
fn variables_that_would_not_reach_the_command_are_rejected() {
    let project = Project::new("uv-variables");
    project.sh("r cron create yearly --schedule @yearly $FLAGS -- true; py --name failed -- false").fails(1);
    for (script, name) in [
        ("py --each VIRTUAL_ENV=a,b -- true", "VIRTUAL_ENV"),
        ("py -e RAFTSMAN_REQUIREMENTS= -- true", "RAFTSMAN_REQUIREMENTS"),
        ("py -e log.level=1 -- true", "log.level"),
        ("py --secret UV_PROJECT_ENVIRONMENT=a/b -d -- true", "UV_PROJECT_ENVIRONMENT"),
        ("r job retry failed -e VIRTUAL_ENV=a", "VIRTUAL_ENV"),
        ("r cron run yearly -e VIRTUAL_ENV=a", "VIRTUAL_ENV"),
    ] {
        assert_has(&project.sh(script).fails(2), &[&format!("variable {name}, because --python")]);
    }
    project.prints(&[("r job run --cache --image uv -e VIRTUAL_ENV=a -- printenv VIRTUAL_ENV", "a")]);
}

#[test]
fn twenty_tasks_start_on_an_empty_cache() {
    let output = Project::new("uv-cold").sh("script alpha > a.py; run --array 20 -- a.py").ok();
    assert_eq!(output.matches("alpha 2.0").count(), 20, "{output}");
}

#[test]
fn signals_and_exit_codes_are_those_of_the_program() {
    let project = Project::new("uv-signals");
    project.sh("py -- python -c 'import os; os.kill(os.getpid(), 11)'").fails(139);
    assert_has(&project.sh("py -- absent >&2").fails(127), &["absent"]);
    project.prints(&[
        // The agent sends --signal to the first process, which leads its session.
        ("py -- python -c 'import os; print(os.getsid(0) == os.getpid())'", "True"),
        (
            r#"echo 'import os; print(seen := os.listdir("state")); open("state/a", "w"); exit(0 if seen else 85)' > a.py
            run --checkpoint state/ --checkpoint-exit-code 85 -- a.py"#,
            "[]\n['a']",
        ),
    ]);
}

#[test]
fn job_why_explains_a_failed_setup() {
    let project = Project::new("uv-failures");
    let has = format!("asks for Python 3.99, but the image has Python {}", project.uv.version);
    for (name, start, message) in [
        ("version", "touch a.py; r job run $ENV_FLAGS --python 3.99 --upload .", has.as_str()),
        ("no-uv", "mkdir $TOOLS/b; ln -s /bin/sh $TOOLS/b; py -e PATH=$TOOLS/b", "--python needs uv"),
        ("no-script", "py", "a.py is not in the container"),
        ("conflict", "script alpha==1.0 > a.py; echo alpha==2.0 > r.txt; run --requirements r.txt", "alpha==2.0"),
        ("unknown", "echo gamma > r.txt; run --requirements r.txt", "gamma was not found"),
    ] {
        assert_has(&project.sh(&format!("{start} --image own --name {name} -- a.py >&2")).fails(125), &[message]);
        assert_has(&project.sh(&format!("r job why {name}")).stdout, &[message]);
    }
    let on_host = "If the node uses --image-root '*=/', it needs";
    let advice = ["Otherwise submit the Job again", &format!("{on_host} Python 3.99 in /usr/local/bin")];
    assert_has(&project.sh("r job why version").stdout, &advice);
    let advice = format!("{on_host} uv and Python {} in /usr/local/bin", project.uv.version);
    assert_has(&project.sh("r job why no-uv").stdout, &[&advice]);
    project.sh("echo beta > r.txt; r job retry unknown --upload .; r job watch unknown").ok();
}

#[test]
fn missing_files_are_found_before_anything_is_sent() {
    let project = Project::new("uv-input");
    project.sh("touch a.py hidden.txt; echo hidden.txt > .gitignore; printf -- '-r r.txt\n-c hidden.txt' > r.txt").ok();
    for (script, message) in [
        ("py -- a.py", "a.py is not uploaded; add --upload a.py"),
        ("run -- python b.py", "b.py does not exist"),
        ("py --upload .:app -- a.py", "is uploaded as /work/app/a.py"),
        ("py --requirements r.txt -- true", "r.txt is not uploaded; add --upload r.txt"),
        ("run --requirements absent.txt -- a.py", "absent.txt does not exist"),
        ("run --requirements hidden.txt -- a.py", "skipped by the upload; add --upload hidden.txt"),
        ("run --requirements r.txt -- a.py", "skipped by the upload; add --upload hidden.txt"),
        ("r job run --python 3.1 -- true", "3.9 or later"),
        ("r job run --image own --requirements r.txt -- true", "--python"),
        ("r job run --cache -- true", "--image"),
        ("run", "COMMAND"),
    ] {
        assert_has(&project.sh(script).fails(2), &[message]);
    }
    project.prints(&[("r job list; r files list", "")]);
    let manifest = project.sh("run --upload hidden.txt --requirements r.txt --dry-run -- a.py").ok();
    assert_has(&manifest, &["astral/uv:0.14.0-python3.", "nodeCache: {}"]);
}
