//! Runs the `sh` blocks of a page as one script, in an empty directory and with a home directory of its own.
//!
//! Each page gets a new `raftsman dev` cluster, unless it starts one itself. Pods run on the host's root directory.

use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;

use tests::cluster::{Cluster, EVICTION_HARD, IMAGE_ROOT};
use tests::peers::{peer, python};
use tests::process::{Ran, binary, top};
use tests::turn::{self, LIGHT};
use tests::uv::Uv;

use super::output::missing_line;
use super::page::{Block, Page};
use super::{assert_none, reading_order};

/// Names the command that failed, and stops whatever the page left running in the background.
const PRELUDE: &str = r#"trap 'echo "failed: $BASH_COMMAND"' ERR
trap 'kill $(jobs -p) 2>/dev/null || true; wait' EXIT
"#;
const TIMEOUT_SECONDS: &str = "400";
const PYTHON_FLAG: &str = "--python 3.13";
const EXECUTOR: &str = "raftsman.Executor(";
const ANY_PORT: &str = "127.0.0.1:0";
/// Each of these runs in a network namespace, where it starts its cluster as the quickstart does. The database listens on a
/// fixed port. MPI opens every interface that it finds, and fails if one disappears, as those of other tests do.
const ISOLATED: [&str; 2] = [DATABASE_GUIDE, MPI_GUIDE];
const DATABASE_GUIDE: &str = "docs/guides/database.md";
const MPI_GUIDE: &str = "docs/guides/mpi.md";
/// The `docker` suite runs this page on its cluster.
pub const FAILOVER_TUTORIAL: &str = "docs/tutorials/failover.md";

/// `configure` selects the Docker engine and the Compose project.
pub fn run_failover_tutorial(configure: impl FnOnce(&mut Command)) {
    assert_none(&run_with(&[&Page::read(FAILOVER_TUTORIAL)], ANY_PORT, |shell| configure(shell.current_dir(top()))));
}

/// Returns the page's problems. `listen_api` is for a cluster that the page starts.
fn run(page: &Page, listen_api: &str) -> Vec<String> {
    run_with(&[page], listen_api, |_| {})
}

/// Runs the pages one after the other, in one shell.
pub fn run_in_order(pages: &[Page]) -> Vec<String> {
    run_with(&pages.iter().collect::<Vec<_>>(), ANY_PORT, |_| {})
}

/// An `sh` block, and the file that receives its output.
struct Step<'a> {
    page: &'a Page,
    block: &'a Block,
    output: PathBuf,
}

impl Step<'_> {
    fn printed(&self) -> String {
        fs::read_to_string(&self.output).unwrap()
    }
}

fn run_with(pages: &[&Page], listen_api: &str, configure: impl FnOnce(&mut Command)) -> Vec<String> {
    let _turn = LIGHT.take();
    let directory = tempfile::tempdir().unwrap();
    let home = directory.path();
    let mut steps: Vec<Step<'_>> = Vec::new();
    for &page in pages {
        if page.scripts().next().is_none() {
            return vec![format!("{}: no `sh` block to run", page.path)];
        }
        for block in page.scripts() {
            let output = home.join(format!("{}.out", steps.len()));
            steps.push(Step { page, block, output });
        }
    }
    let redirected = steps.iter().map(|step| format!("exec >'{}' 2>&1\n{}", step.output.display(), step.block.text));
    let is_isolated = pages.iter().any(|page| ISOLATED.contains(&page.path.as_str()));
    let quickstart = Page::read("docs/quickstart.md").blocks.into_iter();
    let start = quickstart.filter(|block| is_isolated && block.section == "start-a-cluster" && block.language == "sh");
    let script: String = start.map(|block| block.text).chain(redirected).collect();
    // The host's Python and a directory of wheels stand in for uv's image and the package index.
    let uv = (script.contains(PYTHON_FLAG) || script.contains(EXECUTOR)).then(Uv::install);
    let script = uv.iter().fold(script, |script, uv| {
        script
            .replace(PYTHON_FLAG, &uv.flags())
            .replace(EXECUTOR, &format!("{EXECUTOR}flags={:?}.split(), ", uv.env_flags()))
    });
    fs::write(home.join("page.sh"), format!("{PRELUDE}{script}")).unwrap();

    let mut command = shell(home, listen_api, is_isolated);
    configure(&mut command);
    let starts_cluster = pages.iter().any(|page| page.path == FAILOVER_TUTORIAL || page.starts_cluster());
    let cluster = (!starts_cluster && !is_isolated).then(|| Cluster::start(&[]));
    if let Some(cluster) = &cluster {
        fs::create_dir_all(home.join(".local/state")).unwrap();
        std::os::unix::fs::symlink(cluster.data(), home.join(".local/state/raftsman")).unwrap();
        // Without the data directory, `raftsman image` would prefer that of an installed agent.
        command.env("KUBECONFIG", cluster.client().kubeconfig()).env("RAFTSMAN_DATA_DIR", cluster.data());
    }
    let ran = Ran::run(&mut command);

    let started = steps.iter().take_while(|step| step.output.exists()).count();
    assert!(started > 0, "{ran}");
    if ran.code != Some(0) || started < steps.len() {
        let last = &steps[started - 1];
        let place = format!("{}:{}", last.page.path, last.block.line);
        return vec![format!("{place}: the script ended with {:?}:\n{}", ran.code, last.printed())];
    }
    let mut problems = Vec::new();
    for &page in pages {
        problems.extend(page.blocks.iter().filter_map(|block| check(page, block, &steps)));
    }
    problems
}

fn check(page: &Page, block: &Block, steps: &[Step<'_>]) -> Option<String> {
    let above = steps.iter().rfind(|step| std::ptr::eq(step.page, page) && step.block.line < block.line);
    let problem = match (block.language.as_str(), above) {
        ("bash" | "shell", _) => "use `sh` for commands that run as a test, and `console` for others".to_owned(),
        ("text", None) => "a `text` block shows output, but no `sh` block is above it".to_owned(),
        ("text", Some(step)) => {
            let printed = step.printed();
            format!("{:?} is not in the output:\n{printed}", missing_line(&block.text, &printed)?)
        }
        _ => return None,
    };
    Some(format!("{}:{}: {problem}", page.path, block.line))
}

/// Inherits only `PATH` and `TMPDIR`, so that no example can reach the developer's own cluster.
fn shell(home: &Path, listen_api: &str, is_isolated: bool) -> Command {
    let tools =
        [binary("raftsman"), peer("kubectl"), peer("grpcurl"), python()].map(|tool| tool.parent().unwrap().to_owned());
    let inherited = std::env::var_os("PATH").unwrap();
    let path = std::env::join_paths(tools.into_iter().chain(std::env::split_paths(&inherited))).unwrap();
    fs::create_dir(home.join("work")).unwrap();
    let mut command = Command::new("timeout");
    command.args(["--kill-after=10", TIMEOUT_SECONDS]).args(is_isolated.then(|| top().join("scripts/netns.sh")));
    command.args(["bash", "-euo", "pipefail"]).arg(home.join("page.sh"));
    command.current_dir(home.join("work")).env_clear().env("PATH", path).env("HOME", home).env("TZ", "UTC");
    command.env("PYTHONPATH", top().join("python")).env("PYTHONDONTWRITEBYTECODE", "1");
    command.env("TMPDIR", std::env::temp_dir());
    command.envs([(IMAGE_ROOT, "*=/"), EVICTION_HARD]);
    command.envs([("RAFTSMAN_LISTEN_API", listen_api), ("RAFTSMAN_LISTEN_CLIENT", ANY_PORT)]);
    command
}

/// A tutorial that needs several machines has no `sh` block.
fn is_tested(page: &Page) -> bool {
    let has_script = page.scripts().next().is_some();
    page.path == "docs/concepts.md"
        || page.path.starts_with("docs/guides/")
        || (page.path.starts_with("docs/tutorials/") && has_script && page.path != FAILOVER_TUTORIAL)
}

#[test]
fn every_guide_and_tutorial_runs() {
    let only = std::env::var("RAFTSMAN_PAGE").unwrap_or_default();
    let mut pages = Page::all();
    pages.retain(|page| is_tested(page) && !reading_order::PAGES.contains(&page.path.as_str()));
    pages.retain(|page| page.path.contains(&only) && !ISOLATED.contains(&page.path.as_str()));
    assert!(
        !pages.is_empty(),
        "no page has {only:?} in its path; the first pages and the isolated ones have their own tests"
    );
    let problems: Vec<String> = std::thread::scope(|scope| {
        let threads: Vec<_> = pages.iter().map(|page| turn::spawn(scope, || run(page, ANY_PORT))).collect();
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    });
    assert_none(&problems);
}

#[test]
fn the_database_guide_runs() {
    assert_none(&run(&Page::read(DATABASE_GUIDE), ANY_PORT));
}

#[test]
fn the_mpi_guide_runs() {
    assert_none(&run(&Page::read(MPI_GUIDE), ANY_PORT));
}

#[test]
fn the_quickstart_shows_why_the_cluster_did_not_start() {
    let taken = TcpListener::bind(ANY_PORT).unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let mut page = Page::read("docs/quickstart.md");
    page.blocks.retain(|block| block.section == "start-a-cluster" && block.language != "console");
    let problems = run(&page, &address).concat();
    assert!(problems.contains("is not in the output") && problems.contains(&address), "{problems}");
}

#[test]
fn wrong_examples_are_found() {
    // The first line keeps the harness from starting a cluster.
    let start = "```sh\nraftsman dev --help\n```\n";
    for (rest, expected) in [
        ("```sh\nfalse | cat\n```\n```sh\ntrue\n```\n", "a.md:4: the script ended with Some(1)"),
        ("```sh\nexit 0\n```\n```sh\ntrue\n```\n", "a.md:4: the script ended with Some(0)"),
        ("```sh\necho a\n```\n```sh\necho b\n```\n```text\na\n```\n", "a.md:10: \"a\" is not in the output"),
        ("```bash\ntrue\n```\n", "a.md:4: use `sh`"),
    ] {
        let problems = run(&Page::parse("a.md", &format!("{start}{rest}")), ANY_PORT).concat();
        assert!(problems.starts_with(expected), "{rest}: {problems}");
    }
    assert_eq!(run(&Page::parse("a.md", "# Prose only"), ANY_PORT), ["a.md: no `sh` block to run"]);
}
