//! The findings about the disks on which servers keep uploads, results and archived logs.

use proto::raftsman_v1::{LowDisk, ServerReport};

use super::{Finding, Kind};

/// What a directory holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Content {
    Files,
    Logs,
}

impl Content {
    /// The value of `LowDisk.content`.
    pub fn name(self) -> &'static str {
        match self {
            Content::Files => "files",
            Content::Logs => "logs",
        }
    }
}

/// The free space below which a disk gets a warning, if nothing is stored below `floor_bytes`.
pub fn warning_bytes(floor_bytes: u64) -> u64 {
    floor_bytes.saturating_add(floor_bytes / 2)
}

pub(super) fn findings(servers: &[ServerReport]) -> impl Iterator<Item = Finding> {
    servers.iter().flat_map(|server| server.low_disks.iter().map(|disk| finding(&server.name, disk)))
}

fn finding(server: &str, disk: &LowDisk) -> Finding {
    let has_logs = disk.content == Content::Logs.name();
    let content = if has_logs { "archived logs" } else { "uploads or results" };
    let flag = if has_logs { "--log-archive-min-free" } else { "--files-min-free" };
    // No amount of free space is below a floor of 0, which stands for a disk that takes no writes.
    if disk.floor_bytes == 0 {
        let message = format!(
            "the disk of {} on server {server} is read-only, failing or hung, so that server stores no more {content}; see \
             `dmesg`, and repair it",
            disk.directory
        );
        return Finding::new(Kind::ServerDiskReadOnly, message).about_server(server);
    }
    let floor = disk.floor_bytes >> 20;
    let state = if disk.full {
        format!("{floor} MiB free, so that server stores no more {content}")
    } else {
        let threshold = warning_bytes(disk.floor_bytes) >> 20;
        format!("{threshold} MiB free, and below {floor} MiB that server will store no more {content}")
    };
    let message = format!(
        "the disk of {} on server {server} has less than {state}; free space or inodes there, or see {flag}",
        disk.directory
    );
    Finding::new(if disk.full { Kind::ServerDiskFull } else { Kind::ServerDiskLow }, message).about_server(server)
}
