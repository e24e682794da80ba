//! `kubectl top` and `raftsman job why`: what this node and its containers use now. It is measured when somebody asks.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use prost::Message;
use proto::meta_v1::Status;
use proto::raftsman_v1::agent_message::Message as Answer;
use proto::raftsman_v1::{ContainerUsage, NodeUsage, UsageRequest};
use shim::record::Progress;
use tokio::time::Instant;

use super::errors::internal;
use super::session::Outlet;
use crate::runtime::Runtime;
use crate::types::meminfo_bytes;

/// How long the use of CPUs is watched.
const WINDOW: Duration = Duration::from_secs(1);
/// In `/proc/stat` the kernel counts CPU time in hundredths of a second.
const TICK_NS: u64 = 10_000_000;

pub async fn answer(request: UsageRequest, runtime: Arc<dyn Runtime>, outlet: &Outlet) -> Result<(), Status> {
    if runtime.is_simulated() {
        return Ok(());
    }
    let usage = if request.containers.is_empty() {
        measure(&*runtime).await
    } else {
        threads::blocking(move || sampled(request.containers, &*runtime)).await.map_err(io::Error::other)
    };
    let usage = usage.map_err(|error| internal(format!("cannot read resource usage: {error}")))?;
    outlet.send(Answer::Output(usage.encode_to_vec())).await;
    Ok(())
}

/// The shims' last samples. A container that has none is left out. Blocking.
fn sampled(containers: Vec<ContainerUsage>, runtime: &dyn Runtime) -> NodeUsage {
    let sample = |asked: ContainerUsage| {
        let progress = Progress::read(&runtime.running(&asked.pod_uid, &asked.container)?).ok()??;
        Some(ContainerUsage {
            memory_bytes: progress.memory_bytes,
            peak_memory_bytes: Some(progress.peak_memory_bytes),
            cpu_milliseconds: Some(progress.cpu_milliseconds),
            silent_seconds: progress.output.map(|output| output.silent_for.as_secs()),
            ..asked
        })
    };
    NodeUsage { containers: containers.into_iter().filter_map(sample).collect(), ..NodeUsage::default() }
}

async fn measure(runtime: &dyn Runtime) -> io::Result<NodeUsage> {
    let (begun, busy) = (Instant::now(), busy_ns()?);
    let before: HashMap<_, _> = runtime.usage().await.into_iter().map(|usage| (usage.id, usage.cpu_ns)).collect();
    tokio::time::sleep(WINDOW).await;
    let now = runtime.usage().await;
    let window = begun.elapsed();
    let rate = |ns: u64| (ns as f64 / window.as_secs_f64()) as u64;
    let meminfo = std::fs::read_to_string("/proc/meminfo")?;
    let used = meminfo_bytes(&meminfo, "MemTotal")? - meminfo_bytes(&meminfo, "MemAvailable")?;
    let containers = now.into_iter().map(|usage| ContainerUsage {
        // One that has begun meanwhile had used nothing.
        cpu_nanos: rate(usage.cpu_ns - before.get(&usage.id).copied().unwrap_or(0).min(usage.cpu_ns)),
        memory_bytes: usage.memory_bytes,
        pod_uid: usage.id.pod_uid,
        container: usage.id.container,
        ..ContainerUsage::default()
    });
    Ok(NodeUsage {
        cpu_nanos: rate(busy_ns()?.saturating_sub(busy)),
        memory_bytes: u64::try_from(used).unwrap_or(0),
        window_ms: u64::try_from(window.as_millis()).unwrap_or(u64::MAX),
        containers: containers.collect(),
    })
}

/// For how long all CPUs together have worked.
fn busy_ns() -> io::Result<u64> {
    Ok(busy_ticks(&std::fs::read_to_string("/proc/stat")?) * TICK_NS)
}

/// `cpu USER NICE SYSTEM IDLE IOWAIT IRQ SOFTIRQ STEAL ..`; guests are counted as users, too.
fn busy_ticks(stat: &str) -> u64 {
    let all = stat.lines().next().unwrap_or_default().split_whitespace().skip(1).take(8);
    all.enumerate()
        .filter(|(place, _)| !matches!(place, 3 | 4))
        .filter_map(|(_, ticks)| ticks.parse::<u64>().ok())
        .sum()
}

#[cfg(test)]
mod tests {
    #[test]
    fn cpus_that_wait_are_not_busy() {
        assert_eq!(super::busy_ticks("cpu  1 2 4 1000 1000 8 16 32 64 64\ncpu0 1 1 1"), 63);
    }
}
