//! Downloads results and extracts them into their staging directories.

use std::collections::HashSet;
use std::fs;
use std::path::{Path, PathBuf};

use exit_code::Failure;
use file_tree::{Limits, Modes, Options, Overwrite};
use futures::{StreamExt, stream};
use proto::raftsman_v1::{BundleRef, TaskResult};
use transfer::Transfer;

use crate::files::progress::Meter;
use crate::files::{destination, remote};
use crate::workload::delivery::report;

/// A larger result resumes in its middle, at the price of being written twice.
const RESUMABLE_BYTES: u64 = 16 << 20;
/// Up to this size, round trips matter more than memory.
const SMALL_BYTES: u64 = 2 << 20;
/// On a file system that ignores case, two files of a result may have one name.
const EXTRACTION: Options = Options { modes: Modes::Umask, overwrite: Overwrite::Never, limits: Limits::CHECKPOINT };

/// Extracts each result to its path, and returns the IDs of those that are lost.
pub async fn stage_all(
    transfer: &Transfer,
    namespace: &str,
    results: impl Iterator<Item = (&TaskResult, PathBuf)>,
) -> Result<HashSet<String>, Failure> {
    let absent = results.filter(|(_, staged)| !staged.exists());
    let (small, large): (Vec<_>, Vec<_>) = absent.partition(|(result, _)| result.bytes <= SMALL_BYTES);
    let meter = Meter::new("Downloading", Some(small.iter().chain(&large).map(|(result, _)| result.bytes).sum()));
    let mut lost = Vec::new();
    for (results, parallel) in [(small, 8), (large, 2)] {
        let stages = stream::iter(results).map(async |(result, staged)| {
            let transfer = transfer.with_progress(meter.follow(false));
            (result.id.clone(), stage(&transfer, namespace, result, &staged).await)
        });
        let mut stages = stages.buffer_unordered(parallel);
        while let Some((id, staged)) = stages.next().await {
            match staged {
                Err(error) if error.is_not_found() || matches!(error, transfer::Error::Corrupt(_)) => {
                    lost.push((id, error))
                }
                staged => staged.map_err(remote::failure).inspect_err(|_| meter.finish())?,
            }
        }
    }
    meter.finish();
    lost.iter().take(3).for_each(|(_, error)| report("Warning", &error.to_string()));
    Ok(lost.into_iter().map(|(id, _)| id).collect())
}

async fn stage(
    transfer: &Transfer,
    namespace: &str,
    result: &TaskResult,
    staged: &Path,
) -> Result<(), transfer::Error> {
    let unfinished = destination::begin_staging(staged)?;
    let spool = staged.with_extension("tar");
    let bundle = BundleRef { namespace: namespace.to_owned(), id: result.id.clone(), pod: String::new() };
    let download = transfer.download(bundle, &result.digest).await?;
    if download.bytes() > RESUMABLE_BYTES {
        download.extract_resumably(&spool, &unfinished, EXTRACTION).await?;
        fs::remove_file(&spool).map_err(file_tree::Error::writing(&spool))?;
    } else {
        download.extract(&unfinished, EXTRACTION).await?;
    }
    Ok(fs::rename(&unfinished, staged).map_err(file_tree::Error::writing(staged))?)
}
