//! Frees disk space without evicting a Pod, by removing what exited containers have left.
//!
//! First go, oldest first, the directories of finished Pods and the logs of earlier runs of a restarted container. Then go the
//! logs of the other exited containers of unfinished Pods, such as init containers. The records of an unfinished Pod always stay,
//! because they keep its containers from running twice. Archived logs go in a pass of their own, and those that wait for the archive
//! only after all others.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use images::tree::{self, Size};
use shim::{output, record};

use crate::log_spool::LogSpool;
use crate::node::shortage::Shortage;
use crate::runtime::LOG_RUN_DONE;
use crate::runtime::listing::names;
use crate::types::StartId;

/// What has to be freed to end these shortages of a disk, with a margin so that the next log does not start another round.
pub fn needed(shortages: &[Shortage]) -> Size {
    let mut needed = Size::default();
    for shortage in shortages {
        let missing = u64::try_from(shortage.missing().saturating_add(shortage.margin())).unwrap_or(0);
        let amount = if shortage.signal.resource() == "inodes" { &mut needed.files } else { &mut needed.bytes };
        *amount = missing.max(*amount);
    }
    needed
}

pub fn covers(freed: Size, needed: Size) -> bool {
    freed.bytes >= needed.bytes && freed.files >= needed.files
}

/// Ordered as it is removed.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Leftover {
    /// The logs that `kubectl logs` shows for a container of an unfinished Pod.
    is_current: bool,
    finished_ns: i64,
    what: What,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum What {
    /// By uid.
    Pod(String),
    /// In the directory of one run.
    Logs(PathBuf),
}

/// Like [`free`], but removes only logs of which the archive has a copy.
pub fn free_archived(pods: &Path, spool: &LogSpool, needed: Size, is_unfinished: impl Fn(&str) -> bool) -> Size {
    let is_archived = |id: &StartId| {
        let run = pods.join(&id.pod_uid).join(&id.container).join(id.number.to_string());
        run.join(LOG_RUN_DONE).exists() && (is_unfinished(&id.pod_uid) || spool.is_done_with(&id.pod_uid))
    };
    let archived = |rest| reclaim(pods, rest, &is_unfinished, |id| spool.holds(id) || !is_archived(id));
    in_steps(needed, [&archived, &|rest| spool.shed_stored(rest), &archived])
}

/// What [`free`] could free at most. `spool` is the directory of the log spool. Blocking.
pub fn size(pods: &Path, spool: &Path, is_unfinished: impl Fn(&str) -> bool) -> Size {
    let mut size = Size::default();
    // The others are links to the logs in a Pod's directory.
    tree::visit(spool, u64::MAX, |file| {
        if file.is_dir() || file.nlink() == 1 {
            size = size + Size { bytes: file.blocks() * 512, files: 1 };
        }
    });
    for uid in names(pods).unwrap_or_default() {
        for leftover in of_pod(pods, &uid, is_unfinished(&uid), |_| false) {
            let more = match &leftover.what {
                What::Pod(uid) => tree::size(&pods.join(uid), u64::MAX),
                What::Logs(run) => size_of_logs(run).unwrap_or_default(),
            };
            size = size + more;
        }
    }
    size
}

/// Removes logs until `needed` is freed or none is left, and returns what was freed. Blocking.
pub fn free(pods: &Path, spool: &LogSpool, needed: Size, is_unfinished: impl Fn(&str) -> bool) -> Size {
    let unspooled = |rest| reclaim(pods, rest, &is_unfinished, |id| spool.holds(id));
    in_steps(needed, [&unspooled, &|rest| spool.shed(rest), &unspooled])
}

/// Each step gets what is still needed, and returns what it has freed.
fn in_steps(needed: Size, steps: [&dyn Fn(Size) -> Size; 3]) -> Size {
    let mut freed = Size::default();
    for step in steps {
        if !covers(freed, needed) {
            let [bytes, files] = [needed.bytes.saturating_sub(freed.bytes), needed.files.saturating_sub(freed.files)];
            let more = step(Size { bytes, files });
            freed = Size { bytes: freed.bytes + more.bytes, files: freed.files + more.files };
        }
    }
    freed
}

/// Removes leftovers below `pods`, except those with a run that is kept.
///
/// It adds up sizes instead of asking the file system, because some free their blocks only later.
fn reclaim(
    pods: &Path,
    needed: Size,
    is_unfinished: impl Fn(&str) -> bool,
    is_kept: impl Fn(&StartId) -> bool,
) -> Size {
    let uids = names(pods).unwrap_or_default();
    let mut leftovers: Vec<Leftover> =
        uids.iter().flat_map(|uid| of_pod(pods, uid, is_unfinished(uid), &is_kept)).collect();
    leftovers.sort_unstable();
    let mut freed = Size::default();
    for leftover in leftovers {
        if covers(freed, needed) {
            break;
        }
        let removed = match &leftover.what {
            What::Pod(uid) if is_unfinished(uid) => continue,
            What::Pod(uid) => remove_pod(&pods.join(uid)),
            What::Logs(run) => remove_logs(run),
        };
        match removed {
            Ok(size) => freed = Size { bytes: freed.bytes + size.bytes, files: freed.files + size.files },
            // The Pod was deleted meanwhile.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => tracing::warn!(%error, "cannot reclaim the logs of an exited container"),
        }
    }
    freed
}

fn of_pod(pods: &Path, uid: &str, is_unfinished: bool, is_kept: impl Fn(&StartId) -> bool) -> Vec<Leftover> {
    let (mut logs, mut all_removable) = (Vec::new(), true);
    for name in names(&pods.join(uid)).unwrap_or_default() {
        let container = pods.join(uid).join(&name);
        let runs: Vec<u32> = names(&container).unwrap_or_default().iter().filter_map(|run| run.parse().ok()).collect();
        let latest = runs.iter().copied().max();
        for number in runs {
            let run = container.join(number.to_string());
            let id = StartId { pod_uid: uid.to_owned(), container: name.clone(), number };
            match record::Exit::read(&run) {
                Ok(Some(record::Exit { finished_ns, .. })) if !is_kept(&id) => {
                    logs.push(Leftover { is_current: Some(number) == latest, finished_ns, what: What::Logs(run) });
                }
                _ => all_removable = false,
            }
        }
    }
    match logs.iter().map(|run| run.finished_ns).max() {
        Some(finished_ns) if all_removable && !is_unfinished => {
            vec![Leftover { is_current: false, finished_ns, what: What::Pod(uid.to_owned()) }]
        }
        _ => logs,
    }
}

fn remove_pod(directory: &Path) -> io::Result<Size> {
    let inside = tree::size(directory, u64::MAX);
    tree::remove(directory)?;
    Ok(Size { files: inside.files + 1, ..inside })
}

fn size_of_logs(run: &Path) -> io::Result<Size> {
    let mut size = Size::default();
    for path in output::paths(run)? {
        size = size + Size { bytes: fs::metadata(path)?.blocks() * 512, files: 1 };
    }
    Ok(size)
}

fn remove_logs(run: &Path) -> io::Result<Size> {
    let freed = size_of_logs(run)?;
    output::paths(run)?.into_iter().try_for_each(fs::remove_file)?;
    Ok(freed)
}

#[cfg(test)]
mod tests {
    use api::quantity::Quantity;

    use super::*;
    use crate::node::shortage::Signal;

    fn run(pods: &Path, path: &str, finished_ns: Option<i64>) {
        let run = pods.join(path);
        fs::create_dir_all(&run).unwrap();
        fs::write(output::path(&run, 0), [b'x'; 8192]).unwrap();
        if let Some(finished_ns) = finished_ns {
            record::Exit { finished_ns, ..record::Exit::default() }.write(&run).unwrap();
        }
    }

    #[test]
    fn the_oldest_go_first_and_unfinished_pods_keep_their_records() {
        for needed in [Size { bytes: 1, files: 0 }, Size { bytes: 0, files: 1 }] {
            let pods = tempfile::tempdir().unwrap();
            let pods = pods.path();
            let order = [("old/c/0", 2), ("live/c/0", 3), ("new/c/0", 4), ("live/init/0", 1)];
            order.iter().for_each(|(path, finished_ns)| run(pods, path, Some(*finished_ns)));
            run(pods, "live/c/1", None);
            run(pods, "orphan/c/0", None);
            let has_logs = |path: &str| output::path(&pods.join(path), 0).exists();
            assert_eq!(reclaim(pods, needed, |uid| uid == "live", |_| true), Size::default(), "all are spooled");
            for removed in 1..=order.len() {
                assert!(covers(reclaim(pods, needed, |uid| uid == "live", |_| false), needed));
                let left: Vec<bool> = order.iter().map(|(path, _)| has_logs(path)).collect();
                assert_eq!(left, (0..order.len()).map(|index| index >= removed).collect::<Vec<_>>());
            }
            assert_eq!(reclaim(pods, needed, |uid| uid == "live", |_| false), Size::default());
            assert!(has_logs("live/c/1") && has_logs("orphan/c/0"), "they are running");
            assert!(pods.join("live/c/0/exit").exists() && pods.join("live/init/0/exit").exists());
            assert!(!pods.join("old").exists());
        }
    }

    #[test]
    fn a_log_without_a_copy_in_the_archive_outlasts_newer_ones_that_have_one() {
        let data = tempfile::tempdir().unwrap();
        let pods = data.path().join("pods");
        run(&pods, "bare/c/0", Some(1));
        run(&pods, "archived/c/0", Some(2));
        fs::write(pods.join("archived/c/0").join(LOG_RUN_DONE), "").unwrap();
        let spool = LogSpool::new(data.path(), Some(1 << 20), &mut Default::default());
        let everything = Size { bytes: u64::MAX, files: 0 };
        free_archived(&pods, &spool, everything, |_| false);
        assert_eq!(names(&pods).unwrap(), ["bare"]);
        let left = size(&pods, &data.path().join("log-spool"), |_| false);
        assert_eq!(free(&pods, &spool, everything, |_| false).bytes, left.bytes);
        assert!(names(&pods).unwrap().is_empty());
    }

    #[test]
    fn the_largest_shortage_of_each_resource_counts() {
        let short = |signal, least, available| Shortage {
            signal,
            least: Quantity::bytes(least),
            available: Quantity::bytes(available),
        };
        let all = [short(Signal::Disk, 100, 90), short(Signal::ImageDisk, 150, 90), short(Signal::Inodes, 50, 5)];
        assert_eq!(needed(&all), Size { bytes: 75, files: 50 });
    }
}
