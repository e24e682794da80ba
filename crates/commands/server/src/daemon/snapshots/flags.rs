//! The flags of scheduled snapshots.

use std::path::{Path, PathBuf};

use api::schedule::Schedule;
use apiserver::file_backup::Contents;
use chrono::Utc;
use data_dir::managed;
use data_dir::member::MemberFiles;
use exit_code::Failure;
use sha2::{Digest, Sha256};

use crate::backup::files::Include;
use crate::backup::location::Location;
use crate::backup::s3::S3Flags;

const DEFAULT_SCHEDULE: &str = "0 */6 * * *";
const DEFAULT_ID: &str = "default";
const DEFAULT_RETENTION: u16 = 8;

#[derive(Clone, Debug, clap::Args)]
pub struct SnapshotFlags {
    /// When to take snapshots: a cron expression in UTC, `@every 30m`, or `off` [default: `0 */6 * * *` in a cluster
    /// created with --init, or with another --snapshot flag; otherwise off]
    #[arg(long, value_name = "CRON", env = "RAFTSMAN_SNAPSHOT_SCHEDULE", value_parser = when)]
    snapshot_schedule: Option<When>,
    /// Directory or s3://BUCKET/PREFIX for scheduled snapshots [default: DATA_DIR/snapshots]
    #[arg(long, value_name = "DIR|URL", env = "RAFTSMAN_SNAPSHOT_DESTINATION")]
    snapshot_destination: Option<PathBuf>,
    /// Number of scheduled snapshots to keep, from 1 to 10000 [default: 8]
    #[arg(long, value_name = "N", env = "RAFTSMAN_SNAPSHOT_RETENTION", value_parser = clap::value_parser!(u16).range(1..=10_000))]
    snapshot_retention: Option<u16>,
    /// Comma-separated files that scheduled snapshots include, in addition to the uploads of CronJobs, PodTemplates and
    /// unfinished Jobs
    #[arg(long, value_name = "FILES", env = "RAFTSMAN_SNAPSHOT_INCLUDE", value_enum, value_delimiter = ',')]
    snapshot_include: Vec<Include>,
    #[command(flatten)]
    pub s3: S3Flags,
}

#[derive(Clone, Debug)]
enum When {
    Off,
    /// With its text.
    At(Box<Schedule>, String),
}

fn when(text: &str) -> Result<When, String> {
    let text = text.trim();
    if text.eq_ignore_ascii_case("off") {
        return Ok(When::Off);
    }
    // The parser would accept the prefix and ignore it.
    if text.starts_with("TZ=") || text.starts_with("CRON_TZ=") {
        return Err("the schedule is always in UTC; remove the time zone".to_owned());
    }
    let expected = "expected five cron fields such as \"0 */6 * * *\", \"@every 30m\" or \"off\"";
    let schedule = Schedule::parse(text, None).map_err(|error| format!("{error}; {expected}"))?;
    schedule.next_after(Utc::now()).ok_or("this schedule never fires; use \"off\" to disable snapshots")?;
    Ok(When::At(Box::new(schedule), Vec::from_iter(text.split_whitespace()).join(" ")))
}

/// The checked flags.
pub struct Settings {
    pub(super) schedule: Schedule,
    schedule_text: String,
    pub(super) destination: Location,
    /// Equal on the servers that share the work. Those with the default destination share it too, although each has its own
    /// directory.
    pub(super) destination_id: String,
    pub(super) retention: usize,
    pub(super) included: Contents,
    pub(super) s3: S3Flags,
    pub(super) data_dir: PathBuf,
    /// Whether a flag asks for snapshots. Otherwise only a managed server takes them.
    is_requested: bool,
    files: Option<MemberFiles>,
}

impl Settings {
    /// The flags and values that must be equal on the servers that have this destination.
    pub fn shared(&self) -> [(String, String); 3] {
        let scope =
            if self.destination_id == DEFAULT_ID { String::new() } else { format!(" for {}", self.destination) };
        let included: Vec<String> = self.included.iter().map(|content| format!("{content:?}").to_lowercase()).collect();
        [
            ("--snapshot-include", included.join(",")),
            ("--snapshot-retention", self.retention.to_string()),
            ("--snapshot-schedule", self.schedule_text.clone()),
        ]
        .map(|(flag, value)| (format!("{flag}{scope}"), value))
    }

    pub(super) fn is_enabled(&self) -> bool {
        self.is_requested || self.is_managed()
    }

    pub(super) fn is_managed(&self) -> bool {
        self.files.as_ref().is_some_and(managed::is_managed)
    }
}

impl SnapshotFlags {
    /// `None` if this server takes no snapshots. `has_store` is false with `--store-endpoints`.
    pub fn settings(
        &self,
        data_dir: &Path,
        files: Option<&MemberFiles>,
        has_store: bool,
    ) -> Result<Option<Settings>, Failure> {
        let When::At(schedule, schedule_text) =
            self.snapshot_schedule.clone().map_or_else(|| when(DEFAULT_SCHEDULE), Ok).map_err(Failure::Usage)?
        else {
            return Ok(None);
        };
        let is_requested = self.snapshot_schedule.is_some()
            || self.snapshot_destination.is_some()
            || self.snapshot_retention.is_some()
            || !self.snapshot_include.is_empty();
        if is_requested && !has_store {
            return Err(Failure::Usage(
                "scheduled snapshots need the built-in store; remove the --snapshot flags, and back up the store of \
                 --store-endpoints with its own tools"
                    .into(),
            ));
        }
        if !is_requested && (!has_store || files.is_none()) {
            return Ok(None);
        }
        let invalid = |error| Failure::Usage(format!("--snapshot-destination: {error}"));
        let given = self.snapshot_destination.as_deref().map(Location::parse).transpose().map_err(invalid)?;
        let destination_id = match &given {
            Some(location) => format!("{:.16x}", Sha256::digest(location.to_string().trim_end_matches('/'))),
            None => DEFAULT_ID.to_owned(),
        };
        let destination = match given.unwrap_or_else(|| Location::default_in(data_dir)) {
            Location::Path(path) => Location::Path(outside_store(&path, data_dir)?),
            url => self.s3.check().map(|()| url).map_err(|error| Failure::Usage(error.to_string()))?,
        };
        Ok(Some(Settings {
            schedule: *schedule,
            schedule_text,
            destination,
            destination_id,
            retention: self.snapshot_retention.unwrap_or(DEFAULT_RETENTION).into(),
            included: Include::contents(&self.snapshot_include),
            s3: self.s3.clone(),
            data_dir: data_dir.to_owned(),
            is_requested,
            files: files.cloned(),
        }))
    }
}

/// The absolute path. The store removes files that it does not know, and a restore replaces its directory.
fn outside_store(path: &Path, data_dir: &Path) -> Result<PathBuf, Failure> {
    let absolute = |path: &Path| std::path::absolute(path).map_err(Failure::failed);
    let (path, store) = (absolute(path)?, absolute(&data_dir.join("store"))?);
    if path.starts_with(&store) {
        return Err(Failure::Usage(format!("--snapshot-destination must be outside {}", store.display())));
    }
    Ok(path)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        flags: SnapshotFlags,
    }

    fn settings(args: &[&str], has_store: bool) -> Result<Option<Settings>, String> {
        let line = Line::try_parse_from([&["server"], args].concat()).map_err(|error| error.to_string())?;
        line.flags.settings(Path::new("/data"), None, has_store).map_err(|failure| failure.to_string())
    }

    #[test]
    fn any_flag_opts_in_and_off_wins() {
        assert!(settings(&[], true).unwrap().is_none());
        let opted_in = settings(&["--snapshot-retention", "3"], true).unwrap().unwrap();
        assert!(opted_in.is_enabled());
        assert_eq!(opted_in.destination.to_string(), "/data/snapshots");
        assert!(settings(&["--snapshot-retention", "3", "--snapshot-schedule", "off"], false).unwrap().is_none());
        assert!(settings(&["--snapshot-retention", "3"], false).err().unwrap().contains("built-in store"));
    }

    #[test]
    fn bad_values_are_rejected_with_the_reason() {
        for (args, reason) in [
            (&["--snapshot-schedule", "6h"][..], "@every 30m"),
            (&["--snapshot-schedule", "0 0 31 2 *"], "never fires"),
            (&["--snapshot-schedule", "CRON_TZ=Asia/Tokyo 0 3 * * *"], "UTC"),
            (&["--snapshot-retention", "0"], "1..=10000"),
            (&["--snapshot-include", "results,logs"], "checkpoints"),
            (&["--snapshot-destination", "https://example.com/bucket"], "--s3-endpoint"),
            (&["--snapshot-destination", "/data/store/snapshots"], "must be outside"),
            (&["--snapshot-destination", "s3://b", "--s3-endpoint", "localhost:9000"], "invalid --s3-endpoint"),
        ] {
            let error = settings(args, true).err().unwrap();
            assert!(error.contains(reason), "{args:?}: {error}");
        }
    }
}
