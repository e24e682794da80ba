//! A week of a research cluster: `make bench-week`. docs/benchmarks.md describes the workload.

use api::job_demand;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;

use super::lab::{Draft, Lab, job};
use crate::{Settings, Strategy};

const HOUR: i64 = 3600;
const NODES: usize = 32;
const GPUS: i64 = NODES as i64 * 8;
/// Each team with its weight. It owns [`GPUS_PER_WEIGHT`] for each unit of that, and the rest of the cluster is common.
const TEAMS: [(&str, i64); 4] = [("vision", 4), ("language", 3), ("speech", 2), ("robotics", 1)];
const GPUS_PER_WEIGHT: i64 = 16;
/// Every half hour, a team tops its waiting Jobs up to this number.
const BACKLOG: usize = 6;

#[derive(Default)]
struct Week {
    gpu_seconds: [i64; 4],
    /// The length of each period in which the first waiting Job of a team fitted what was left of the team's own quota.
    own_waits: Vec<i64>,
    waiting_for: [i64; 4],
}

fn draw(team: &str, has_limits: bool, rng: &mut StdRng) -> (&'static str, Draft) {
    let (kind, minutes) = match rng.random_range(0..10) {
        0..3 => ("sweep", rng.random_range(15..90)),
        3..6 => ("small", rng.random_range(30..360)),
        6..9 => ("node", rng.random_range(60..480)),
        _ => ("gang", rng.random_range(120..480)),
    };
    let limit = json!({"activeDeadlineSeconds": has_limits.then_some(minutes * rng.random_range(66..120))});
    let of = |gpus| job(team, gpus, minutes * 60);
    let draft = match kind {
        "sweep" => return (kind, of(1).pods(rng.random_range(40..120), 32).pod(limit)),
        "small" => of(1 << rng.random_range(0..3)),
        "node" => of(8),
        _ => of(8).gang(rng.random_range(2..=4)),
    };
    (kind, draft.with(json!({"spec": limit})))
}

impl Week {
    fn observe(&mut self, lab: &Lab, seconds: i64) {
        for (index, (team, weight)) in TEAMS.into_iter().enumerate().filter(|_| seconds > 0) {
            let used = lab.used(team);
            self.gpu_seconds[index] += used * seconds;
            let own = lab.jobs.values().filter(|run| run.place().name == team);
            let waiting = own.filter(|run| run.place().admission.as_ref().is_none_or(|it| it.pending > 0));
            let first = waiting.min_by_key(|run| run.place().sequence);
            let needed = first.map(|run| run.gpus * i64::from(job_demand::of(&run.job).unwrap().min_count));
            if needed.is_some_and(|needed| used + needed <= weight * GPUS_PER_WEIGHT) {
                self.waiting_for[index] += seconds;
            } else if self.waiting_for[index] > 0 {
                self.own_waits.push(std::mem::take(&mut self.waiting_for[index]));
            }
        }
    }
}

fn simulate(seed: u64, hours: i64, strategy: Strategy, has_limits: bool) -> (Lab, Week) {
    let (mut lab, mut week) = (Lab::new(NODES, Settings { strategy, ..Settings::default() }), Week::default());
    lab.queue(
        "common",
        GPUS - 10 * GPUS_PER_WEIGHT,
        json!({"metadata": {"annotations": {"raftsman.io/usage-half-life": "48h"}}}),
    );
    for (team, weight) in TEAMS {
        lab.queue(team, weight * GPUS_PER_WEIGHT, json!({"spec": {"fairSharing": {"weight": weight.to_string()}}}));
    }
    let mut rng = StdRng::seed_from_u64(seed);
    for half_hour in 0..2 * hours {
        // The teams take turns to submit nothing for 14 hours, and then want their quota back.
        let resting = (half_hour / 28 % 4) as usize;
        for (team, _) in TEAMS.into_iter().filter(|team| *team != TEAMS[resting]) {
            let waiting = lab.jobs.values().filter(|run| run.place().name == team && run.tasks.is_empty()).count();
            for number in waiting..BACKLOG {
                let (kind, draft) = draw(team, has_limits, &mut rng);
                lab.submit(&format!("{kind}-{team}-{half_hour}-{number}"), draft);
            }
        }
        lab.watch(HOUR / 2, |lab, seconds| week.observe(lab, seconds));
    }
    week.own_waits.extend(week.waiting_for.into_iter().filter(|seconds| *seconds > 0));
    week.own_waits.sort_unstable();
    (lab, week)
}

/// Without `RAFTSMAN_WEEK_HOURS`, only its first hour.
#[test]
fn a_week_of_a_research_cluster() {
    let seed = std::env::var("RAFTSMAN_SEED").map_or(1, |seed| seed.parse().unwrap());
    let hours = std::env::var("RAFTSMAN_WEEK_HOURS").map_or(1, |hours| hours.parse().unwrap());
    for (strategy, has_limits) in [(Strategy::MostAllocated, true), (Strategy::LeastAllocated, false)] {
        let (lab, Week { gpu_seconds, own_waits, .. }) = simulate(seed, hours, strategy, has_limits);
        let (total, lost): (i64, i64) = (gpu_seconds.iter().sum(), lab.lost.iter().map(|(_, lost)| lost).sum());
        let percent = |part: i64, whole: i64| format!("{:.1} %", 100.0 * part as f64 / whole as f64);
        println!("{strategy:?}, {} time limits", if has_limits { "with" } else { "without" });
        println!("  utilization: {}", percent(total, GPUS * lab.now));
        for ((team, weight), used) in TEAMS.into_iter().zip(gpu_seconds) {
            println!("  share of {team}: {} (weight {})", percent(used, total), percent(weight, 10));
        }
        let [median, high, longest] =
            [50, 90, 100].map(|rank| own_waits.get(own_waits.len().saturating_sub(1) * rank / 100).unwrap_or(&0));
        println!(
            "  {} waits for own quota: median {median} s, 90th percentile {high} s, longest {longest} s",
            own_waits.len()
        );
        println!(
            "  lost to preemption: {} GPU-hours ({}) in {} Pods",
            lost / HOUR,
            percent(lost, total),
            lab.lost.len()
        );
        println!("  preemptions that started nothing: {}", lab.in_vain.len());
        for kind in ["sweep", "small", "node", "gang"] {
            let started = lab.started.iter().filter(|(id, _)| id.starts_with(kind)).count();
            let lost = Vec::from_iter(lab.lost.iter().filter(|(id, _)| id.starts_with(kind)).map(|(_, lost)| *lost));
            let (count, hours) = (lost.len(), lost.iter().sum::<i64>() / HOUR);
            println!("  Pods of {kind} Jobs: {started}, of which {count} lost {hours} GPU-hours");
        }
        assert_eq!(lab.in_vain, []);
        assert!(total * 10 >= GPUS * lab.now * 8, "the cluster is busy");
    }
}
