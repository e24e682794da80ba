//! Checkpoints and executor results during an upgrade.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use tests::cluster::Client;
use tests::members::Members;
use tests::patience::{seconds, until_ok};
use tests::peers::python;
use tests::process::{Ran, binary, top};

/// Fails after its first step, and succeeds after its second.
const TRAIN: &str =
    "echo step >> state/steps; cp state/steps out/steps; echo row >> out/rows; [ $(wc -l < state/steps) = 2 ]";

/// Call 1 raises unless `FIXED` is set. Each result tells which attempt has computed it.
const CALLS: &str = r#"
import os, sys, raftsman
def call(number):
    return number, os.environ["FIXED"] if number else os.environ.get("FIXED", "old")
with raftsman.Executor(image="any", env={"PATH": os.path.dirname(sys.executable)}) as pool:
    futures = pool.attach("calls") if sys.argv[1:] else pool.submit_many(call, [0, 1], chunksize=2, name="calls")
    print([future.result() if future.exception() is None else "raised" for future in futures])
"#;

/// What the agent of the old release stores.
#[derive(Clone, Copy, PartialEq)]
pub enum Checkpoint {
    WithCollectedFiles,
    /// The results must then say that they may be incomplete.
    OnlyItsDirectory,
}

pub struct Runs {
    directory: PathBuf,
    client: Client,
}

impl Runs {
    /// The old release and its Python package leave Jobs that have failed halfway. Without one, this build stands in.
    pub fn before(members: &Members, release: Option<PathBuf>) -> Runs {
        let runs = Runs { directory: members.folder().join("runs"), client: members.admin(0, "default") };
        fs::create_dir(&runs.directory).unwrap();
        fs::write(runs.directory.join("train.sh"), TRAIN).unwrap();
        let old = release.clone().unwrap_or_else(|| binary("raftsman"));
        for name in ["early", "late"] {
            let line = format!(
                "job run -d --name {name} --image any --upload train.sh --checkpoint state/ --collect out/ -- sh train.sh"
            );
            until_ok(|| Ran::run(runs.command(&old).args(line.split(' '))));
            runs.client.wait_for_job(name, "Failed", seconds(90));
        }
        let package = release.map_or_else(|| top().join("python"), |release| runs.package_of(&release));
        assert_eq!(runs.python(&old, &package, &[]), "[(0, 'old'), 'raised']\n");
        runs
    }

    pub fn retry_calls(&self) {
        self.raftsman("job retry calls --env FIXED=new").ok();
        let results = self.python(&binary("raftsman"), &top().join("python"), &["attach"]);
        assert_eq!(results, "[(0, 'old'), (1, 'new')]\n");
    }

    pub fn resume(&self, name: &str, checkpoint: Checkpoint) {
        self.raftsman(&format!("job retry {name}")).ok();
        self.client.wait_for_job(&format!("{name}-r1"), "Complete", seconds(90));
        let download = self.raftsman(&format!("job download {name}"));
        let read = |file| fs::read_to_string(self.directory.join(name).join("out").join(file)).unwrap();
        let is_incomplete = checkpoint == Checkpoint::OnlyItsDirectory;
        assert_eq!(["steps", "rows"].map(read), ["step\nstep\n", if is_incomplete { "row\n" } else { "row\nrow\n" }]);
        assert_eq!(download.stderr.contains("may be incomplete"), is_incomplete, "{download}");
    }

    /// The released binaries are in a directory that is named after their commit.
    fn package_of(&self, old: &Path) -> PathBuf {
        let archive = self.directory.join("python.tar");
        let mut git = Command::new("git");
        git.current_dir(top()).args(["archive", "--output"]).arg(&archive);
        Ran::run(git.arg(old.parent().unwrap().file_name().unwrap()).arg("python/raftsman")).ok();
        Ran::run(Command::new("tar").arg("-xf").arg(&archive).current_dir(&self.directory)).ok();
        self.directory.join("python")
    }

    fn python(&self, executable: &Path, package: &Path, args: &[&str]) -> String {
        let mut command = self.command(&python());
        command.env("RAFTSMAN_EXECUTABLE", executable).env("PYTHONPATH", package);
        Ran::run(command.args(["-c", CALLS]).args(args)).ok()
    }

    pub fn raftsman(&self, line: &str) -> Ran {
        Ran::run(self.command(&binary("raftsman")).args(line.split(' ')))
    }

    fn command(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        command.env("RAFTSMAN_KUBECONFIG", self.client.kubeconfig()).env("XDG_CACHE_HOME", &self.directory);
        command.current_dir(&self.directory);
        command
    }
}
