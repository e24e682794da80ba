//! The file `spec` says what the shim holds its container to. It holds `key=value` fields, each ended by a NUL byte, for a path may
//! hold everything else. What the container itself is stands in `run/config.json`, which only `raftsman-runtime` reads.

pub mod devices;

use std::ffi::OsString;
use std::fs;
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

/// As the agent has fully worked it out: nothing is defaulted in the file.
#[derive(Clone, Debug, PartialEq)]
pub struct Spec {
    /// The program's bytes in one segment of the log, see [`crate::output::Files`].
    pub output_bytes_max: u64,
    /// The segments that are kept.
    pub output_files_max: u64,
    /// How long the container may take to begin, and then its program.
    pub begin_within_ms: u64,
    /// Between the stop signal and SIGKILL when the shim itself is asked to end.
    pub grace_ms: u64,
    /// What tells the container to end; `None`: SIGTERM.
    pub stop_signal: Option<i32>,
    /// Whether the stop signal and the grace period also apply to the programs that the first process has started.
    pub stops_session: bool,
    /// The file in which the kernel counts the processes that it killed for want of memory (a line `oom_kill N`).
    pub memory_events: Option<PathBuf>,
    /// The file with the CPU time of the container's cgroup: `cpu.stat` (v2) or `cpuacct.usage` (v1).
    pub cpu_usage: Option<PathBuf>,
    /// Whether an OOM kill of any process ends and fails the whole container. `None`: an agent before 0.2.0 wrote the file.
    pub oom_group: Option<bool>,
    /// None: it may run for ever alone.
    pub silence: Option<Silence>,
    /// The file systems of these paths are synced before the exit is recorded.
    pub sync: Vec<PathBuf>,
    /// A regular file that the container reads as its stdin.
    pub stdin_file: Option<PathBuf>,
}

/// How long the node may hear nothing from the control plane before the container must stop running.
#[derive(Clone, Debug, PartialEq)]
pub struct Silence {
    /// The file with the last renewal of the node's Lease, see [`crate::renewal`].
    pub lease: PathBuf,
    /// Counted from that renewal.
    pub after_ms: u64,
    /// How long before that deadline the container gets its stop signal. Zero: it only gets SIGKILL.
    pub grace_ms: u64,
    /// The row of renewals in which the agent decided on this start: it begins in no other. None: in any.
    pub tenure: Option<u64>,
    /// If it is set and the container has that freezer, the container is frozen at the deadline, and gets no stop signal.
    pub freezing: Option<Freezing>,
}

/// How a container is frozen.
#[derive(Clone, Debug, PartialEq)]
pub struct Freezing {
    /// The control file of its cgroup, see [`crate::freezer`].
    pub freezer: PathBuf,
    /// How long one freeze may last before the container is killed.
    pub timeout_ms: u64,
}

impl Default for Spec {
    fn default() -> Spec {
        Spec {
            output_bytes_max: 10 * 1024 * 1024,
            output_files_max: 10,
            // A kubelet gives its runtime as long.
            begin_within_ms: 120_000,
            grace_ms: 30_000,
            stop_signal: None,
            stops_session: false,
            memory_events: None,
            cpu_usage: None,
            oom_group: None,
            silence: None,
            sync: Vec::new(),
            stdin_file: None,
        }
    }
}

impl Spec {
    pub fn write(&self, dir: &Path) -> io::Result<()> {
        fs::write(dir.join("spec"), self.bytes())
    }

    pub fn read(dir: &Path) -> Result<Spec, String> {
        Spec::parse(&fs::read(dir.join("spec")).map_err(|error| format!("spec: {error}"))?)
    }

    fn bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut field = |key: &str, value: &[u8]| {
            for part in [key.as_bytes(), b"=", value, b"\0"] {
                bytes.extend_from_slice(part);
            }
        };
        let silence = self.silence.as_ref();
        let freezing = silence.and_then(|silence| silence.freezing.as_ref());
        let paths = [
            ("memory_events", self.memory_events.as_ref()),
            ("cpu_usage", self.cpu_usage.as_ref()),
            ("stdin_file", self.stdin_file.as_ref()),
            ("lease", silence.map(|silence| &silence.lease)),
            ("freezer", freezing.map(|freezing| &freezing.freezer)),
        ];
        for (key, path) in paths.into_iter().chain(self.sync.iter().map(|path| ("sync", Some(path)))) {
            if let Some(path) = path {
                field(key, path.as_os_str().as_bytes());
            }
        }
        let numbers = [
            ("output_bytes_max", Some(self.output_bytes_max)),
            ("output_files_max", Some(self.output_files_max)),
            ("begin_within_ms", Some(self.begin_within_ms)),
            ("grace_ms", Some(self.grace_ms)),
            ("stop_signal", self.stop_signal.and_then(|signal| u64::try_from(signal).ok())),
            ("stops_session", self.stops_session.then_some(1)),
            ("oom_group", self.oom_group.map(u64::from)),
            ("fence_after_ms", silence.map(|silence| silence.after_ms)),
            ("fence_grace_ms", silence.map(|silence| silence.grace_ms)),
            ("tenure", silence.and_then(|silence| silence.tenure)),
            ("freeze_timeout_ms", freezing.map(|freezing| freezing.timeout_ms)),
        ];
        for (key, number) in numbers {
            if let Some(number) = number {
                field(key, number.to_string().as_bytes());
            }
        }
        bytes
    }

    /// Errors are one line that names the field.
    fn parse(bytes: &[u8]) -> Result<Spec, String> {
        let mut spec = Spec::default();
        let mut lease = None;
        let mut after_ms = None;
        // An agent that does not send it would count an exit code of 0 after the stop signal as success.
        let mut grace_ms = 0;
        let mut tenure = None;
        let mut freezer = None;
        let mut freeze_timeout_ms = None;
        for field in bytes.split(|byte| *byte == 0).filter(|field| !field.is_empty()) {
            let equals = field
                .iter()
                .position(|byte| *byte == b'=')
                .ok_or_else(|| format!("spec: no '=' in {:?}", String::from_utf8_lossy(field)))?;
            let (key, value) = (&field[..equals], &field[equals + 1..]);
            match key {
                // Shims up to 0.2.0 executed this program.
                b"runtime" => {}
                b"output_bytes_max" => spec.output_bytes_max = number("output_bytes_max", value)?,
                b"output_files_max" => spec.output_files_max = number("output_files_max", value)?,
                b"begin_within_ms" => spec.begin_within_ms = number("begin_within_ms", value)?,
                b"grace_ms" => spec.grace_ms = number("grace_ms", value)?,
                b"stop_signal" => spec.stop_signal = i32::try_from(number("stop_signal", value)?).ok(),
                b"memory_events" => spec.memory_events = Some(path(value)),
                b"cpu_usage" => spec.cpu_usage = Some(path(value)),
                b"oom_group" => spec.oom_group = Some(number("oom_group", value)? != 0),
                b"stops_session" => spec.stops_session = number("stops_session", value)? != 0,
                b"sync" => spec.sync.push(path(value)),
                b"stdin_file" => spec.stdin_file = Some(path(value)),
                b"lease" => lease = Some(path(value)),
                b"fence_after_ms" => after_ms = Some(number("fence_after_ms", value)?),
                b"fence_grace_ms" => grace_ms = number("fence_grace_ms", value)?,
                b"tenure" => tenure = Some(number("tenure", value)?),
                b"freezer" => freezer = Some(path(value)),
                b"freeze_timeout_ms" => freeze_timeout_ms = Some(number("freeze_timeout_ms", value)?),
                _ => {
                    return Err(format!("spec: unknown field {:?}", String::from_utf8_lossy(key)));
                }
            }
        }
        let freezing = freezer.zip(freeze_timeout_ms).map(|(freezer, timeout_ms)| Freezing { freezer, timeout_ms });
        spec.silence =
            lease.zip(after_ms).map(|(lease, after_ms)| Silence { lease, after_ms, grace_ms, tenure, freezing });
        Ok(spec)
    }
}

fn path(value: &[u8]) -> PathBuf {
    OsString::from_vec(value.to_owned()).into()
}

fn number(key: &str, value: &[u8]) -> Result<u64, String> {
    let text = String::from_utf8_lossy(value);
    text.parse().map_err(|_| format!("spec: {key} is not a number: {text:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_is_read() {
        let plain = Spec::default();
        let freezing = Some(Freezing { freezer: "/f".into(), timeout_ms: 6 });
        let silence = Silence { lease: path(b"/l\xff\n="), after_ms: u64::MAX, grace_ms: 5, tenure: Some(7), freezing };
        let full = Spec {
            output_bytes_max: 1,
            output_files_max: 2,
            begin_within_ms: 3,
            grace_ms: 4,
            stop_signal: Some(3),
            stops_session: true,
            memory_events: Some("/m".into()),
            cpu_usage: Some("/c".into()),
            oom_group: Some(false),
            silence: Some(silence),
            sync: vec!["/a".into(), "/b=c".into()],
            stdin_file: Some("/i".into()),
        };
        for spec in [plain, full] {
            assert_eq!(Spec::parse(&spec.bytes()), Ok(spec));
        }
    }

    #[test]
    fn what_cannot_be_meant_is_refused_by_name() {
        for (bytes, error) in [
            (b"runtime=a\0grace_ms=x\0".as_slice(), "spec: grace_ms is not a number: \"x\""),
            (b"runtime=a\0colour=red\0", "spec: unknown field \"colour\""),
            (b"runtime\0", "spec: no '=' in \"runtime\""),
        ] {
            assert_eq!(Spec::parse(bytes).unwrap_err(), error);
        }
    }
}
