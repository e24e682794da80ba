//! Runs many seeds, and sums up what they have covered.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Args;
use parking_lot::Mutex;

use crate::checkers::Violation;
use crate::coverage::{self, Pair};
use crate::run::Report;
use crate::{child, generate};

#[derive(Clone, Debug, Args)]
pub struct Campaign {
    /// The first seed
    #[arg(long, default_value_t = 1)]
    from: u64,
    /// The most seeds to run
    #[arg(long, default_value_t = u64::MAX)]
    count: u64,
    /// Start no seed after this many minutes
    #[arg(long, default_value_t = 60)]
    minutes: u64,
    /// Seeds that run at once [default: the number of CPUs]
    #[arg(long)]
    jobs: Option<usize>,
    /// Run each seed twice, and fail if the histories differ
    #[arg(long)]
    twice: bool,
    /// Stop at the first failure
    #[arg(long)]
    fail_fast: bool,
}

#[derive(Default)]
struct Totals {
    started: u64,
    failed: u64,
    simulated_seconds: u64,
    preemptions: usize,
    pairs: BTreeSet<Pair>,
}

impl Campaign {
    /// Returns whether all seeds have passed.
    pub fn run(self) -> io::Result<bool> {
        let totals = Arc::<Mutex<Totals>>::default();
        let began = Instant::now();
        let jobs = self.jobs.map_or_else(|| std::thread::available_parallelism().map(usize::from), Ok)?;
        let start_worker = |_| {
            let campaign = self.clone();
            let totals = totals.clone();
            threads::start("campaign", move || campaign.work(&totals, began))
        };
        for worker in (0..jobs).map(start_worker).collect::<io::Result<Vec<_>>>()? {
            worker.join().expect("a worker does not panic")?;
        }
        let totals = totals.lock();
        print_summary(&totals, self.from);
        Ok(totals.failed == 0)
    }

    fn next_seed(&self, totals: &mut Totals, began: Instant) -> Option<u64> {
        let is_over = totals.started >= self.count
            || began.elapsed().as_secs() / 60 >= self.minutes
            || (self.fail_fast && totals.failed > 0);
        totals.started += u64::from(!is_over);
        (!is_over).then(|| self.from + totals.started - 1)
    }

    fn work(&self, totals: &Mutex<Totals>, began: Instant) -> io::Result<()> {
        loop {
            let Some(seed) = self.next_seed(&mut totals.lock(), began) else { return Ok(()) };
            let report = self.execute(seed)?;
            for violation in &report.violations {
                println!("seed {seed}: FAILED {violation}");
            }
            let mut totals = totals.lock();
            totals.failed += u64::from(!report.violations.is_empty());
            totals.simulated_seconds += report.simulated_seconds;
            totals.preemptions += report.preemptions;
            totals.pairs.extend(report.pairs);
        }
    }

    fn execute(&self, seed: u64) -> io::Result<Report> {
        let plan = generate::plan(seed);
        let mut report = child::execute(&plan, false)?;
        // The second run also shows that keeping a timeline changes nothing.
        if self.twice && child::execute(&plan, true)?.digest != report.digest {
            report.violations.push(Violation::new("replay", Duration::ZERO, "two runs have different histories"));
        }
        Ok(report)
    }
}

/// The CPU time of all runs that have ended.
fn cpu_seconds() -> f64 {
    // SAFETY: all zeros are a valid `rusage`, and the pointer is valid for the call.
    let usage = unsafe {
        let mut usage: libc::rusage = std::mem::zeroed();
        libc::getrusage(libc::RUSAGE_CHILDREN, &raw mut usage);
        usage
    };
    [usage.ru_utime, usage.ru_stime].iter().map(|time| time.tv_sec as f64 + time.tv_usec as f64 / 1e6).sum()
}

fn print_summary(totals: &Totals, from: u64) {
    let Totals { started, failed, simulated_seconds, preemptions, .. } = totals;
    let cpu_seconds = cpu_seconds();
    let rate = *started as f64 * 3600.0 / cpu_seconds;
    println!("{started} seeds from {from}: {failed} failed");
    println!("{simulated_seconds} simulated seconds, {preemptions} preemptions");
    println!("{cpu_seconds:.0} CPU-seconds: {rate:.0} seeds per CPU-hour");
    let mut missing = BTreeMap::<_, Vec<_>>::new();
    for (feature, disturbance) in coverage::never_met(&totals.pairs) {
        missing.entry(disturbance).or_default().push(feature);
    }
    if missing.is_empty() {
        println!("every feature has met every disturbance");
    }
    for (disturbance, features) in missing {
        println!("{disturbance:?} never met {features:?}");
    }
}
