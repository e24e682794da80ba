//! Chooses the checkpoint with which an attempt starts, and finds out what the attempt has changed.
//!
//! Each checkpoint names the one from which it was made, and the servers list that chain from its newest link. A retry that goes
//! back only raises the Job's `rewinds`, and a Pod skips one link for each rewind since the newest was stored.
//!
//! ```text
//!  A <-- B (torn)     rewinds: 0
//!  ^
//!  +---- C <-- D      rewinds: 1
//! ```
//!
//! The servers list a copy as `unmatched` if the collected files that its task wrote after it never arrived. The attempt then starts
//! from the link before it, and writes them again.
//!
//! Each rank of a gang adds a link for every attempt, even without anything new. That tells the servers which attempts are whole.

use std::path::Path;
use std::{fs, io};

use api::checkpoint::{COLLECTED_SUFFIX, EXECUTOR_PROGRESS, is_executor};
use prost::Message;
use proto::core_v1::FilesCheckpoint;
use proto::raftsman_v1::{CheckpointOrigin, CollectedFiles, GangAttempt, TaskResult};

use super::confined::{Mode, Packer};
use super::error::Error;
use super::fallback;
use super::ledger::{Blame, Ledger};
use super::scratch::ROOT;
use super::volume::is_direct;

/// In a volume: the origin of the checkpoint that its Pod may store.
const ORIGIN: &str = "checkpoint-origin";
/// The digest of the content that it started with, and the same for [`EXECUTOR_PROGRESS`].
const CONTENT: &str = "checkpoint-content";
const PROGRESS: &str = "checkpoint-progress";

/// What an attempt has done to the checkpoint's directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// It had no files, and has none.
    StillEmpty,
    Unchanged,
    /// It had files, and has none.
    Emptied,
    /// Only the executor's own records have changed.
    Bookkeeping,
    Progress,
}

/// How the containers of an attempt have exited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// With the checkpoint's `exitCode`.
    AsksToContinue,
    /// With 0, or by SIGTERM.
    Orderly,
    Crashed,
}

impl Ending {
    /// From the exit codes of the main containers.
    pub fn of(codes: impl Iterator<Item = i32>, checkpoint: &FilesCheckpoint) -> Ending {
        let failures = Vec::from_iter(codes.filter(|code| *code != 0));
        if failures.iter().all(|code| *code == 128 + libc::SIGTERM && Some(*code) != checkpoint.exit_code) {
            Ending::Orderly
        } else if failures.iter().all(|code| Some(*code) == checkpoint.exit_code) {
            Ending::AsksToContinue
        } else {
            Ending::Crashed
        }
    }
}

impl Change {
    /// Whether the attempt adds a link. `gang`: as [`choose`] has left it. `has_collected`: collected files would continue with
    /// the link, although they are ahead of a checkpoint without progress.
    pub fn is_stored(self, ending: Ending, gang: Option<GangAttempt>, has_collected: bool) -> bool {
        let is_rank = gang.is_some();
        match self {
            Change::Progress => true,
            Change::Bookkeeping => is_rank || !has_collected,
            Change::StillEmpty => is_rank,
            // A rank that has saved before, and crashes before it saves again, is behind its peers.
            Change::Unchanged => gang.is_some_and(|before| !before.progress || ending != Ending::Crashed),
            Change::Emptied => false,
        }
    }
}

pub struct Choice<'a> {
    pub start: Option<&'a TaskResult>,
    /// That of the next checkpoint. Its `gang.progress` and `termination_message` are still those of `start`.
    pub origin: CheckpointOrigin,
    pub blame: Option<Blame>,
}

/// What the servers have listed for a Pod, from the newest link.
#[derive(Clone, Copy)]
pub struct Chains<'a> {
    pub own: &'a [TaskResult],
    /// For the other ranks of a gang. They start from the same attempt as rank 0.
    pub of_rank_0: Option<&'a [TaskResult]>,
    /// See [`api::rendezvous::falls_back_together`].
    pub gang_falls_back: bool,
}

/// What one chain says by itself.
struct Reading<'a> {
    current: Option<&'a TaskResult>,
    /// An older link during a fallback.
    start: Option<&'a TaskResult>,
    blame: Option<Blame>,
}

fn origin_of(link: Option<&TaskResult>) -> CheckpointOrigin {
    link.and_then(|link| link.checkpoint.clone()).unwrap_or_default()
}

/// The ID of the collected files that continue with a link, and the origin that describes them.
pub fn output_of(link: &TaskResult) -> Option<(String, &CheckpointOrigin)> {
    match &link.amendment {
        Some(amendment) => Some((amendment.id.clone(), amendment.origin.as_ref()?)),
        None => Some((format!("{}{COLLECTED_SUFFIX}", link.id), link.checkpoint.as_ref()?)),
    }
}

fn attempt_of(link: &TaskResult) -> Option<GangAttempt> {
    link.checkpoint.as_ref()?.gang
}

fn read<'a>(
    chain: &'a [TaskResult],
    own: &FilesCheckpoint,
    job_uid: &str,
    falls_back: bool,
) -> Result<Reading<'a>, Error> {
    let is_whole = origin_of(chain.last()).parent.is_empty();
    // A rank that is replaced alone joins the attempt that its peers are still running.
    let is_own_progress = |gang: GangAttempt| gang.id == own.attempt && gang.progress;
    let is_usable = |link: &TaskResult| !link.unmatched || attempt_of(link).is_some_and(is_own_progress);
    let current = chain.iter().position(is_usable).unwrap_or(if is_whole { chain.len() } else { 0 });
    let rewinds = own.rewinds.cast_unsigned().saturating_sub(origin_of(chain.first()).rewinds);
    // The other ranks may not have an incomplete set in their chains.
    let links = chain[current..].iter().filter(|link| !link.unmatched || origin_of(Some(link)).copy == 0);
    let links: Vec<&TaskResult> = links.skip(rewinds as usize).collect();
    if links.is_empty() && !is_whole {
        return Err(Error::NoCheckpoint);
    }
    let current = links.first().copied();
    let (start, blame) = if falls_back { fallback::choose(&links, job_uid, own.attempt != 0) } else { (current, None) };
    Ok(Reading { current, start, blame })
}

/// Gives a rank its parts of the attempts that rank 0 has chosen. `alone`: what its own chain says.
fn follow<'a>(
    chain: &'a [TaskResult],
    alone: Result<Reading<'a>, Error>,
    rank_0: Reading<'_>,
    attempt: i64,
) -> Result<Reading<'a>, Error> {
    let is_earlier = |link: &TaskResult| attempt_of(link).is_some_and(|gang| gang.id != attempt);
    let own_current = alone.as_ref().ok().map(|alone| alone.current);
    if [rank_0.current, own_current.flatten()].into_iter().flatten().any(|link| !is_earlier(link)) {
        return alone;
    }
    let part_of = |link: Option<&TaskResult>| {
        let wanted = attempt_of(link?)?.id;
        chain.iter().find(|own| attempt_of(own).is_some_and(|gang| gang.id == wanted))
    };
    // An attempt counts without a rank that has never had files.
    let is_empty = |link: Option<&TaskResult>| link.and_then(attempt_of).is_none_or(|gang| gang.empty);
    let start = match part_of(rank_0.start) {
        None if rank_0.start.is_some() => own_current.filter(|own| is_empty(*own)).ok_or(Error::NoCheckpoint)?,
        start => start,
    };
    Ok(Reading { current: part_of(rank_0.current).or(start), start, blame: rank_0.blame })
}

pub fn choose<'a>(chains: Chains<'a>, own: &FilesCheckpoint, job_uid: String) -> Result<Choice<'a>, Error> {
    // The executor fails whenever a call raises.
    let falls_back = !is_executor(&own.path) && (own.attempt == 0 || chains.gang_falls_back);
    let Reading { current, start, blame } = match chains.of_rank_0 {
        None => read(chains.own, own, &job_uid, falls_back)?,
        Some(of_rank_0) => {
            let rank_0 = read(of_rank_0, own, &job_uid, falls_back)?;
            follow(chains.own, read(chains.own, own, &job_uid, false), rank_0, own.attempt)?
        }
    };
    let newest = origin_of(chains.own.first());
    let skipped = current.filter(|current| Some(*current) != start);
    let parent = origin_of(start);
    let output = start.and_then(output_of).map(|(_, output)| output.clone()).unwrap_or_default();
    let resumed = parent.gang.map_or(0, |gang| if gang.id == own.attempt { gang.resumed } else { gang.id });
    let progress = start.is_some() && parent.gang.is_none_or(|gang| gang.progress);
    let gang = GangAttempt { id: own.attempt, ranks: own.ranks.cast_unsigned(), resumed, progress, empty: false };
    let start_id = start.map(|start| start.id.clone()).unwrap_or_default();
    let origin = CheckpointOrigin {
        sequence: newest.sequence.saturating_add(1),
        settled: if parent.unsettled { parent.settled } else { start_id.clone() },
        parent: start_id,
        skipped: skipped.map(|skipped| skipped.id.clone()).unwrap_or_default(),
        amends: String::new(),
        orderly: false,
        copy: 0,
        unsettled: false,
        termination_message: output.termination_message,
        rewinds: own.rewinds.cast_unsigned(),
        continuations: if newest.job_uid == job_uid { newest.continuations } else { 0 },
        job_uid,
        collected: Some(CollectedFiles::default()),
        incomplete: output.incomplete,
        gang: (own.attempt != 0).then_some(gang),
    };
    Ok(Choice { start, origin, blame })
}

/// Remembers what the attempt starts with.
pub async fn record_start(packer: &Packer, volume: &Path, path: &str, choice: Choice<'_>) -> Result<(), Error> {
    let Choice { start, origin, blame } = choice;
    let resumed = start.and_then(|start| start.time?.seconds);
    fs::write(volume.join(CONTENT), content(packer, volume, path).await?)?;
    let version = if started_with_files(volume) { Some(packer.scan(path, false).await?.version) } else { None };
    Ledger { version, resumed, blame, ..Ledger::default() }.create(volume)?;
    if is_executor(path) {
        fs::write(volume.join(PROGRESS), content(packer, volume, EXECUTOR_PROGRESS).await?)?;
    }
    Ok(fs::write(volume.join(ORIGIN), origin.encode_to_vec())?)
}

pub fn started_with_files(volume: &Path) -> bool {
    fs::metadata(volume.join(CONTENT)).is_ok_and(|digest| digest.len() > 0)
}

/// The origin of the checkpoint that the volume's Pod may store. `has_collected`: some collected paths continue with it.
pub fn origin(volume: &Path, has_collected: bool) -> Result<CheckpointOrigin, Error> {
    let mut origin = CheckpointOrigin::decode(&*fs::read(volume.join(ORIGIN))?).map_err(io::Error::other)?;
    // An agent before 0.5.0 has restored only the directory.
    origin.incomplete |= has_collected && origin.collected.is_none() && !origin.parent.is_empty();
    Ok(origin)
}

pub async fn change(packer: &Packer, volume: &Path, path: &str) -> Result<Change, Error> {
    let before = fs::read_to_string(volume.join(CONTENT))?;
    let now = content(packer, volume, path).await?;
    if now.is_empty() {
        return Ok(if before.is_empty() { Change::StillEmpty } else { Change::Emptied });
    }
    if now == before {
        return Ok(Change::Unchanged);
    }
    if !is_executor(path) || is_missing(volume, EXECUTOR_PROGRESS) {
        return Ok(Change::Progress);
    }
    let before = fs::read_to_string(volume.join(PROGRESS)).unwrap_or_default();
    let now = content(packer, volume, EXECUTOR_PROGRESS).await?;
    Ok(if now.is_empty() || now == before { Change::Bookkeeping } else { Change::Progress })
}

pub fn is_missing(volume: &Path, path: &str) -> bool {
    let root = volume.join(ROOT);
    is_direct(&root, Path::new(path)) && root.join(path).try_exists().is_ok_and(|exists| !exists)
}

/// The digest of a directory without its modification times. It is empty if there are no files.
async fn content(packer: &Packer, volume: &Path, path: &str) -> Result<String, Error> {
    // Most tasks start with an empty directory, which is not worth a process.
    let root = volume.join(ROOT);
    let has_no_entries = || fs::read_dir(root.join(path)).is_ok_and(|mut entries| entries.next().is_none());
    if is_missing(volume, path) || (is_direct(&root, Path::new(path)) && has_no_entries()) {
        return Ok(String::new());
    }
    let packed = packer.hash(Mode::Content, &[path.to_owned()]).await?;
    Ok(packed.archive.map(|source| source.digest()).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use proto::raftsman_v1::CheckpointFallback;

    use super::*;

    /// Each link is an ID and its parent's.
    fn chain(links: &[(&str, &str)], rewinds: u32) -> Vec<TaskResult> {
        let link = |&(id, parent): &(&str, &str)| {
            let origin = CheckpointOrigin {
                sequence: 7,
                parent: parent.into(),
                rewinds,
                continuations: 3,
                job_uid: "job".into(),
                ..CheckpointOrigin::default()
            };
            TaskResult { id: id.into(), checkpoint: Some(origin), ..TaskResult::default() }
        };
        links.iter().map(link).collect()
    }

    fn alone(own: &[TaskResult]) -> Chains<'_> {
        Chains { own, of_rank_0: None, gang_falls_back: false }
    }

    fn parent(chain: &[TaskResult], rewinds: i32, attempt: i64) -> Option<String> {
        let own = FilesCheckpoint { rewinds, attempt, ..FilesCheckpoint::default() };
        choose(alone(chain), &own, "job".into()).ok().map(|choice| choice.origin.parent)
    }

    #[test]
    fn each_rewind_goes_back_once_and_never_skips_a_missing_checkpoint() {
        let (whole, cut) = ([("b", "a"), ("a", "")], [("c", "b"), ("b", "a")]);
        for (chain, rewinds, expected) in [
            (chain(&[], 0), 1, Some("")),
            (chain(&whole, 0), 0, Some("b")),
            (chain(&whole, 0), 1, Some("a")),
            (chain(&whole, 1), 1, Some("b")),
            (chain(&whole, 0), 2, Some("")),
            (chain(&cut, 0), 2, None),
        ] {
            assert_eq!(parent(&chain, rewinds, 0).as_deref(), expected);
        }
    }

    #[test]
    fn a_rank_without_anything_new_joins_its_attempt_unless_it_has_crashed_with_older_state() {
        let own = FilesCheckpoint { exit_code: Some(85), ..FilesCheckpoint::default() };
        for (code, unchanged) in [(0, true), (85, true), (143, true), (1, false), (137, false)] {
            let ending = Ending::of([code].into_iter(), &own);
            let rank = |progress| Some(GangAttempt { progress, ..GangAttempt::default() });
            let stored = [Change::StillEmpty, Change::Unchanged].map(|it| it.is_stored(ending, rank(true), true));
            assert_eq!(stored, [true, unchanged], "{code}");
            assert!(Change::Unchanged.is_stored(ending, rank(false), true), "it does not save with its peers");
            assert!(!Change::Unchanged.is_stored(ending, None, true));
        }
    }

    #[test]
    fn a_retry_continues_the_sequence_with_new_continuations() {
        for (job, continuations) in [("job", 3), ("retry", 0)] {
            let origin =
                choose(alone(&chain(&[("a", "")], 0)), &FilesCheckpoint::default(), job.into()).unwrap().origin;
            assert_eq!((origin.sequence, origin.continuations), (8, continuations));
        }
    }

    #[test]
    fn a_task_skips_a_copy_whose_later_output_is_missing() {
        for (links, expected) in [(&[("b", "a"), ("a", "")][..], "a"), (&[("a", "")], "")] {
            let mut chain = chain(links, 0);
            chain[0].unmatched = true;
            let copy = chain[0].checkpoint.as_mut().unwrap();
            copy.copy = 1;
            copy.incomplete = true;
            let origin = choose(alone(&chain), &FilesCheckpoint::default(), "job".into()).unwrap().origin;
            assert_eq!((origin.parent.as_str(), origin.incomplete), (expected, false));
        }
    }

    #[test]
    fn a_rank_skips_an_unmatched_checkpoint_unless_it_is_replaced_alone() {
        for (progress, attempt, rewinds, expected) in
            [(true, 6, 0, "b"), (true, 6, 1, "a"), (true, 5, 0, "c"), (false, 5, 0, "b")]
        {
            let mut chain = chain(&[("c", "b"), ("b", "a"), ("a", "")], 0);
            chain[0].unmatched = true;
            chain[0].checkpoint.as_mut().unwrap().gang = Some(GangAttempt { id: 5, progress, ..Default::default() });
            assert_eq!(parent(&chain, rewinds, attempt).as_deref(), Some(expected));
        }
    }

    /// A link for each of these attempts, whose number is its ID. The last has no parent.
    fn of_rank(attempts: &[i64], empty: bool) -> Vec<TaskResult> {
        let link = |(at, &id): (usize, &i64)| {
            let parent = attempts.get(at + 1).map(i64::to_string).unwrap_or_default();
            let gang = Some(GangAttempt { id, empty, ..GangAttempt::default() });
            let checkpoint = Some(CheckpointOrigin { parent, gang, copy: 1, ..CheckpointOrigin::default() });
            TaskResult { id: id.to_string(), checkpoint, ..TaskResult::default() }
        };
        attempts.iter().enumerate().map(link).collect()
    }

    #[test]
    fn a_rank_starts_from_the_attempt_of_rank_0_or_not_at_all() {
        for (first, failures, own, is_empty, expected) in [
            (&[3, 2][..], 1, &[3, 2][..], false, Some(("3", ""))),
            (&[3, 2], 2, &[3, 2], false, Some(("2", "3"))),
            (&[3, 2], 3, &[3, 2], false, Some(("3", ""))),
            (&[3], 2, &[3], false, Some(("", "3"))),
            (&[2], 0, &[3, 2], false, Some(("2", ""))),
            (&[], 0, &[3, 2], false, Some(("", ""))),
            (&[3, 2], 2, &[3, 1], false, None),
            (&[3, 2], 0, &[2], false, None),
            (&[3, 2], 0, &[2], true, Some(("2", ""))),
        ] {
            let (mut of_rank_0, own) = (of_rank(first, false), of_rank(own, is_empty));
            if let Some(current) = of_rank_0.first_mut() {
                current.fallback = Some(CheckpointFallback { job_uid: "job".into(), failures, attempt: 8 });
            }
            let chains = Chains { own: &own, of_rank_0: Some(&of_rank_0), gang_falls_back: true };
            let choice = choose(chains, &FilesCheckpoint { attempt: 9, ..FilesCheckpoint::default() }, "job".into());
            let origin = choice.ok().map(|choice| choice.origin);
            assert_eq!(origin.as_ref().map(|it| (&*it.parent, &*it.skipped)), expected, "{first:?} {failures}");
        }
    }
}
