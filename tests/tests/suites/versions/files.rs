//! Uploads and results during an upgrade.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use tests::cluster::Client;
use tests::members::Members;
use tests::patience::{seconds, until_ok};
use tests::process::{Ran, binary};

use super::old_binary;

const WORKLOAD: &str = "--image any --upload task.sh --collect out -- sh task.sh";

pub struct Project {
    directory: PathBuf,
    /// At the first and at the last server to be upgraded.
    clients: [Client; 2],
}

impl Project {
    /// The old release runs an array, of which index 1 fails.
    pub fn before(members: &Members) -> Project {
        let clients = [0, 2].map(|server| members.admin(server, "default"));
        let project = Project { directory: members.folder().join("project"), clients };
        fs::create_dir(&project.directory).unwrap();
        fs::write(project.directory.join("task.sh"), "echo old > out; exit $JOB_COMPLETION_INDEX").unwrap();
        for line in ["job run -d --name sweep --array 2", "cron create yearly --schedule @yearly"] {
            until_ok(|| project.run_with(old_binary(), 0, &format!("{line} {WORKLOAD}")));
        }
        project.clients[0].wait_for_job("sweep", "Failed", seconds(90));
        project
    }

    pub fn while_mixed(&self) {
        fs::write(self.directory.join("task.sh"), "echo new > out").unwrap();
        for server in 0..2 {
            self.assert_checkpoints_work(server);
            self.run(server, &format!("job run --name mixed-{server} {WORKLOAD}")).ok();
        }
    }

    pub fn after(&self) {
        until_ok(|| self.run(1, "job retry sweep --upload task.sh"));
        self.clients[0].wait_for_job("sweep-r1", "Complete", seconds(90));
        for job in ["sweep", "mixed-0", "mixed-1"] {
            self.run(1, &format!("job download {job}")).ok();
        }
        let read = |task| fs::read_to_string(self.directory.join(task).join("out")).unwrap();
        assert_eq!(["sweep/0", "sweep/1", "mixed-0", "mixed-1"].map(read), ["old\n", "new\n", "new\n", "new\n"]);
        self.run(1, "job run --cache --each A=/cache --image any -- touch $(A)/file").ok();
        self.assert_checkpoints_work(1);
        until_ok(|| self.run(0, "member list --check"));
    }

    /// With the old and the new client. The task succeeds only if it is continued from its checkpoint.
    fn assert_checkpoints_work(&self, server: usize) {
        let script = "[ -d /cache ] && cat state/saved && exit; echo $WORD > state/saved; exit 85";
        fs::write(self.directory.join("slice.sh"), script).unwrap();
        let line = "job run --each WORD=resumed --cache --checkpoint state --checkpoint-exit-code 85 --image any \
                    --upload slice.sh -- sh slice.sh";
        for program in [old_binary(), binary("raftsman")] {
            self.run_with(program, server, line).ok();
        }
    }

    fn run(&self, server: usize, line: &str) -> Ran {
        self.run_with(binary("raftsman"), server, line)
    }

    fn run_with(&self, program: PathBuf, server: usize, line: &str) -> Ran {
        let mut command = Command::new(program);
        command.env("RAFTSMAN_KUBECONFIG", self.clients[server].kubeconfig()).env("XDG_CACHE_HOME", &self.directory);
        Ran::run(command.args(line.split(' ')).current_dir(&self.directory))
    }
}
