//! The forms of Python projects: extras and groups, a project above the working directory, and versions from Git.

use tests::process::assert_has;

use super::packages::Project;

const OPTIONAL: &str = r#"{ project; printf '[project.optional-dependencies]\nfast = ["alpha"]\n[dependency-groups]\nlab = ["beta"]\n'; } > pyproject.toml"#;

#[test]
fn extras_and_groups_are_installed_on_request() {
    let project = Project::new("uv-extras");
    let list = "sh -c 'alpha; beta; true' 2>&1 | grep '^[ab]' || true";
    let versions = r#"[__import__(name).__version__ for name in ("alpha", "beta")]"#;
    project.prints(&[
        (&format!("{OPTIONAL}; run --extra fast -- {list}"), "alpha 2.0"),
        (&format!("uv lock -q -P alpha==1.0; run --group lab -- {list}"), "beta 1.0"),
        (&format!(r#"executor 'upload=".", extra="fast", group=["lab"]' '{versions}'"#), "['1.0', '1.0']"),
        (
            "serve; publish origin alpha==1.0 beta==1.0; rm uv.lock; uv lock -q --default-index $I/origin; mv $WWW/origin $WWW/mirror
            r cron create nightly --schedule @yearly $FLAGS -e UV_DEFAULT_INDEX=$I/mirror --upload . --extra fast --group lab \
                -- sh -c 'alpha; beta' >&2
            r cron run nightly --follow; rm uv.lock",
            "alpha 1.0\nbeta 1.0",
        ),
    ]);
    for (script, code, message) in [
        ("run --extra absent -- true", 125, "`absent` is not defined"),
        ("py --group lab -- true", 125, "need a pyproject.toml"),
        ("script alpha > a.py; run --extra fast -- a.py", 125, "a.py has inline metadata"),
        ("run --extra 'fast --offline' -- true", 2, "expected a name from pyproject.toml"),
    ] {
        assert_has(&project.sh(&format!("{script} >&2")).fails(code), &[message]);
    }
}

#[test]
fn a_project_above_the_notebook_is_installed() {
    let project = Project::new("uv-above");
    // The package has the name of its project's directory, which Python could take for a namespace package.
    project
        .sh("mkdir -p lab/lab lab/notebooks; project alpha > lab/pyproject.toml; echo 'X = 7' > lab/lab/__init__.py")
        .ok();
    let values = r#"(__import__("alpha").__version__, __import__("lab").X)"#;
    project.prints(&[
        (&format!(r#"cd lab/notebooks; executor 'upload=".."' '{values}'"#), "('2.0', 7)"),
        (&format!("cd lab/notebooks; py --upload ${{PWD%/*}} -- python -c 'print(*{values})'"), "2.0 7"),
    ]);
    let inner =
        "mkdir lab/inner; cd lab/inner; project alpha==1.0 > pyproject.toml; py --upload .. -- alpha 2>/dev/null";
    project.prints(&[(inner, "alpha 1.0")]);
    let elsewhere = project.sh("py --upload lab --dry-run -- alpha");
    assert_has(&elsewhere.stderr, &["/work/lab/pyproject.toml is not installed", "UV_PROJECT=/work/lab"]);
    project.prints(&[("py --upload lab -e UV_PROJECT=/work/lab -- alpha 2>&1 | grep -v uploaded", "alpha 2.0")]);
}

#[test]
fn the_uploads_of_the_executor_are_neither_a_project_nor_wheels() {
    let script = r#"mkdir own; project absent > own/pyproject.toml; cp $TOOLS/beta-*.whl own; echo alpha > r.txt
        echo 'import alpha, os; print(os.readlink(alpha.__file__).split("/")[3])' > own/task.py
        py --upload own:.raftsman --upload r.txt --requirements r.txt -- python -u .raftsman/task.py"#;
    Project::new("uv-executor-files").prints(&[(script, "uv")]);
}

#[test]
fn a_project_that_takes_its_version_from_git_gets_a_placeholder() {
    let project = Project::new("uv-scm");
    // Like setuptools-scm, this backend fails without Git and without the variable.
    let script = r#"package; touch src/mine.py; echo '[tool.setuptools_scm]' >> pyproject.toml
        echo 'import os; open("version", "w").write(os.environ["SETUPTOOLS_SCM_PRETEND_VERSION_FOR_MINE"])' >> make_wheel.py
        run -- cat version"#;
    assert_has(&project.sh(script).ok(), &["mine is installed as version 0.0.0", "\n0.0.0"]);
    // hatch-vcs reads PKG-INFO instead, which must not stay among the task's files.
    let hatch = r#"echo '# hatch-vcs' >> pyproject.toml; echo 'open("version", "w").write(open("PKG-INFO").read())' >> make_wheel.py
        run -e SETUPTOOLS_SCM_PRETEND_VERSION_FOR_MINE=3.1 -- sh -c 'tail -n 1 version; test ! -e PKG-INFO'"#;
    project.prints(&[(hatch, "Version: 3.1")]);
}

#[test]
fn pip_installs_into_the_environment() {
    let project = Project::new("uv-pip");
    project.prints(&[
        ("py -- sh -c 'pip install -q alpha && python -c \"import alpha; alpha.main()\"'", "alpha 2.0"),
        ("echo alpha > r.txt; run --requirements r.txt -- sh -c 'python -m pip install -q --no-cache-dir beta && beta'", "beta 1.0"),
        ("python3 $TOOLS/make_wheel.py $TOOLS pip==9; echo pip > r.txt; run --requirements r.txt -- pip", "pip 9"),
    ]);
}

#[test]
fn opencv_without_its_library_gets_advice() {
    // An empty file hides the host's library, if it has one.
    let script = "python3 $TOOLS/make_wheel.py $TOOLS opencv_python==4; echo opencv-python > r.txt; touch libGL.so.1
        run -e LD_LIBRARY_PATH=/work --requirements r.txt -- true";
    assert_has(&Project::new("uv-opencv").sh(script).ok(), &["libGL.so.1", "depend on opencv-python-headless"]);
}
