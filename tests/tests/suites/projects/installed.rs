//! A tenant at a laptop. `make test-clients` lists virtual environments with the client in `RAFTSMAN_INSTALLED`.

use std::path::PathBuf;
use std::process::Command;
use std::{env, fs};

use tempfile::TempDir;
use tests::cluster::Daemon;
use tests::patience::{eventually, seconds, until_ok, wait_for_text};
use tests::peers::python;
use tests::process::{Ran, assert_has, binary, text, top};
use tests::team::Team;
use tests::turn::HEAVY;
use tests::uv::Uv;

const TRAIN: &str = r#"
import os, pathlib, time

def train(rate, example="pool"):
    gate = pathlib.Path(os.environ["GATE"])
    (gate / f"{example}.started").touch()
    while not (gate / "killed").exists():
        time.sleep(0.1)
    return rate * 2

if __name__ == "__main__":
    pathlib.Path("results/score").write_text(f"{train(float(os.environ['LR']), 'sweep')} {os.environ['SEED']}")
"#;
const POOL: &str = r#"
import sys, raftsman
from train import train

with raftsman.Executor(upload=".", cpu=2, memory="4Gi", flags=sys.argv[1:]) as pool:
    print(list(pool.map(train, [0.1, 0.01, 0.001])))
"#;

/// `None` stands for the debug executable and `python/`.
fn environments() -> Vec<Option<PathBuf>> {
    env::var_os("RAFTSMAN_INSTALLED").map_or(vec![None], |list| env::split_paths(&list).map(Some).collect())
}

struct Laptop {
    /// Tasks see it too, because their image is the host's root.
    home: TempDir,
    environment: Option<PathBuf>,
}

impl Laptop {
    fn new(team: &Team, environment: Option<PathBuf>) -> Laptop {
        let laptop = Laptop { home: tempfile::tempdir().unwrap(), environment };
        // On macOS, /tmp and $TMPDIR are behind symlinks.
        for name in ["project", "tmp"] {
            fs::create_dir_all(laptop.path("private").join(name)).unwrap();
            std::os::unix::fs::symlink(format!("private/{name}"), laptop.path(name)).unwrap();
        }
        let add = format!("user add ann -n ann --role edit --out {}", text(&laptop.path("kubeconfig")));
        laptop.as_admin(team, &add).ok();
        laptop
    }

    fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    /// The environment is not activated, and the limit of open files is that of macOS.
    fn command(&self, program: &str, words: &str) -> Command {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", r#"ulimit -n 256 && exec "$@""#, "sh"]).env_clear().current_dir(self.path("project"));
        command.envs(
            [("HOME", ""), ("TMPDIR", "tmp"), ("KUBECONFIG", "kubeconfig")].map(|(name, it)| (name, self.path(it))),
        );
        match &self.environment {
            Some(environment) => command.arg(environment.join("bin").join(program)),
            None if program == "raftsman" => command.arg(binary(program)),
            None => command
                .arg(python())
                .env("PYTHONPATH", top().join("python"))
                .env("RAFTSMAN_EXECUTABLE", binary("raftsman")),
        };
        command.args(words.split(' '));
        command
    }

    fn as_admin(&self, team: &Team, words: &str) -> Ran {
        fs::copy(team.admin().kubeconfig(), self.path("admin")).unwrap();
        Ran::run(self.command("raftsman", words).env("KUBECONFIG", self.path("admin")))
    }

    /// Returns when a task has created `NAME.started`.
    fn start(&self, name: &str, command: Command) -> Daemon {
        let mut process = Daemon::launch(self.home.path(), name, command);
        eventually(seconds(180), || {
            assert!(process.ended().is_none(), "{}", process.log());
            self.path(&format!("{name}.started")).metadata().map_err(|_| process.log())
        });
        process
    }
}

#[track_caller]
fn succeeds(mut process: Daemon) {
    let status = eventually(seconds(300), || process.ended().ok_or_else(|| process.log()));
    assert!(status.success(), "{}", process.log());
}

#[test]
fn a_sweep_and_an_executor_survive_a_killed_server() {
    let (_turn, uv) = (HEAVY.take(), Uv::install());
    for environment in environments() {
        let mut team = Team::start();
        for (server, node) in [("b", "n1"), ("c", "n2")] {
            team.join_server(server, &[]);
            team.join_agent(node, &[]);
        }
        let laptop = Laptop::new(&team, environment);
        for line in ["status", "node list", "certificate list"] {
            assert_has(&until_ok(|| laptop.as_admin(&team, &format!("{line} -o json"))), &["n2"]);
        }
        for line in ["member list", "key list", "node drain n2", "node uncordon n2"] {
            laptop.as_admin(&team, line).ok();
        }
        fs::write(laptop.path("project/train.py"), TRAIN).unwrap();
        fs::write(laptop.path("project/pool.py"), POOL).unwrap();
        let flags = format!("{} --env=GATE={}", uv.env_flags(), text(laptop.home.path()));
        let sweep = format!(
            "job run --name sweep {flags} --python {} --upload . --collect results/ --each LR=0.1,0.01 --each SEED=1..5 -- train.py",
            uv.version
        );
        let pool = laptop.start("pool", laptop.command("python", &format!("-B pool.py {flags}")));
        let sweep = laptop.start("sweep", laptop.command("raftsman", &sweep));

        team.kill("a");
        fs::write(laptop.path("killed"), "").unwrap();
        succeeds(pool);
        succeeds(sweep);
        assert_eq!(laptop.read("pool.stdout"), "[0.2, 0.02, 0.002]\n");
        Ran::run(&mut laptop.command("raftsman", "job download sweep ../../tmp/sweep")).ok();
        for index in 0..10 {
            let expected = format!("{} {}", ["0.2", "0.02"][index / 5], index % 5 + 1);
            assert_eq!(laptop.read(&format!("tmp/sweep/{index}/results/score")), expected);
        }
    }
}

#[test]
fn logs_resume_after_the_laptop_has_slept() {
    let mut team = Team::start();
    team.join_agent("n1", &[]);
    let laptop = Laptop::new(&team, environments().remove(0));
    let mut command = laptop.command("raftsman", "job run --name night --image any -- sh -c");
    let script =
        "cd $0; touch run.started; echo 0; for n in 1 2; do until [ -e $n ]; do sleep 0.1; done; echo $n; done";
    command.arg(script).arg(laptop.home.path());
    let run = laptop.start("run", command);
    // The Job outlasts the first sleep, and ends during the second.
    for (printed, next, check) in [("0", "1", "job logs night"), ("1", "2", "job watch night")] {
        wait_for_text(&[printed], || laptop.read("run.stdout"));
        run.signal(libc::SIGSTOP);
        // This drops the connection sooner than the server's keepalive would.
        team.restart("a");
        fs::write(laptop.path(next), "").unwrap();
        until_ok(|| Ran::run(&mut laptop.command("raftsman", check)));
        run.signal(libc::SIGCONT);
    }
    succeeds(run);
    assert_eq!(laptop.read("run.stdout"), "0\n1\n2\n");
}
