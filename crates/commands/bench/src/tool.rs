//! etcd's own benchmark tool, which judges both stores with the same client.

use std::path::PathBuf;

use exit_code::Failure;
use tokio::process::Command;

use super::rival::{Rival, missing};

/// Runs of one workload that elections may spoil.
const ATTEMPTS: u32 = 10;

/// One measurement.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Figures {
    /// Requests (or events) per second.
    pub per_second: f64,
    /// Median latency in seconds.
    pub p50: f64,
    /// 99th percentile of the latency in seconds.
    pub p99: f64,
}

/// The tool.
#[derive(Clone, Debug)]
pub struct Tool {
    pub program: PathBuf,
}

impl Tool {
    /// Runs one workload against the leader of `rival`; the figures of each summary that the tool prints, in order.
    pub async fn run(&self, rival: &Rival, args: &[&str]) -> Result<Vec<Figures>, Failure> {
        let urls = rival.client_urls().join(",");
        self.run_with(rival, &[&["--endpoints", &urls, "--target-leader"], args].concat()).await
    }

    /// Like [`Tool::run`], but repeats a run during which an election took place. The tool fails when it finds no leader,
    /// and otherwise measures the election.
    pub async fn run_undisturbed(&self, rival: &mut Rival, args: &[&str]) -> Result<Vec<Figures>, Failure> {
        for _ in 0..ATTEMPTS {
            let term = rival.term().await?;
            let figures = self.run(rival, args).await;
            if rival.term().await? == term {
                return figures;
            }
            eprintln!("{:?} held an election; repeating the run", rival.kind);
        }
        Err(Failure::Failed(format!(
            "{:?} held an election in {ATTEMPTS} runs in a row; the machine is too busy",
            rival.kind
        )))
    }

    /// Runs one workload against one member.
    pub async fn run_at(&self, rival: &Rival, member: usize, args: &[&str]) -> Result<Vec<Figures>, Failure> {
        self.run_with(rival, &[&["--endpoints", &rival.client_url(member)], args].concat()).await
    }

    async fn run_with(&self, rival: &Rival, args: &[&str]) -> Result<Vec<Figures>, Failure> {
        let mut command = Command::new(&self.program);
        command.arg("--precise").args(args).kill_on_drop(true);
        for (flag, file) in
            [("--cacert", "store-ca.crt"), ("--cert", "store-client.crt"), ("--key", "store-client.key")]
        {
            command.arg(flag).arg(rival.credential(file));
        }
        let output = command.output().await.map_err(|error| missing(&self.program, &error))?;
        let text = String::from_utf8_lossy(&output.stdout);
        let figures = parse(&text);
        if !output.status.success() || figures.is_empty() {
            let said = String::from_utf8_lossy(&output.stderr);
            let last = said.lines().rev().find(|line| !line.trim().is_empty()).unwrap_or("the tool printed no results");
            return Err(Failure::Failed(format!("{} {}: {last}", self.program.display(), args.join(" "))));
        }
        Ok(figures)
    }
}

/// The figures of every summary in the tool's report. A short run lacks the higher percentiles; its slowest request stands
/// in for them.
fn parse(report: &str) -> Vec<Figures> {
    let mut all: Vec<Figures> = Vec::new();
    let mut slowest = f64::NAN;
    for line in report.lines().map(str::trim) {
        let after = |label: &str| line.strip_prefix(label)?.split_whitespace().next()?.parse::<f64>().ok();
        slowest = after("Slowest:").unwrap_or(slowest);
        all.extend(after("Requests/sec:").map(|per_second| Figures { per_second, p50: slowest, p99: slowest }));
        if let Some(figures) = all.last_mut() {
            figures.p50 = after("50% in ").unwrap_or(figures.p50);
            figures.p99 = after("99% in ").unwrap_or(figures.p99);
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_summary_is_read() {
        let report = "\nSummary:\n  Total:\t1.99 secs.\n  Requests/sec:\t1002.5\n\nResponse time histogram:\n  0.0009 [1]\t|\n\n\
                      Latency distribution:\n  10% in 0.0007 secs.\n  50% in 0.001 secs.\n  99% in 0.0019 secs.\n  \
                      99.9% in 0.004 secs.\n\nWatch events summary:\n  Requests/sec:\t7\n  50% in 1.5e-05 secs.\n  99% in 2 secs.\n";
        let first = Figures { per_second: 1002.5, p50: 0.001, p99: 0.0019 };
        assert_eq!(parse(report), [first, Figures { per_second: 7.0, p50: 1.5e-5, p99: 2.0 }]);
        assert_eq!(parse("no report"), []);
        let short = "  Slowest:\t0.5 secs.\n  Requests/sec:\t9\n  50% in 0.1 secs.\n";
        assert_eq!(parse(short), [Figures { per_second: 9.0, p50: 0.1, p99: 0.5 }]);
    }
}
