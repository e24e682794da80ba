//! `raftsman job attach`: returns to the terminal of a Job.

use std::io::{IsTerminal, stdin};

use api::advice::Command;
use api::meta::Object;
use exit_code::Failure;

use super::shell::{self, Left, Start};
use super::target::TargetArgs;
use super::task::Task;
use crate::connection::Connection;
use crate::interrupt;
use crate::job::command::pod_spec;
use crate::workload::delivery::report;

const AFTER_HELP: &str = "\
Waits until the task runs, and reconnects after a lost connection. Ctrl-P Ctrl-Q
detaches. The Job keeps running then, and also if you close the terminal.
Exits with the command's exit code, or with 120 if its Pod was stopped.

Examples:
  raftsman job run -dit --name dev --timeout 8h --image busybox -- sh
  raftsman job attach dev";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub struct AttachArgs {
    #[command(flatten)]
    target: TargetArgs,
    /// The container [default: the Pod's default container, else its first]
    #[arg(short, long, value_name = "NAME")]
    container: Option<String>,
    #[command(flatten)]
    connection: Connection,
}

pub async fn run(args: AttachArgs) -> Result<(), Failure> {
    let task = Task::find(&args.connection, &args.target, args.container.as_deref()).await?;
    check(&task)?;
    task.wait().await?;
    let opened = shell::open(&task, Start::Tail).await?;
    let container = opened.container.clone();
    report("raftsman", &format!("attached to {}; Ctrl-P Ctrl-Q detaches", task.label()));
    let how_to_return = shell::how_to_return(&task.job, task.index);
    let left = interrupt::guard(shell::relay(&task, opened, Start::Tail)).await;
    match left.map_err(|failure| failure.and(&how_to_return))? {
        Left::Detached => {
            report("raftsman", &format!("detached; {how_to_return}"));
            Ok(())
        }
        Left::Ended => interrupt::guard(container.ending(&task)).await,
        Left::Denied(failure) => Err(failure),
    }
}

fn check(task: &Task) -> Result<(), Failure> {
    let name = task.job.name();
    let mut containers =
        pod_spec(&task.job).into_iter().flat_map(|pod| pod.containers.iter().chain(&pod.init_containers));
    let container = containers.find(|container| container.name == task.container_name);
    let exec = Command::new("raftsman job exec").arg(name).option("--index", task.index);
    let Some(container) = container.filter(|container| container.stdin && container.tty) else {
        let logs = Command::new("raftsman job logs -f").arg(name);
        let shell = exec.words("-it -- sh");
        return Err(Failure::Failed(format!(
            "Job {name} has no terminal, because it was not started with -it; follow it with {logs}, or open a shell in it \
             with {shell}"
        )));
    };
    if !stdin().is_terminal() {
        let pipe = exec.words("-i -- COMMAND");
        return Err(Failure::Usage(format!("attaching needs a terminal on stdin; for piped input, use {pipe}")));
    }
    if container.stdin_once {
        let effect = "detaching or a lost connection ends its input for good, and hangs up its terminal";
        report("Warning", &format!("container {} has stdinOnce, so {effect}", container.name));
    }
    Ok(())
}
