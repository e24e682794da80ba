use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use api::pod_end::EndReason;
use images::tree::Size;
use prometheus_client::registry::Registry;
use proto::raftsman_v1::LogRun;
use shim::record::Exit;
use tempfile::TempDir;

use super::LogSpool;
use super::entry::{Entry, Shape, id_of};
use super::queue::Queue;

const LOG_BYTES: u64 = 100_000;

struct Node(TempDir);

impl Node {
    fn new() -> Node {
        Node(tempfile::tempdir().unwrap())
    }

    fn agent(&self, runs_max: u64) -> Arc<LogSpool> {
        let spool = LogSpool::new(self.0.path(), Some(runs_max * LOG_BYTES), &mut Registry::default());
        spool.load();
        spool
    }

    fn dir(&self, pod: &str) -> PathBuf {
        self.0.path().join("pods").join(pod).join("c/0")
    }

    fn start(&self, spool: &LogSpool, pod: &str) {
        fs::create_dir_all(self.dir(pod)).unwrap();
        fs::write(self.dir(pod).join("output.0"), vec![b'x'; LOG_BYTES as usize]).unwrap();
        spool.track(run(pod));
    }

    fn end(&self, pod: &str, code: i32, finished_ns: i64) {
        Exit { code, finished_ns, ..Exit::default() }.write(&self.dir(pod)).unwrap();
    }

    fn delete(&self, spool: &LogSpool, pod: &str) {
        spool.release_pod(pod);
        fs::remove_dir_all(self.0.path().join("pods").join(pod)).unwrap();
    }

    /// `kept` succeeded first and still exists. Then `failed`, `old` and `new` ended and were deleted.
    fn with_four_runs(&self, runs_max: u64) -> Arc<LogSpool> {
        let spool = self.agent(runs_max);
        for (finished_ns, (pod, code)) in (0..).zip([("kept", 0), ("failed", 1), ("old", 0), ("new", 0)]) {
            self.start(&spool, pod);
            self.end(pod, code, finished_ns);
            spool.collect_pod(pod);
        }
        ["failed", "old", "new"].iter().for_each(|pod| self.delete(&spool, pod));
        spool
    }
}

fn run(pod: &str) -> LogRun {
    let namespace = if pod.starts_with("flood") { "flooding" } else { "n" };
    let [namespace, job_uid, pod_uid, container] = [namespace, "j", pod, "c"].map(str::to_owned);
    LogRun { namespace, job_uid, pod_uid, container, ..LogRun::default() }
}

fn entry(spool: &LogSpool, pod: &str) -> Entry {
    spool.entries().into_iter().find(|entry| entry.run.pod_uid == pod).unwrap()
}

fn waiting(spool: &LogSpool) -> Vec<String> {
    spool.next(Some(Queue::Small), 10).into_iter().map(|entry| entry.run.pod_uid).collect()
}

#[test]
fn a_log_outlives_its_pod_and_two_agents() {
    let node = Node::new();
    let first = node.agent(10);
    node.start(&first, "p");
    assert_eq!((waiting(&first).len(), first.pending("n", "j", 10).runs), (0, vec![run("p")]));
    node.end("p", 3, 1);
    node.delete(&node.agent(10), "p");
    let third = node.agent(10);
    assert_eq!(third.pending("n", "j", 10).runs[0].exit_code, Some(3));
    let id = id_of(&run("p"));
    assert_eq!(fs::metadata(third.find("n", &id).unwrap().join("output.0")).unwrap().len(), LOG_BYTES);
    assert!(third.find("other", &id).is_none() && third.pending("other", "j", 10).runs.is_empty());
    assert!(third.remove(&entry(&third, "p")));
    assert_eq!(fs::read_dir(node.0.path().join("log-spool")).unwrap().count(), 0);
}

#[test]
fn an_uploaded_run_is_not_spooled_again_and_a_damaged_entry_is() {
    let node = Node::new();
    let first = node.agent(10);
    for pod in ["uploaded", "damaged"] {
        node.start(&first, pod);
        node.end(pod, 0, 1);
        first.collect_pod(pod);
    }
    first.remove(&entry(&first, "uploaded"));
    fs::write(node.dir("damaged").join("log-run"), "").unwrap();
    let second = node.agent(10);
    assert!(waiting(&second).is_empty());
    ["uploaded", "damaged"].iter().for_each(|pod| second.track(run(pod)));
    assert_eq!(waiting(&second), ["damaged"]);
}

#[test]
fn a_run_is_uploaded_again_once_if_its_end_reason_comes_late() {
    let node = Node::new();
    let spool = node.agent(10);
    let note = |spool: &LogSpool, pod: &str| {
        spool.set_end_reason(pod, EndReason::Continued);
        spool.restate(pod);
    };
    for pod in ["uploaded", "in-flight", "reclaimed"] {
        node.start(&spool, pod);
        node.end(pod, 85, 1);
        spool.collect_pod(pod);
    }
    assert!(spool.remove(&entry(&spool, "uploaded")) && spool.remove(&entry(&spool, "reclaimed")));
    fs::remove_file(node.dir("reclaimed").join("output.0")).unwrap();
    let sent = entry(&spool, "in-flight");
    ["uploaded", "in-flight", "reclaimed"].iter().for_each(|pod| note(&spool, pod));
    assert!(!spool.remove(&sent), "the acknowledged upload had no reason");

    let next_agent = node.agent(10);
    for pod in ["uploaded", "in-flight"] {
        assert_eq!(entry(&next_agent, pod).run.end_reason, "Continued");
        assert!(next_agent.remove(&entry(&next_agent, pod)));
        note(&next_agent, pod);
    }
    assert_eq!(waiting(&next_agent), [""; 0], "an empty log must not replace the archived one");
}

#[test]
fn a_run_without_an_exit_record_is_uploaded_and_spooled_again_after_the_repair() {
    let node = Node::new();
    let spool = node.agent(10);
    for pod in ["uploaded", "waits"] {
        node.start(&spool, pod);
        spool.collect_unrecorded(&id_of(&run(pod)), crate::types::Exit::unknown(chrono::Utc::now()));
        spool.collect_pod(pod);
    }
    assert_eq!(spool.pending("n", "j", 10).runs.len(), 2);
    assert!(spool.remove(&entry(&spool, "uploaded")));
    let in_flight = entry(&spool, "waits");
    for pod in ["uploaded", "waits"] {
        node.end(pod, 0, 1);
        node.delete(&spool, pod);
    }
    assert!(!spool.remove(&in_flight));
    for pod in ["uploaded", "waits"] {
        assert!(spool.find("n", &id_of(&run(pod))).unwrap().join("output.0").exists(), "{pod}");
        assert_eq!(entry(&spool, pod).run.exit_code, Some(137), "{pod}");
    }
}

#[test]
fn the_bound_drops_old_successes_that_only_the_spool_has() {
    let node = Node::new();
    let spool = node.with_four_runs(2);
    spool.trim();
    assert_eq!(waiting(&spool), ["kept", "failed", "new"]);
    assert_eq!((spool.metrics.dropped_for_size.get(), spool.metrics.bytes.get()), (1, 300_000));
}

#[test]
fn disk_pressure_drops_what_frees_space_first() {
    let node = Node::new();
    let spool = node.with_four_runs(10);
    assert_eq!(spool.shed(Size { bytes: LOG_BYTES + 1, files: 0 }).bytes, 2 * LOG_BYTES);
    assert_eq!(waiting(&spool), ["kept", "failed"]);
    assert_eq!(spool.shed(Size { bytes: u64::MAX, files: 0 }).bytes, LOG_BYTES, "the Pod still has the other");
    spool.collect_pod("kept");
    assert_eq!((waiting(&spool).len(), spool.metrics.dropped_for_disk.get()), (0, 4));
}

#[test]
fn old_or_many_waiting_logs_are_a_backlog() {
    let at = |seconds| chrono::DateTime::from_timestamp(seconds, 0).unwrap();
    assert!(Node::new().with_four_runs(7).has_backlog(at(1)));
    let node = Node::new();
    let spool = node.with_four_runs(8);
    assert!(!spool.has_backlog(at(1)) && spool.has_backlog(at(60)) && !spool.is_done_with("kept"));
    for entry in spool.entries() {
        spool.remove(&entry);
    }
    assert!(!spool.has_backlog(at(60)) && spool.is_done_with("kept") && !spool.is_done_with("unknown"));
}

#[test]
fn the_size_of_a_log_decides_how_it_is_uploaded_and_whether_it_fits() {
    let node = Node::new();
    let spool = node.agent(1000);
    let logs =
        [("small", LOG_BYTES, Shape::Small), ("large", 110 << 20, Shape::Large), ("huge", 1 << 30, Shape::Large)];
    for (pod, bytes, shape) in logs {
        let id = id_of(&run(pod));
        fs::create_dir_all(node.dir(pod)).unwrap();
        fs::File::create(node.dir(pod).join("output.0")).unwrap().set_len(bytes).unwrap();
        spool.track_new(run(pod));
        assert!(!spool.surely_fits_archive(&id), "it is still running");
        node.end(pod, 0, 1);
        // Another agent finds the run by its description.
        let next = node.agent(1000);
        next.collect(&id);
        assert!(next.holds(&id));
        assert_eq!((entry(&next, pod).shape, next.surely_fits_archive(&id)), (shape, pod != "huge"), "{pod}");
    }
}

#[test]
fn compressed_files_are_spooled_too() {
    let node = Node::new();
    let spool = node.agent(10);
    node.start(&spool, "p");
    fs::rename(node.dir("p").join("output.0"), node.dir("p").join("output.0.zst")).unwrap();
    fs::write(node.dir("p").join("output.1"), "").unwrap();
    node.end("p", 0, 1);
    node.delete(&spool, "p");
    let kept = entry(&spool, "p");
    assert_eq!((shim::output::numbers(&kept.dir).unwrap(), kept.size.bytes), (vec![0, 1], LOG_BYTES));
}

#[test]
fn a_log_with_one_copy_stays_but_is_no_backlog_and_is_dropped_first() {
    let late = chrono::DateTime::from_timestamp(60, 0).unwrap();
    let node = Node::new();
    let first = node.with_four_runs(2);
    first.entries().iter().for_each(|entry| first.note_stored(entry));
    let spool = node.agent(2);
    assert!(waiting(&spool).is_empty() && !spool.has_backlog(late));
    assert_eq!((spool.pending("n", "j", 10).runs.len(), spool.metrics.single_copy.get()), (4, 4));

    spool.note_lost(&entry(&spool, "old"));
    spool.note_lost(&entry(&spool, "new"));
    assert_eq!(waiting(&node.agent(2)), ["old", "new"]);
    spool.trim();
    assert!(!spool.holds(&id_of(&run("failed"))) && spool.has_backlog(late));
    assert_eq!((waiting(&spool).len(), spool.metrics.dropped_for_size.get()), (2, 0));

    spool.set_end_reason("kept", EndReason::Continued);
    assert_eq!((waiting(&spool).len(), spool.metrics.single_copy.get()), (3, 0));
    spool.note_stored(&entry(&spool, "new"));
    assert_eq!(spool.shed_stored(Size { bytes: u64::MAX, files: 0 }).bytes, LOG_BYTES);
    assert_eq!(waiting(&spool), ["kept", "old"]);
}

#[test]
fn the_namespace_with_the_most_loses_its_logs_and_by_default_only_for_the_disk() {
    let node = Node::new();
    let spool = LogSpool::new(node.0.path(), None, &mut Registry::default());
    for (finished_ns, (pod, code)) in (0..).zip([("quiet", 0), ("flood1", 1), ("flood2", 1), ("flood3", 1)]) {
        node.start(&spool, pod);
        fs::File::create(node.dir(pod).join("output.0")).unwrap().set_len(1 << 30).unwrap();
        node.end(pod, code, finished_ns);
        node.delete(&spool, pod);
    }
    let kept = |spool: &LogSpool| -> Vec<String> {
        spool.next(Some(Queue::Large), 10).into_iter().map(|entry| entry.run.pod_uid).collect()
    };
    spool.trim();
    assert_eq!(kept(&spool).len(), 4);
    spool.shed(Size { bytes: 1, files: 0 });
    assert_eq!(kept(&spool), ["quiet", "flood2", "flood3"]);
    let bounded = LogSpool::new(node.0.path(), Some(2 << 30), &mut Registry::default());
    bounded.load();
    bounded.trim();
    assert_eq!(kept(&bounded), ["quiet", "flood3"]);
}
