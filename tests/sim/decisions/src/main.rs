//! Simulates the decisions about Jobs in one process and one thread. See docs/internals/decision-simulator.md.
//!
//! ```text
//!  seed --> plan --> API server, controllers, schedulers and agents over a store in memory --> history --> checkers
//! ```

mod actions;
mod campaign;
mod checkers;
mod child;
mod cluster;
mod coverage;
mod events;
mod generate;
mod history;
mod host;
mod manifests;
mod network;
mod plan;
mod run;
mod shrink;
mod state;
mod store;
mod timeline;

use std::io;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Parser};

use crate::plan::Plan;

/// Simulates admission, scheduling and the Job controller in one process
#[derive(Parser)]
enum Command {
    /// Run many seeds
    Run(campaign::Campaign),
    /// Run one seed or saved plan, and shrink it if it fails
    Replay(Replay),
    /// Run the plan on standard input in this process, and print the report as JSON
    #[command(hide = true)]
    Execute {
        directory: PathBuf,
        #[arg(long)]
        timeline: bool,
    },
}

#[derive(Args)]
struct Replay {
    /// A seed, or a file that --save has written
    seed_or_plan: String,
    /// Print every step, change and decision
    #[arg(long)]
    timeline: bool,
    /// Keep a failing plan as it is
    #[arg(long)]
    no_shrink: bool,
    /// Write the plan to this file
    #[arg(long, value_name = "FILE")]
    save: Option<PathBuf>,
}

impl Replay {
    fn plan(&self) -> io::Result<Plan> {
        if let Ok(seed) = self.seed_or_plan.parse() {
            return Ok(generate::plan(seed));
        }
        let read = || -> io::Result<Plan> { Ok(serde_json::from_slice(&std::fs::read(&self.seed_or_plan)?)?) };
        read().map_err(|error| io::Error::other(format!("{} is neither a seed nor a plan: {error}", self.seed_or_plan)))
    }

    /// Returns whether the run has passed.
    fn run(self) -> io::Result<bool> {
        let mut plan = self.plan()?;
        if !self.no_shrink
            && let Some(first) = child::execute(&plan, false)?.violations.first()
        {
            plan = shrink::shrink(plan, |plan| {
                Ok(child::execute(plan, false)?.violations.iter().any(|violation| violation.checker == first.checker))
            })?;
        }
        if let Some(path) = &self.save {
            std::fs::write(path, serde_json::to_string_pretty(&plan)? + "\n")?;
        }
        let report = child::execute(&plan, self.timeline)?;
        if self.timeline {
            println!("nodes {:?}, latency {} ms", plan.node_cpus, plan.latency_ms);
            plan.queues.iter().for_each(|queue| println!("{queue:?}"));
            plan.resource_quotas.iter().for_each(|quota| println!("{quota:?}"));
            report.timeline.iter().for_each(|line| println!("{line}"));
        }
        report.violations.iter().for_each(|violation| println!("FAILED {violation}"));
        println!("{} steps, {} violations, digest {:016x}", plan.steps.len(), report.violations.len(), report.digest);
        Ok(report.violations.is_empty())
    }
}

fn execute(directory: &std::path::Path, with_timeline: bool) -> io::Result<bool> {
    let plan = serde_json::from_reader(io::stdin().lock())?;
    println!("{}", serde_json::to_string(&run::execute(plan, directory, with_timeline))?);
    Ok(true)
}

fn main() -> ExitCode {
    let result = match Command::parse() {
        Command::Run(campaign) => campaign.run(),
        Command::Replay(replay) => replay.run(),
        Command::Execute { directory, timeline } => execute(&directory, timeline),
    };
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("sim-decisions: {error}");
            ExitCode::from(2)
        }
    }
}
