//! `raftsman bench authorization`: the time of one RBAC decision, in this process.

use std::time::{Duration, Instant};

use apiserver::auth::rbac::benchmark::Workload;
use clap::{Args, value_parser};

#[derive(Debug, Args)]
pub struct AuthorizationArgs {
    /// Number of RoleBindings and ClusterRoleBindings
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = value_parser!(u32).range(1..=1_000_000))]
    bindings: u32,
    /// Number of requests to decide
    #[arg(long, value_name = "N", default_value_t = 1_000_000, value_parser = value_parser!(u32).range(1..=100_000_000))]
    requests: u32,
}

pub fn run(args: &AuthorizationArgs) {
    let begun = Instant::now();
    let workload = Workload::new(args.bindings as usize);
    println!("{} bindings indexed in {} ms", args.bindings, begun.elapsed().as_millis());
    // Multiples of the golden ratio spread evenly, and give every run the same requests.
    let numbers = (0..u64::from(args.requests)).map(|number| number.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let mut allowed = 0;
    let timed = numbers.map(|number| workload.decide(number)).inspect(|sample| allowed += u32::from(sample.allowed));
    let mut times: Vec<Duration> = timed.map(|sample| sample.elapsed).collect();
    times.sort_unstable();
    let micros = |time: Duration| time.as_secs_f64() * 1e6;
    println!(
        "{} decisions ({allowed} allowed): mean {:.2} µs, p50 {:.2} µs, p99 {:.2} µs",
        args.requests,
        micros(times.iter().sum()) / f64::from(args.requests),
        micros(times[times.len() / 2]),
        micros(times[times.len() * 99 / 100]),
    );
}
