//! What a Pod has copied and stored of its checkpoint. It is a synced file in the Pod's volume, so it survives the agent and a reboot.

use std::path::Path;
use std::{fs, io};

use atomic_file::Durability;
use proto::raftsman_v1::{CheckpointOrigin, TerminationMessage};
use serde::{Deserialize, Serialize};

use super::scratch::unblock;

const FILE: &str = "checkpoint-copies";

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Ledger {
    /// The number of the latest copy. None is used twice, because the servers may have sealed a copy whose upload seemed to fail.
    pub taken: u32,
    /// The version of the directory that needs no further copy.
    pub version: Option<u64>,
    /// The version of the collected files and the termination message in the latest copy or amendment.
    pub output: Option<u64>,
    /// That termination message, as a container and its text.
    pub message: Option<(String, Vec<u8>)>,
    /// When the checkpoint from which the attempt started was stored, in Unix seconds.
    pub resumed: Option<i64>,
    /// The program has saved something in this attempt.
    pub has_saved: bool,
    /// The node's copy, until it is stored.
    pub unsent: Option<Taken>,
    pub stored: Option<Stored>,
    pub answered_set: i64,
    /// What to record if the attempt fails right after resuming.
    pub blame: Option<Blame>,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Taken {
    pub number: u32,
    pub version: u64,
    pub is_unsettled: bool,
    /// In Unix seconds.
    pub time: i64,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Stored {
    pub copy: Taken,
    pub id: String,
    /// As in its origin.
    pub parent: String,
    pub settled: String,
    pub skipped: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blame {
    /// The ID of the task's current checkpoint. For a gang, that of rank 0.
    pub id: String,
    pub failures: u32,
    /// An older one is left to try.
    pub has_older: bool,
}

impl Ledger {
    /// A volume that an older agent has created has none.
    pub fn read(volume: &Path) -> io::Result<Ledger> {
        match fs::read(volume.join(FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Ledger::default()),
            text => Ok(serde_json::from_slice(&text?)?),
        }
    }

    /// For a new volume, which is synced as a whole.
    pub fn create(&self, volume: &Path) -> io::Result<()> {
        fs::write(volume.join(FILE), serde_json::to_vec(self)?)
    }

    pub async fn write(&self, volume: &Path) -> io::Result<()> {
        let path = volume.join(FILE);
        let text = serde_json::to_vec(self)?;
        unblock(move || atomic_file::write_atomic(&path, text, 0o600, Durability::Synced)).await
    }

    pub fn set_output(&mut self, version: Option<u64>, message: Option<TerminationMessage>) {
        self.output = version;
        self.message = message.map(|message| (message.container, message.text));
    }

    pub fn message(&self) -> Option<TerminationMessage> {
        self.message.clone().map(|(container, text)| TerminationMessage { container, text })
    }

    /// Whether the program has saved in this attempt, and this version of its directory is stored.
    pub fn has_stored(&self, version: u64) -> bool {
        self.has_saved && self.stored.as_ref().is_some_and(|stored| stored.copy.version == version)
    }

    /// Makes `origin`, which descends from the attempt's start, descend from its newest stored copy.
    pub fn continue_chain(&self, origin: &mut CheckpointOrigin) {
        let Some(stored) = &self.stored else { return };
        origin.parent.clone_from(&stored.id);
        origin.skipped.clear();
        origin.settled.clone_from(if stored.copy.is_unsettled { &stored.settled } else { &stored.id });
    }

    /// The same for the directory at the exit. If it equals that copy it takes its place, so that going back leads to another state.
    pub fn end_chain(&self, origin: &mut CheckpointOrigin, version: u64) {
        match &self.stored {
            Some(stored) if stored.copy.version == version => {
                origin.parent.clone_from(&stored.parent);
                origin.settled.clone_from(&stored.settled);
                origin.skipped.clone_from(&stored.skipped);
                origin.unsettled &= stored.copy.is_unsettled;
            }
            _ => self.continue_chain(origin),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_exit_follows_the_last_copy_or_replaces_an_equal_one() {
        for (is_unsettled, version, expected) in
            [(false, 8, ("copy", "copy", true)), (true, 8, ("copy", "old", true)), (false, 7, ("parent", "old", false))]
        {
            let copy = Taken { version: 7, is_unsettled, ..Taken::default() };
            let stored =
                Stored { copy, id: "copy".into(), parent: "parent".into(), settled: "old".into(), ..Stored::default() };
            let mut origin = CheckpointOrigin { unsettled: true, ..CheckpointOrigin::default() };
            Ledger { stored: Some(stored), ..Ledger::default() }.end_chain(&mut origin, version);
            assert_eq!((&*origin.parent, &*origin.settled, origin.unsettled), expected);
        }
    }
}
