//! Random queues and Jobs. `QUEUEING_SEEDS=N` runs more cases.

use std::collections::BTreeMap;

use queueing::reason::EXCEEDS_MAX_QUOTA;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use crate::tests::queues::lab::quota::{Job, job};
use crate::tests::queues::lab::{FOREVER, Lab};

const RESOURCES: [&str; 2] = ["cpu", "memory"];
const FLAVORS: [&str; 2] = ["f", "g"];
const QUEUES: usize = 4;

fn seeds() -> std::ops::Range<u64> {
    0..std::env::var("QUEUEING_SEEDS").map_or(25, |seeds| seeds.parse().unwrap())
}

fn pick<T: Copy>(rng: &mut StdRng, choices: &[T]) -> T {
    choices[rng.random_range(0..choices.len())]
}

/// A queue's limits, which are the same for each resource and flavor. The checks use these, and nothing of the engine.
#[derive(Clone, Copy, Debug)]
struct Limits {
    in_cohort: bool,
    flavors: usize,
    nominal: i64,
    borrowing: Option<i64>,
    lending: Option<i64>,
}

impl Limits {
    fn random(rng: &mut StdRng) -> Limits {
        let (in_cohort, nominal) = (rng.random_bool(0.8), rng.random_range(0..8));
        let borrowing = (in_cohort && rng.random_bool(0.3)).then(|| rng.random_range(0..5));
        let lending = (in_cohort && rng.random_bool(0.3)).then(|| rng.random_range(0..=nominal));
        Limits { in_cohort, flavors: rng.random_range(1..=2), nominal, borrowing, lending }
    }

    fn kept(self) -> i64 {
        self.lending.map_or(0, |lent| self.nominal - lent)
    }

    fn spec(self, rng: &mut StdRng) -> Value {
        let text = |limit: Option<i64>| limit.map(|limit| limit.to_string());
        let (nominal, borrowing, lending) = (self.nominal.to_string(), text(self.borrowing), text(self.lending));
        let quota =
            |name| json!({"name": name, "nominalQuota": nominal, "borrowingLimit": borrowing, "lendingLimit": lending});
        let flavor = |name: &&str| json!({"name": name, "resources": RESOURCES.map(quota)});
        let search = ["MayStopSearch", "TryNextFlavor"];
        json!({
            "cohortName": if self.in_cohort { "c" } else { "" },
            "resourceGroups": [{"coveredResources": RESOURCES, "flavors": Vec::from_iter(FLAVORS[..self.flavors].iter().map(flavor))}],
            "queueingStrategy": pick(rng, &["StrictFIFO", "BestEffortFIFO", "BestEffortFIFO"]),
            "fairSharing": {"weight": pick(rng, &["1", "2", "0.5"])},
            "flavorFungibility": {"whenCanBorrow": pick(rng, &search), "whenCanPreempt": pick(rng, &search)},
            "preemption": {
                "withinClusterQueue": pick(rng, &["Never", "LowerPriority", "LowerOrNewerEqualPriority"]),
                "reclaimWithinCohort": pick(rng, &["Never", "LowerPriority", "Any"]),
            },
        })
    }
}

struct Case {
    rng: StdRng,
    lab: Lab,
    quotas: Quotas,
    jobs: BTreeMap<String, (usize, Job)>,
}

impl Case {
    fn new(seed: u64) -> Case {
        let mut rng = StdRng::seed_from_u64(seed);
        let limits: Vec<Limits> = (0..QUEUES).map(|_| Limits::random(&mut rng)).collect();
        let mut lab = Lab::without_nodes();
        for (queue, limits) in limits.iter().enumerate() {
            lab.queue_with(&queue.to_string(), limits.spec(&mut rng));
        }
        Case { rng, lab, quotas: Quotas { seed, limits }, jobs: BTreeMap::new() }
    }

    fn submit(&mut self, seconds: i64) {
        let (rng, name) = (&mut self.rng, format!("job{}", self.jobs.len()));
        let (queue, least) = (rng.random_range(0..QUEUES), pick(rng, &[1, 1, 1, 2, 3]));
        let job = Job {
            requests: RESOURCES.iter().map(|name| (*name, pick(rng, &[0, 1, 1, 2, 3, 5]))).collect(),
            pods: (least, least + pick(rng, &[0, 0, 0, 3])),
            priority: pick(rng, &[0, 0, 0, 1, 2, -1]),
            from_class: rng.random_bool(0.7),
            time_limit: rng.random_bool(0.3).then_some(seconds + 5),
            ..job(&queue.to_string(), 0, seconds)
        };
        self.lab.enqueue(&name, job.clone());
        self.jobs.insert(name, (queue, job));
    }

    fn advance(&mut self, until: i64) {
        let check = |lab: &Lab, _| {
            self.quotas.assert_respected(lab);
            assert!(lab.lost.len() <= 20 * self.jobs.len(), "seed {}: preemption loops", self.quotas.seed);
        };
        self.lab.watch(until - self.lab.now, check);
        check(&self.lab, 0);
    }
}

struct Quotas {
    seed: u64,
    limits: Vec<Limits>,
}

impl Quotas {
    fn used(lab: &Lab, queue: usize, flavor: &str, resource: &str) -> i64 {
        let admissions = lab.quota.running.values().map(|running| &running.admission);
        let own = admissions.filter(|it| it.cluster_queue == queue.to_string());
        let charged = own.filter(|it| it.flavors.get(resource).is_some_and(|it| it == flavor));
        charged.map(|it| it.requests[resource].string.parse::<i64>().unwrap() * i64::from(it.count)).sum()
    }

    /// The members of a queue's cohort that have this flavor.
    fn sharing(&self, queue: usize, flavor: usize) -> impl Iterator<Item = (usize, Limits)> {
        let shares =
            move |other: usize| other == queue || (self.limits[queue].in_cohort && self.limits[other].in_cohort);
        self.limits.iter().copied().enumerate().filter(move |(other, limits)| shares(*other) && flavor < limits.flavors)
    }

    fn assert_respected(&self, lab: &Lab) {
        for (queue, limits) in self.limits.iter().enumerate() {
            for (flavor, resource) in (0..FLAVORS.len()).flat_map(|flavor| RESOURCES.map(|name| (flavor, name))) {
                let used = |queue| Self::used(lab, queue, FLAVORS[flavor], resource);
                let ceiling = limits.borrowing.map_or(i64::MAX, |limit| limits.nominal + limit);
                let taken: i64 = self.sharing(queue, flavor).map(|(other, it)| used(other).max(it.kept())).sum();
                let quota: i64 = self.sharing(queue, flavor).map(|(_, it)| it.nominal).sum();
                let is_listed = flavor < limits.flavors || used(queue) == 0;
                assert!(is_listed && used(queue) <= ceiling && taken <= quota, "seed {}: queue {queue}", self.seed);
            }
        }
    }

    fn fits_empty_cluster(&self, queue: usize, job: &Job) -> bool {
        let own = self.limits[queue];
        let need = job.requests.iter().map(|(_, amount)| amount * i64::from(job.pods.0)).max().unwrap();
        let lent: i64 =
            self.sharing(queue, 0).filter(|(other, _)| *other != queue).map(|(_, it)| it.nominal - it.kept()).sum();
        need <= own.nominal + lent.min(own.borrowing.unwrap_or(lent))
    }
}

#[test]
fn quota_is_never_overdrawn_and_every_job_that_fits_starts() {
    let mut evictions = 0;
    for seed in seeds() {
        let mut case = Case::new(seed);
        for _ in 0..60 {
            let (seconds, pause) = (pick(&mut case.rng, &[1, 5, 30, 200]), pick(&mut case.rng, &[0, 0, 1, 10]));
            case.submit(seconds);
            match case.rng.random_range(0..30) {
                0 => case.lab.change_leader(),
                1 => {
                    let queue = case.rng.random_range(0..QUEUES);
                    let spec = case.quotas.limits[queue].spec(&mut case.rng);
                    case.lab.queue_with(&queue.to_string(), spec);
                }
                _ => {}
            }
            case.advance(case.lab.now + pause);
        }
        case.advance(FOREVER);
        for (name, (queue, job)) in &case.jobs {
            let expected =
                if case.quotas.fits_empty_cluster(*queue, job) { (true, "") } else { (false, EXCEEDS_MAX_QUOTA) };
            assert_eq!((case.lab.started_at(name).is_some(), case.lab.reason(name)), expected, "seed {seed}: {name}");
        }
        evictions += case.lab.lost.len();
    }
    assert!(evictions > 0, "the cases must exercise preemption");
}

#[test]
fn preemption_among_jobs_that_never_end_comes_to_rest() {
    for seed in seeds() {
        let mut case = Case::new(seed);
        for _ in 0..40 {
            case.submit(FOREVER);
            let pause = pick(&mut case.rng, &[0, 1, 10]);
            case.advance(case.lab.now + pause);
        }
        case.advance(FOREVER / 2);
        assert!(case.lab.quota.last_eviction < 100_000, "seed {seed}");
    }
}

#[test]
fn a_large_job_starts_although_small_ones_keep_arriving() {
    for seed in seeds() {
        let (mut rng, mut lab) = (StdRng::seed_from_u64(seed), Lab::without_nodes());
        let (queues, size) = (rng.random_range(1..=3), rng.random_range(3..=8));
        lab.cohort("c", 8);
        for queue in 0..queues {
            lab.queue_with(
                &queue.to_string(),
                json!({"cohortName": "c", "fairSharing": {"weight": pick(&mut rng, &["1", "3"])}}),
            );
        }
        lab.settle();
        let longest = pick(&mut rng, &[10, 100, 1000]);
        for round in 0..400 {
            if round == 5 {
                lab.enqueue("large", job("0", size, 1));
            }
            for queue in 0..queues {
                while lab.engine().queue_report(&queue.to_string()).is_some_and(|report| report.pending < 9) {
                    let name = format!("small{}", rng.random::<u64>());
                    lab.enqueue(&name, job(&queue.to_string(), 1, rng.random_range(longest / 2..=longest)));
                }
            }
            lab.advance(longest / 4);
            if lab.started_at("large").is_some() {
                break;
            }
        }
        assert!(lab.started_at("large").is_some(), "seed {seed}");
    }
}
