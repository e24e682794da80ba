//! The commands outside the simulation, which start one simulation for each run of a plan.

use std::fs::{self, File};
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use std::{fmt, io, thread};

use ::tests::process::binary;
use ::tests::sim::{self, Summary};
use clap::Args;
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;

use crate::checkers::coverage::Coverage;
use crate::checkers::queues;
use crate::plan::{FIRST_HALF_FAULT_SEED, FIRST_PIPELINE_SEED, FIRST_QUEUE_SEED, Family, Plan};
use crate::record::Violation;
use crate::run::{Counts, Report};
use crate::shrink::{groups, shrink};

const VIOLATIONS_SHOWN: usize = 10;
/// The first seed of each range.
const RANGES: [u64; 4] = [0, FIRST_QUEUE_SEED, FIRST_PIPELINE_SEED, FIRST_HALF_FAULT_SEED];
const RANGE_LENGTH: u64 = FIRST_QUEUE_SEED;

#[derive(Args)]
pub struct Replay {
    seed: u64,
    /// Run only the steps with these indices, and do not shrink
    #[arg(long, value_delimiter = ',', num_args = 0..)]
    steps: Option<Vec<usize>>,
    /// Do not shrink a failure
    #[arg(long)]
    no_shrink: bool,
    /// The most runs to spend on shrinking
    #[arg(long, default_value_t = 40)]
    shrink_runs: usize,
    /// Print the whole timeline and the checkers' counts, also if the seed passes
    #[arg(long)]
    timeline: bool,
    /// Run it twice, and compare the traces
    #[arg(long)]
    twice: bool,
}

#[derive(Args)]
pub struct Campaign {
    /// The first seed. Those from 1000000 on stress queues
    #[arg(long, default_value_t = 1)]
    from: u64,
    /// Take seeds from every range in turn, starting this far into each
    #[arg(long, conflicts_with = "from")]
    offset: Option<u64>,
    /// The number of seeds [default: unlimited]
    #[arg(long)]
    count: Option<u64>,
    /// Run these seeds too, after --count others
    #[arg(long, value_name = "SEEDS", value_delimiter = ',', requires = "count")]
    also: Vec<u64>,
    /// Start no seed after this many minutes
    #[arg(long)]
    minutes: Option<u64>,
    /// The number of simulations at a time
    #[arg(long, default_value_t = thread::available_parallelism().unwrap_or(NonZeroUsize::MIN))]
    jobs: NonZeroUsize,
    /// Run the first N seeds twice, and compare their traces
    #[arg(long, value_name = "N", default_value_t = 0)]
    twice: u64,
    /// Start no seed after a failure
    #[arg(long)]
    fail_fast: bool,
    /// Write each seed's timeline, and its record for `recheck`, to this directory
    #[arg(long, value_name = "DIR")]
    save: Option<PathBuf>,
}

struct Outcome {
    seed: u64,
    summary: Summary,
    report: Report,
}

impl Outcome {
    fn of(plan: &Plan, save: Option<&Path>) -> Outcome {
        let (report, stderr) = simulate(plan, save).expect("the simulation can be started and saved");
        let summary = Summary::parse(&stderr).unwrap_or(Summary { trace: "none".into(), simulated: Duration::ZERO });
        let mut outcome = Outcome { seed: plan.seed, summary, report: Report::default() };
        match report {
            Some(report) => outcome.report = report,
            None => outcome.fail("harness", stderr.trim().to_owned()),
        }
        outcome
    }

    fn checked(plan: &Plan, twice: bool, save: Option<&Path>) -> Outcome {
        let mut outcome = Outcome::of(plan, save);
        if let Some(second) = twice.then(|| Outcome::of(plan, save)).filter(|second| second.summary != outcome.summary)
        {
            outcome.fail("determinism", format!("a second run has the trace {}", second.summary.trace));
        }
        outcome
    }

    fn fail(&mut self, checker: &str, message: String) {
        let (checker, object) = (checker.to_owned(), "the simulation".to_owned());
        self.report.violations.push(Violation { checker, at: Duration::ZERO, object, message });
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Outcome { seed, summary: Summary { trace, simulated }, report } = self;
        let faults: u64 = report.faults.values().sum();
        write!(f, "seed {seed}: trace {trace}, {} s, {faults} faults: ", simulated.as_secs())?;
        match report.violations.first() {
            Some(first) => write!(f, "FAILED (1 of {}) {first}", report.violations.len())?,
            None => write!(f, "ok")?,
        }
        let names = match Family::of(*seed) {
            _ if report.checked.is_empty() => return Ok(()),
            Family::General => return Ok(()),
            Family::Queues => ["quotas", "placement", "usage"].into_iter().chain(queues::names()).collect(),
            Family::Pipelines => crate::checkers::OF_PIPELINE_SEEDS.to_vec(),
        };
        let count = |name: &str| {
            let (checked, failed) =
                (report.checked.get(name)?, report.violations.iter().filter(|it| it.checker == name).count());
            Some(if failed > 0 { format!("{name} {checked} ({failed} failed)") } else { format!("{name} {checked}") })
        };
        write!(f, "\n  checked: {}", Vec::from_iter(names.into_iter().filter_map(count)).join(", "))
    }
}

/// Returns the report, unless the simulation has crashed or hung, and its stderr.
fn simulate(plan: &Plan, save: Option<&Path>) -> io::Result<(Option<Report>, String)> {
    let directory = tempfile::tempdir()?;
    let [stdin, stdout, stderr] = ["stdin", "stdout", "stderr"].map(|name| directory.path().join(name));
    fs::write(&stdin, serde_json::to_vec(plan)?)?;
    let mut command = sim::command(plan.seed, &std::env::current_exe()?);
    command.arg("inside").stdin(File::open(stdin)?).stdout(File::create(&stdout)?).stderr(File::create(&stderr)?);
    let status = command.args(save.map(|_| "--save")).status()?;
    let output = fs::read_to_string(stdout)?;
    let (report, record) = output.split_once('\n').unwrap_or_default();
    let report = serde_json::from_str::<Report>(report).ok().filter(|_| status.success());
    if let Some((directory, report)) = save.zip(report.as_ref()) {
        fs::create_dir_all(directory)?;
        fs::write(directory.join(format!("{}.timeline", plan.seed)), report.timeline.join("\n"))?;
        if !record.is_empty() {
            fs::write(directory.join(format!("{}.json", plan.seed)), record)?;
        }
    }
    Ok((report, format!("ended with {status}\n{}", fs::read_to_string(stderr)?)))
}

fn cpu_seconds() -> f64 {
    let usage = getrusage(UsageWho::RUSAGE_CHILDREN).expect("the arguments are valid");
    (usage.user_time() + usage.system_time()).num_milliseconds() as f64 / 1000.0
}

/// A seed replays only with the same build, so the hint names the profile, which is the executable's directory.
fn print_replay_hint(seed: u64, flags: &str) {
    let profile = if binary("raftsman").ends_with("sim/raftsman") { " PROFILE=sim" } else { "" };
    println!("to replay: make sim SEED={seed}{profile}{flags}\nRAFTSMAN_SIM_LOGS=DIR saves the daemons' logs");
}

impl Replay {
    /// Returns whether the seed passes.
    pub fn run(&self) -> bool {
        let plan = Plan::generate(self.seed);
        if let Some(step) = self.steps.iter().flatten().find(|step| **step >= plan.steps.len()) {
            eprintln!("--steps: step {step} not found; `sim-seeds plan {}` lists the steps", self.seed);
            return false;
        }
        println!("{:?}", plan.settings);
        let chosen = self.steps.as_ref().map_or_else(|| plan.clone(), |steps| plan.only(steps));
        let mut outcome = Outcome::checked(&chosen, self.twice, None);
        if self.timeline {
            println!("{}", outcome.report.timeline.join("\n"));
            print!("{}", Coverage::of([(self.seed, &outcome.report)]));
        }
        println!("{outcome}");
        outcome.report.violations.iter().take(VIOLATIONS_SHOWN).skip(1).for_each(|violation| println!("  {violation}"));
        let Some(first) = outcome.report.violations.first().cloned() else { return true };
        // Further runs would overwrite these files.
        let saves_files =
            ["RAFTSMAN_SIM_LOGS", "RAFTSMAN_SIM_TRACE"].iter().any(|name| std::env::var_os(name).is_some());
        if self.no_shrink || saves_files || self.steps.is_some() || matches!(&*first.checker, "harness" | "determinism")
        {
            return false;
        }
        println!("shrinking {} steps in at most {} runs", plan.steps.len(), self.shrink_runs);
        let kept = shrink(plan.steps.len(), &groups(&plan, &first.to_string()), self.shrink_runs, |kept| {
            let smaller = Outcome::of(&plan.only(kept), None);
            let fails = smaller.report.violations.first().is_some_and(|violation| violation.checker == first.checker);
            if fails {
                println!("  still fails with {} steps", kept.len());
                outcome = smaller;
            }
            fails
        });
        let steps = kept.iter().map(usize::to_string).collect::<Vec<_>>().join(",");
        println!("{}\n{outcome}", outcome.report.timeline.join("\n"));
        print_replay_hint(self.seed, &format!(" FLAGS='--timeline --steps {steps}'"));
        false
    }
}

impl Campaign {
    /// The seed that starts in this place, counted from 0, unless the campaign has fewer.
    fn seed(&self, index: u64) -> Option<u64> {
        if let Some(beyond) = self.count.and_then(|count| index.checked_sub(count)) {
            return self.also.get(beyond as usize).copied();
        }
        let Some(offset) = self.offset else { return Some(self.from.wrapping_add(index)) };
        let ranges = RANGES.len() as u64;
        Some(RANGES[(index % ranges) as usize] + offset.wrapping_add(index / ranges) % RANGE_LENGTH)
    }

    /// Returns whether at least one seed ran, all passed, and no checker went without cases in a long campaign.
    pub fn run(&self) -> bool {
        let (next, has_failed, started) = (AtomicU64::new(0), AtomicBool::new(false), Instant::now());
        let run_next = || {
            let index = next.fetch_add(1, Ordering::SeqCst);
            let seed = self.seed(index)?;
            let is_over = self.minutes.is_some_and(|minutes| started.elapsed().as_secs() / 60 >= minutes)
                || (self.fail_fast && has_failed.load(Ordering::SeqCst));
            let plan = (!is_over).then(|| Plan::generate(seed))?;
            let outcome = Outcome::checked(&plan, index < self.twice, self.save.as_deref());
            has_failed.fetch_or(!outcome.report.violations.is_empty(), Ordering::SeqCst);
            println!("{outcome}");
            Some(outcome)
        };
        let outcomes: Vec<Outcome> = thread::scope(|threads| {
            let work = || Vec::from_iter(std::iter::from_fn(run_next));
            let workers: Vec<_> = (0..self.jobs.get()).map(|_| threads.spawn(work)).collect();
            workers.into_iter().flat_map(|worker| worker.join().expect("a worker does not panic")).collect()
        });
        let coverage = Coverage::of(outcomes.iter().map(|outcome| (outcome.seed, &outcome.report)));
        summarize(&outcomes, &coverage);
        let unused = coverage.unused_checkers();
        if !unused.is_empty() {
            println!("FAILED: these checkers judged no case: {}", unused.join(", "));
        }
        !outcomes.is_empty() && unused.is_empty() && !has_failed.into_inner()
    }
}

fn summarize(outcomes: &[Outcome], coverage: &Coverage) {
    let table = |title: &str, counts: fn(&Report) -> &Counts| {
        let mut sums = Counts::new();
        for (name, count) in outcomes.iter().flat_map(|outcome| counts(&outcome.report)) {
            *sums.entry(name.clone()).or_default() += count;
        }
        println!("\n{:9} {title}", sums.values().sum::<u64>());
        sums.iter().for_each(|(name, count)| println!("{count:9}   {name}"));
    };
    table("faults", |report| &report.faults);
    table("effects", |report| &report.effects);
    print!("\n{coverage}");
    let simulated: Duration = outcomes.iter().map(|outcome| outcome.summary.simulated).sum();
    println!("\n{} seeds, {} simulated seconds, {:.1} CPU seconds", outcomes.len(), simulated.as_secs(), cpu_seconds());
    let failed = outcomes.iter().filter(|outcome| !outcome.report.violations.is_empty());
    let mut failed: Vec<u64> = failed.map(|outcome| outcome.seed).collect();
    failed.sort_unstable();
    println!("failing seeds: {failed:?}");
    if let Some(seed) = failed.first() {
        print_replay_hint(*seed, "");
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use crate::Command;

    fn seeds(flags: &str) -> Result<Vec<u64>, clap::Error> {
        let words = ["sim-seeds", "run"].into_iter().chain(flags.split(' '));
        let Command::Run(campaign) = Command::try_parse_from(words)? else { panic!("`run` is a campaign") };
        Ok((0..).map_while(|index| campaign.seed(index)).collect())
    }

    #[test]
    fn an_offset_takes_from_every_range_in_turn_and_stays_inside_it() {
        assert_eq!(seeds("--offset=70 --count=5").expect("valid flags"), [70, 1_000_070, 2_000_070, 3_000_070, 71]);
        let last = seeds("--offset=999999 --count=6").expect("valid flags");
        assert_eq!(last, [999_999, 1_999_999, 2_999_999, 3_999_999, 0, 1_000_000]);
    }

    #[test]
    fn a_first_seed_gives_consecutive_ones_and_excludes_an_offset() {
        assert_eq!(seeds("--from=5 --count=2 --also=9").expect("valid flags"), [5, 6, 9]);
        assert!(seeds("--from=5 --offset=7 --count=1").is_err());
    }
}
