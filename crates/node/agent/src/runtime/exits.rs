//! How a container ended: the shim's record, corrected by what only the agent knows.

use std::io;
use std::path::Path;

use shim::oom;
use shim::record::{Exit, Interruption, Start};
use shim::spec::Spec;

use super::settings::Settings;

/// `None`: the container has not ended, or its shim was killed. Call it before the container's cgroup is removed.
pub fn read(dir: &Path, settings: Settings) -> io::Result<Option<Exit>> {
    let Some(mut exit) = Exit::read(dir)? else { return Ok(None) };
    if exit.reason == "Completed" && !settings.single_process_oom_kill && has_unreported_oom_kill(dir) {
        exit = exit.oom_killed();
        exit.write(dir)?;
    }
    Ok(Some(match Interruption::read(dir)? {
        Some(interruption) => exit.interrupted(&interruption.reason),
        None => exit,
    }))
}

/// A container that was started before 0.2.0 has a shim that ignores OOM kills when the exit code is 0.
fn has_unreported_oom_kill(dir: &Path) -> bool {
    let spec = Spec::read(dir).ok().filter(|spec| spec.oom_group.is_none());
    spec.and_then(|spec| spec.memory_events).is_some_and(|events| oom::has_killed(&events))
}

/// Records the first interruption of a container whose program still runs. Blocking.
pub fn interrupt(dir: &Path, interruption: &Interruption) -> io::Result<()> {
    let is_running = Start::read(dir)?.is_some_and(|start| start.is_alive());
    if is_running && Interruption::read(dir)?.is_none() { interruption.write(dir) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn an_oom_kill_that_an_older_shim_ignored_fails_the_container() {
        let dir = tempfile::tempdir().unwrap();
        let (dir, events) = (dir.path(), dir.path().join("memory.events"));
        fs::write(&events, "oom 1\noom_kill 1\n").unwrap();
        let code = |oom_group, single_process_oom_kill| {
            Spec { oom_group, memory_events: Some(events.clone()), ..Spec::default() }.write(dir).unwrap();
            Exit { reason: "Completed".to_owned(), ..Exit::default() }.write(dir).unwrap();
            read(dir, Settings { single_process_oom_kill, ..Settings::DEFAULT }).unwrap().unwrap().code
        };
        assert_eq!([code(None, true), code(Some(false), false), code(None, false)], [0, 0, 137]);
        fs::remove_file(&events).unwrap();
        assert_eq!(read(dir, Settings::DEFAULT).unwrap().unwrap().reason, "OOMKilled", "it outlives the cgroup");
    }
}
