//! Runs the whole control plane through seeded faults and workloads. See docs/internals/simulation.md.

mod campaign;
mod checkers;
mod cluster;
mod decision;
mod endpoints;
mod faults;
mod host;
mod object;
mod observe;
mod plan;
mod probe;
mod record;
mod run;
mod saved;
mod shrink;
mod stored;
mod timeline;
mod workload;

use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;

/// Run clusters in the deterministic simulation, and check their invariants
#[derive(Parser)]
enum Command {
    /// Run one seed, and shrink it if it fails
    Replay(campaign::Replay),
    /// Run consecutive seeds
    Run(campaign::Campaign),
    /// Print the numbered steps of a seed without running it
    Plan {
        seed: u64,
        /// Print it as JSON, with the objects that users create
        #[arg(long)]
        json: bool,
    },
    /// Run the queue checkers on records that `run --save` has written
    Recheck {
        #[arg(required = true)]
        files: Vec<PathBuf>,
    },
    /// Execute the plan on stdin, and write the report to stdout
    #[command(hide = true)]
    Inside {
        /// Write the record on a second line
        #[arg(long)]
        save: bool,
    },
}

fn main() -> ExitCode {
    if std::env::var_os("RAFTSMAN_BIN").is_none() {
        let program = std::env::current_exe().expect("a program knows its own path");
        // SAFETY: no other thread exists yet.
        unsafe { std::env::set_var("RAFTSMAN_BIN", program.with_file_name("")) };
    }
    let has_passed = match Command::parse() {
        Command::Replay(replay) => replay.run(),
        Command::Run(campaign) => campaign.run(),
        Command::Plan { seed, json: true } => {
            serde_json::to_writer(std::io::stdout(), &plan::Plan::generate(seed)).is_ok()
        }
        Command::Plan { seed, .. } => write!(std::io::stdout(), "{}", plan::Plan::generate(seed)).is_ok(),
        Command::Recheck { files } => files.iter().filter(|file| !saved::recheck(file)).count() == 0,
        Command::Inside { save } => inside(save).is_ok(),
    };
    if has_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn inside(save: bool) -> std::io::Result<()> {
    assert!(tests::sim::is_active(), "this command needs a simulation");
    // Otherwise a panic in one thread could leave the others waiting, or a checker without its input.
    let report_panic = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report_panic(panic);
        std::process::exit(101);
    }));
    let plan = serde_json::from_reader(std::io::stdin().lock())?;
    let (report, record) = run::run(&plan);
    let saved = save.then(|| saved::Saved::of(&record)).flatten().map(|it| serde_json::to_string(&it)).transpose()?;
    write!(std::io::stdout(), "{}\n{}", serde_json::to_string(&report)?, saved.unwrap_or_default())
}
