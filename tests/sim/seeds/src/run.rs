//! Executes a plan inside the simulation: start, faults and actions, recovery, checks.

use std::collections::BTreeMap;
use std::thread::{scope, sleep};
use std::time::Duration;

use proto::core_v1;
use serde::{Deserialize, Serialize};
use tests::dice::Dice;
use tests::sim;

use crate::cluster::{Cluster, RECOVERY, Stuck};
use crate::faults::endless::EndlessFault;
use crate::faults::{self, operations};
use crate::observe::Observer;
use crate::plan::{Family, Plan, Step};
use crate::probe::PROGRESS_WITHIN;
use crate::record::{Event, Record, Violation};
use crate::workload::Workload;
use crate::workload::probes::{Prober, SHORT_RUN};
use crate::{checkers, timeline};

/// After the repair of an endless fault, the requests that it has held back may create more work for this long.
const HELD_REQUESTS: Duration = Duration::from_secs(12);
/// Effects that only the daemons' logs show.
const LOGGED: [(&str, &str); 8] = [
    ("Raft snapshot built", "spawned building snapshot task"),
    ("Raft snapshot installed", "Done install complete snapshot"),
    ("watch cache relisted", "the watch cache fell behind a compaction"),
    ("server certificates renewed", "renewed certificates"),
    ("node certificate renewed", "renewed the node's certificate"),
    ("cluster version raised", "it is now in effect"),
    ("NOSPACE alarm", "alarm NOSPACE:"),
    ("restart after a failed write", "the disk has free space; restarting"),
];

pub type Counts = BTreeMap<String, u64>;

#[derive(Default, Serialize, Deserialize)]
pub struct Report {
    /// In order of time.
    pub violations: Vec<Violation>,
    pub faults: Counts,
    pub effects: Counts,
    pub checked: Counts,
    /// By checker and reason.
    pub exempted: BTreeMap<String, Counts>,
    pub timeline: Vec<String>,
}

pub fn run(plan: &Plan) -> (Report, Record) {
    let cluster = Cluster::new(plan.settings);
    let logs = || cluster.all().map(|index| cluster.host(index).log()).collect::<String>();
    let (startup, record) = scope(|threads| {
        threads.spawn(|| cluster.supervise());
        assert!(cluster.start().is_ok(), "the cluster does not start: {:?}", cluster.journal.entries());
        (logs(), exercise(plan, &cluster))
    });

    let (mut report, logs) = (Report::default(), logs());
    for findings in checkers::check(&record) {
        report.checked.insert(findings.checker.to_owned(), findings.checked);
        let exempted = findings.exempted.into_iter().map(|(reason, count)| (reason.to_owned(), count));
        report.exempted.insert(findings.checker.to_owned(), exempted.collect());
        report.violations.extend(findings.violations);
    }
    report.violations.sort_by_key(|violation| violation.at);
    for entry in &record.journal {
        let kind = match entry.event {
            Event::Fault { kind, .. } => kind.to_owned(),
            Event::NodeFault { fault, .. } => format!("node: {fault:?}"),
            _ => continue,
        };
        *report.faults.entry(kind).or_default() += 1;
    }
    let logged = LOGGED.map(|(name, text)| (name, logs.matches(text).count() - startup.matches(text).count()));
    let effects = logged.into_iter().chain(node_outages(&record));
    report.effects = effects.map(|(name, count)| (name.to_owned(), count as u64)).collect();
    report.timeline = timeline::lines(&record, &report.violations, Family::of(plan.seed) != Family::General);
    (report, record)
}

fn node_outages(record: &Record) -> [(&'static str, usize); 4] {
    let changes = || record.branches.iter().flat_map(|branch| branch.changes()).map(|(_, change)| change);
    let is_fenced = |pod: Option<&core_v1::Pod>| {
        pod.iter().flat_map(|pod| &pod.status).any(|status| status.reason == "NodeUnreachable")
    };
    let fenced = changes().filter(|change| is_fenced(change.after()) && !is_fenced(change.before()));
    let lost =
        changes().filter_map(|change| change.after::<core_v1::Event>()).filter(|event| event.reason == "NodeLost");
    let thaws = || record.runs.iter().flat_map(|run| run.freezes.values());
    [
        ("Pod self-fenced", fenced.count()),
        ("Pod lost with its node", lost.count()),
        ("container thawed", thaws().flatten().count()),
        ("container frozen for good", thaws().filter(|thawed| thawed.is_none()).count()),
    ]
}

fn exercise(plan: &Plan, cluster: &Cluster) -> Record {
    let Cluster { endpoints, journal, settings, .. } = cluster;
    let observer = Observer::start(endpoints.clone(), journal.clone(), plan.seed);
    let workload = (settings.nodes > 0).then(|| Workload::start(endpoints.clone(), journal.clone()));
    let prober = workload.as_ref().filter(|_| settings.has_probes).map(|workload| {
        workload.prepare_probes();
        Prober::new(cluster, &observer)
    });
    let endless = scope(|threads| {
        let probes = prober.as_ref().map(|prober| threads.spawn(|| run_probes(plan, cluster, &observer, prober)));
        run_steps(plan, cluster, &observer, workload.as_ref());
        journal.add(Event::Healed);
        probes.and_then(|thread| thread.join().expect("a panic ends the process"))
    });
    let recovered = match endless.zip(workload.as_ref()) {
        Some((fault, workload)) => settle_and_repair(cluster, workload, fault),
        None => recover(cluster),
    };
    if let (Ok(()), Some(workload)) = (recovered, &workload) {
        if workload.settle(Vec::new()) && (Family::of(plan.seed) != Family::Pipelines || workload.renew_all()) {
            workload.read_verdicts();
        }
        if settings.queues.is_some() {
            sleep(checkers::RECORDED_WITHIN);
        }
    }
    let mut record = observer.finish();
    let observed = record.journal.len();
    for index in cluster.all() {
        cluster.retire(index);
        let host = cluster.host(index);
        // A panic in a task does not end the process.
        if let Some((_, panic)) = host.log().split_once("panicked at") {
            host.report(format!("panicked at{}", panic.lines().take(2).collect::<Vec<_>>().join(" ")));
        }
    }
    let later = journal.entries().into_iter().skip(observed);
    record.journal.extend(later.filter(|entry| matches!(entry.event, Event::Broken { .. })));
    record
}

fn run_steps(plan: &Plan, cluster: &Cluster, observer: &Observer, workload: Option<&Workload>) {
    let started = sim::now();
    let sleep_until = |at| sleep(Duration::saturating_sub(started + at, sim::now()));
    // A step that gets stuck has recorded why, so its result is not needed.
    scope(|threads| {
        if let Some(at) = plan.settings.upgrade_at {
            threads.spawn(move || {
                sleep_until(at);
                operations::upgrade(cluster)
            });
        }
        for (at, step) in &plan.steps {
            sleep_until(*at);
            match step {
                Step::Fault(fault) => drop(threads.spawn(|| faults::inject(cluster, observer, fault))),
                Step::Action(action) => workload.iter().for_each(|users| users.perform(action)),
            }
        }
        sleep_until(plan.settings.duration);
    });
}

/// Runs one round of probes at a random time, or three around an endless fault, which it begins and returns.
fn run_probes<'a>(
    plan: &Plan,
    cluster: &'a Cluster,
    observer: &'a Observer,
    prober: &Prober,
) -> Option<EndlessFault<'a>> {
    let rng = &mut Dice::seeded(plan.seed);
    let Some(endless) = plan.settings.endless else {
        sleep(rng.millis(0..(plan.settings.duration - SHORT_RUN).as_millis() as u64));
        prober.round("probe", faults::worst_server(cluster));
        return None;
    };
    sleep(endless.at - SHORT_RUN / 2);
    let mut fault = EndlessFault::choose(cluster, observer, endless, rng);
    let first = fault.host;
    scope(|threads| {
        // Its Pods run and its commands wait when the fault begins.
        threads.spawn(move || prober.round("before", first));
        sleep(SHORT_RUN / 2);
        fault.begin(rng);
        sleep(rng.millis(10..1_500));
        threads.spawn(move || prober.round("onset", first));
        // From then on, every command must succeed at its first attempt.
        sleep(PROGRESS_WITHIN);
        prober.round("after", first);
    });
    Some(fault)
}

fn settle_and_repair(cluster: &Cluster, workload: &Workload, fault: EndlessFault) -> Result<(), Stuck> {
    let faulty = fault.affected();
    if cluster.wait_ready_except(&faulty).is_ok() {
        let is_at_rest = workload.settle(faulty.iter().map(|index| cluster.server(*index).name).collect());
        cluster.journal.add(Event::Settled { is_at_rest });
    }
    fault.repair();
    sleep(HELD_REQUESTS);
    faulty.into_iter().try_for_each(|index| cluster.wait_ready_within(index, RECOVERY))
}

fn recover(cluster: &Cluster) -> Result<(), Stuck> {
    if cluster.settings.certificate_lifetime.is_some() {
        // A node's certificate may have expired during an outage.
        cluster.operate(&[], |via| format!("certificate readmit {}", cluster.api_flags(via)))?;
    }
    cluster.wait_all_ready()
}
