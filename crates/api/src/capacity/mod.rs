//! The servers' limited resources and their thresholds.

mod advice;

pub use advice::{free_space_advice, prune_command};
use proto::raftsman_v1::CapacityUse;
use serde::{Deserialize, Serialize};

/// A level ends this many percentage points below its threshold, so that it does not flap.
const HYSTERESIS: u64 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Resource {
    Memory,
    Store,
    /// The records of uploads and results. Their limit rejects files, not Jobs.
    FileRecords,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Level {
    #[default]
    Normal,
    Warning,
    /// New Jobs are refused.
    Full,
}

impl Resource {
    pub fn name(self) -> &'static str {
        match self {
            Resource::Memory => "memory",
            Resource::Store => "store",
            Resource::FileRecords => "fileRecords",
        }
    }

    fn warning_percent(self) -> u64 {
        match self {
            Resource::Memory => 50,
            Resource::Store => 70,
            Resource::FileRecords => 80,
        }
    }

    /// The remaining memory is for accepted Jobs, large lists, a restart, fragmentation and the executable's pages.
    pub fn full_percent(self) -> Option<u64> {
        match self {
            Resource::Memory => Some(65),
            Resource::Store => Some(90),
            Resource::FileRecords => None,
        }
    }

    pub fn level(self, percent: u64, previous: Level) -> Level {
        let reaches = |level, threshold| percent >= if previous >= level { threshold - HYSTERESIS } else { threshold };
        if self.full_percent().is_some_and(|threshold| reaches(Level::Full, threshold)) {
            Level::Full
        } else if reaches(Level::Warning, self.warning_percent()) {
            Level::Warning
        } else {
            Level::Normal
        }
    }
}

impl Level {
    fn name(self) -> &'static str {
        match self {
            Level::Normal => "Normal",
            Level::Warning => "Warning",
            Level::Full => "Full",
        }
    }
}

/// One measurement by one server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Usage {
    pub resource: Resource,
    pub server: String,
    /// Set if the limit is that of one namespace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    pub used_bytes: u64,
    pub limit_bytes: u64,
    pub level: Level,
}

impl Usage {
    pub fn percent(&self) -> u64 {
        self.used_bytes.saturating_mul(100) / self.limit_bytes.max(1)
    }

    /// Whether this server causes, or may soon cause, new Jobs to be refused.
    pub fn is_server_warning(&self) -> bool {
        self.level > Level::Normal && self.resource.full_percent().is_some()
    }

    pub fn to_wire(&self) -> CapacityUse {
        let name = self.resource.name();
        CapacityUse {
            resource: self
                .namespace
                .as_ref()
                .map_or_else(|| name.to_owned(), |namespace| format!("{name}/{namespace}")),
            server: self.server.clone(),
            used_bytes: self.used_bytes,
            limit_bytes: self.limit_bytes,
            level: self.level.name().to_owned(),
        }
    }

    /// `None` for a resource or level of a later release.
    pub fn from_wire(wire: &CapacityUse) -> Option<Usage> {
        let mut parts = wire.resource.split('/');
        let name = parts.next()?;
        Some(Usage {
            resource: [Resource::Memory, Resource::Store, Resource::FileRecords]
                .into_iter()
                .find(|it| it.name() == name)?,
            server: wire.server.clone(),
            namespace: parts.next().map(str::to_owned),
            used_bytes: wire.used_bytes,
            limit_bytes: wire.limit_bytes,
            level: [Level::Normal, Level::Warning, Level::Full].into_iter().find(|it| it.name() == wire.level)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::Level::{Full, Normal, Warning};
    use super::*;

    #[test]
    fn a_level_ends_below_the_threshold_at_which_it_began() {
        let mut level = Normal;
        let levels = [49, 50, 64, 65, 60, 59, 64, 45, 44].map(|percent| {
            level = Resource::Memory.level(percent, level);
            level
        });
        assert_eq!(levels, [Normal, Warning, Warning, Full, Full, Warning, Warning, Warning, Normal]);
        assert_eq!(Resource::FileRecords.level(100, Warning), Warning);
    }
}
