//! What a Job has used, what its running containers use now, and the size that earlier runs suggest.

use std::collections::BTreeMap;

use chrono::TimeDelta;
use proto::batch_v1::{Job, JobUsage};
use proto::core_v1::{Container, ContainerStatus, Pod, PodStatus};
use proto::raftsman_v1::{ContainerUsage, LiveContainer, LiveUsage, SizeSuggestion};

use super::{failure, pod, pod_spec, reason};
use crate::meta::Object;
use crate::quantity::Quantity;
use crate::time::{self, Instant};

const MIB: i64 = 1 << 20;
/// The smallest memory that is suggested.
const MEMORY_MIN: i64 = 32 * MIB;
/// In a shorter run, scheduling and starting the Pod distort the CPU rate.
const CPU_RUN_MIN: TimeDelta = TimeDelta::seconds(10);

/// What the ended runs of the Pod's containers have used. It is incomplete while one runs, or if one was not measured.
pub fn of_pod(status: &PodStatus) -> JobUsage {
    let mut usage = JobUsage::default();
    pod::containers(status).for_each(|container| add(&mut usage, &of_container(container)));
    usage
}

fn of_container(container: &ContainerStatus) -> JobUsage {
    let is_running = started_at(container).is_some();
    if let Some(runs) = container.ended_runs {
        let incomplete = runs.incomplete || is_running;
        return JobUsage {
            peak_memory_bytes: runs.peak_memory_bytes,
            cpu_milliseconds: runs.cpu_milliseconds,
            incomplete,
        };
    }
    // Without totals, a status has the last two runs, or only the last one while the container waits.
    let restarts_shown = i32::from(pod::ended(container).is_some());
    let mut usage =
        JobUsage { incomplete: is_running || container.restart_count > restarts_shown, ..JobUsage::default() };
    for exit in [pod::ended(container), pod::previous(container)].into_iter().flatten() {
        let incomplete =
            exit.peak_uncertain || (exit.peak_memory_bytes.is_none() && exit.reason != reason::START_ERROR);
        let (peak_memory_bytes, cpu_milliseconds) = (exit.peak_memory_bytes(), exit.cpu_milliseconds());
        add(&mut usage, &JobUsage { peak_memory_bytes, cpu_milliseconds, incomplete });
    }
    usage
}

pub fn add(total: &mut JobUsage, more: &JobUsage) {
    total.peak_memory_bytes = total.peak_memory_bytes.max(more.peak_memory_bytes);
    total.cpu_milliseconds = total.cpu_milliseconds.saturating_add(more.cpu_milliseconds.max(0));
    total.incomplete |= more.incomplete;
}

fn started_at(container: &ContainerStatus) -> Option<Instant> {
    Some(time::opt(&container.state.as_ref()?.running.as_ref()?.started_at).unwrap_or_default())
}

/// The containers of a Pod that run now, each with its status and start.
pub fn running(pod: &Pod) -> impl Iterator<Item = (&Container, &ContainerStatus, Instant)> {
    pod.status.iter().flat_map(pod::containers).filter_map(|status| {
        let spec = pod.spec.as_ref()?;
        let container = spec.containers.iter().chain(&spec.init_containers).find(|it| it.name == status.name)?;
        Some((container, status, started_at(status)?))
    })
}

/// Sums up what agents have `measured` of these Pods. `None` if no container runs.
pub fn live(pods: &[Pod], measured: &[ContainerUsage], now: Instant) -> Option<LiveUsage> {
    let measured: BTreeMap<(&str, &str), &ContainerUsage> =
        measured.iter().map(|used| ((&*used.pod_uid, &*used.container), used)).collect();
    let signed = |amount: u64| i64::try_from(amount).unwrap_or(i64::MAX);
    let (mut live, mut containers) = (LiveUsage::default(), BTreeMap::<&str, (LiveContainer, i64)>::new());
    for pod in pods.iter().filter(|pod| running(pod).next().is_some()) {
        let mut is_measured = true;
        for (container, status, started) in running(pod) {
            let used = measured.get(&(pod.uid(), container.name.as_str()));
            // An older agent reports only the current memory.
            is_measured &= used.is_some_and(|used| used.peak_memory_bytes.is_some());
            let Some(used) = used else { continue };
            let (total, run_milliseconds) = containers.entry(&container.name).or_insert_with(|| (sized(container), 0));
            let peak = signed(used.peak_memory_bytes().max(used.memory_bytes));
            total.pods += 1;
            total.memory_bytes = total.memory_bytes.max(signed(used.memory_bytes));
            total.peak_memory_bytes = total.peak_memory_bytes.max(peak).max(of_container(status).peak_memory_bytes);
            if let Some(milliseconds) = used.cpu_milliseconds {
                total.cpu_milliseconds = total.cpu_milliseconds.saturating_add(signed(milliseconds));
                *run_milliseconds = run_milliseconds.saturating_add((now - started).num_milliseconds().max(1000));
                total.cpu_millicores = total.cpu_milliseconds.saturating_mul(1000) / *run_milliseconds;
            }
        }
        live.running_pods += 1;
        live.measured_pods += i32::from(is_measured);
    }
    live.containers = containers.into_values().map(|(container, _)| container).collect();
    (live.running_pods > 0).then_some(live)
}

/// An entry with the container's requests and limits, and no usage.
pub(crate) fn sized(container: &Container) -> LiveContainer {
    let resources = container.resources.clone().unwrap_or_default();
    let limits = crate::resources::parse_amounts(&resources.limits);
    let requests = crate::resources::parse_amounts(&resources.requests);
    let request = |name: &str| requests.get(name).or(limits.get(name));
    LiveContainer {
        name: container.name.clone(),
        memory_request_bytes: request("memory").map_or(0, Quantity::value),
        memory_limit_bytes: limits.get("memory").map_or(0, Quantity::value),
        cpu_request_millicores: request("cpu").map_or(0, Quantity::millis),
        cpu_limit_millicores: limits.get("cpu").map_or(0, Quantity::millis),
        ..LiveContainer::default()
    }
}

/// A successful run of the same CronJob or name.
#[derive(Clone, Copy, Debug)]
pub struct EarlierRun {
    pub usage: JobUsage,
    /// `None` for a retry, which may have run only some of the Pods.
    pub run_time: Option<TimeDelta>,
}

/// The highest peak plus a quarter, and the highest average CPU usage of a Pod. Runs with incomplete figures are ignored.
pub fn suggest(job: &Job, runs: &[EarlierRun]) -> Option<SizeSuggestion> {
    let runs: Vec<&EarlierRun> =
        runs.iter().filter(|run| !run.usage.incomplete && run.usage.peak_memory_bytes > 0).collect();
    let peak = runs.iter().map(|run| run.usage.peak_memory_bytes).max()?;
    let (spec, status) = (job.spec.as_ref()?, job.status.as_ref());
    let pods = spec.parallelism.unwrap_or(1).min(spec.completions.unwrap_or(i32::MAX)).max(1);
    let millicores = runs.iter().filter_map(|run| {
        let seconds = run.run_time.filter(|time| *time >= CPU_RUN_MIN)?.num_seconds();
        Some(run.usage.cpu_milliseconds / seconds.saturating_mul(pods.into()))
    });
    let cpu =
        millicores.max().map(|millis| Quantity::milli(round_up(millis.max(1), 50)).to_string()).unwrap_or_default();

    // This run may have shown that the earlier ones no longer tell.
    let own_peak = status.and_then(|status| status.usage).map_or(0, |usage| usage.peak_memory_bytes);
    let failures = status.iter().flat_map(|status| status.failures.iter().chain(&status.incidents));
    let after_oom = failures.filter_map(|failure| more_memory(job, failure)).max().unwrap_or(0);
    let with_headroom = |peak: i64| round_memory(peak.saturating_add(peak / 4));
    let bytes = if after_oom > 0 { after_oom } else { with_headroom(own_peak) }.max(with_headroom(peak));
    let memory = Quantity::bytes(bytes).to_string();

    let basis = if runs.len() == 1 { "1 successful run".to_owned() } else { format!("{} successful runs", runs.len()) };
    let mut message = format!("memory {memory}{}: {basis} peaked at {}", prefixed(", cpu ", &cpu), mebibytes(peak));
    if bytes > with_headroom(peak) {
        message += if after_oom > 0 { ", but this one ran out of memory" } else { ", but this one used more" };
    }
    let requests = pod_spec(job).into_iter().flat_map(|spec| &spec.containers).map(|it| sized(it).memory_request_bytes);
    if let Some(request) = requests.max().filter(|request| *request > 0) {
        message += &format!("; it requests {}", Quantity::bytes(request));
    }
    let runs = i32::try_from(runs.len()).unwrap_or(i32::MAX);
    Some(SizeSuggestion { runs, peak_memory_bytes: peak, memory, cpu, message })
}

fn prefixed(prefix: &str, value: &str) -> String {
    if value.is_empty() { String::new() } else { format!("{prefix}{value}") }
}

/// The bytes to try after an OOM kill: twice the limit or, without one, twice the peak or the request.
pub fn more_memory(job: &Job, oom_kill: &proto::batch_v1::JobFailure) -> Option<i64> {
    let peak = || Some(job.status.as_ref()?.usage?.peak_memory_bytes).filter(|peak| *peak > 0).map(round_memory);
    let containers = pod_spec(job).into_iter().flat_map(|spec| spec.containers.iter().chain(&spec.init_containers));
    let request = containers.filter(|it| it.name == oom_kill.container).map(|it| sized(it).memory_request_bytes).max();
    let had = failure::memory_limit(oom_kill).or_else(|| peak().max(request.filter(|bytes| *bytes > 0)));
    had.filter(|_| oom_kill.reason == reason::OOM_KILLED).map(|bytes| bytes.saturating_mul(2))
}

/// Rounds up to one of four steps between two powers of two: 128Mi, 160Mi, 192Mi, 224Mi, 256Mi.
fn round_memory(bytes: i64) -> i64 {
    let bytes = bytes.max(MEMORY_MIN);
    round_up(bytes, 1 << (bytes.ilog2() - 2))
}

fn round_up(amount: i64, step: i64) -> i64 {
    amount.saturating_add(step - 1) / step * step
}

/// Such as `200.4 MiB`.
pub fn mebibytes(bytes: i64) -> String {
    format!("{:.1} MiB", bytes as f64 / MIB as f64)
}
