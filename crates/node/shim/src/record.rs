//! The records `start`, `interruption` and `exit`: lines `key=value`, in which a line break of a value is written as `\n` and a backslash as `\\`.

use std::io;
use std::path::Path;
use std::str::FromStr;
use std::time::Duration;

use atomic_file::{DEFAULT_MODE, Durability, write_atomic};

use crate::disk::{read_text, write_durably};
use crate::{clock, process};

/// What is kept of a message; it goes into the Pod's status.
const MESSAGE_BYTES_MAX: usize = 4096;

/// The reason of a container that was stopped because its node's Lease expired.
pub const FENCED: &str = "NodeUnreachable";

/// The reason of a container that was stopped because `raftsman dev` or the machine shut down.
pub const SHUTDOWN: &str = "NodeShutdown";

/// The reason of a container whose writes to a persistent volume could not be made durable.
pub const SYNC_FAILED: &str = "VolumeSyncFailed";

/// What the shim knows at its container's start.
#[derive(Clone, Debug, PartialEq)]
pub struct Start {
    /// The container's first process, which leads a process group of its own.
    pub pid: i32,
    pub pid_start: u64,
    pub shim_pid: i32,
    pub shim_start: u64,
    pub boot_id: String,
    pub started_ns: i64,
}

/// How the container ended.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Exit {
    /// As a container runtime gives it: the program's exit code, or 128 + signal.
    pub code: i32,
    /// The signal that ended the program, else 0.
    pub signal: i32,
    pub started_ns: i64,
    pub finished_ns: i64,
    /// `Completed`, `Error`, `OOMKilled`, `StartError`, `NodeUnreachable`, `NodeShutdown`, `VolumeSyncFailed` or `ContainerStatusUnknown`.
    pub reason: String,
    pub message: String,
    pub usage: Usage,
    /// For a `StartError`, as a shell would exit: 127 if the command is missing, 126 if it cannot be executed, else 128.
    pub start_code: Option<i32>,
    /// Some output could not be stored.
    pub has_lost_output: bool,
    /// `None`: it was never frozen.
    pub pause: Option<Pause>,
}

/// How long a container that has ended was frozen.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Pause {
    /// Of all its freezes.
    pub total: Duration,
    /// From the end of the last one to the exit. Zero: it ended while frozen.
    pub since_thaw: Duration,
}

impl Pause {
    /// Whether the container never ran again.
    pub fn is_final(&self) -> bool {
        self.since_thaw.is_zero()
    }
}

/// What a container used. `None`: it was not measured, for example by a shim before 0.2.0.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Usage {
    /// Without the page cache.
    pub peak_memory_bytes: Option<u64>,
    pub cpu_milliseconds: Option<u64>,
    /// The page cache may have hidden a higher peak.
    pub is_peak_uncertain: bool,
}

/// What a running container has used until the shim's last sample.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Progress {
    pub memory_bytes: u64,
    pub peak_memory_bytes: u64,
    pub cpu_milliseconds: u64,
    /// `None`: an older shim runs the container.
    pub output: Option<OutputActivity>,
}

/// How recently a container had written to stdout or stderr, as of a sample.
///
/// It is a duration and not a point in time, so a shim that cannot publish samples does not make its container look silent.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct OutputActivity {
    /// Since the last byte, or since the start if there was none. Measured on the boot clock.
    pub silent_for: Duration,
    pub has_printed: bool,
}

impl Progress {
    /// `run` is in memory, so a sample causes no disk write.
    const FILE: &str = "run/usage";

    pub fn write(&self, dir: &Path) -> io::Result<()> {
        let Progress { memory_bytes, peak_memory_bytes, cpu_milliseconds, output } = self;
        let mut text =
            format!("memory_bytes={memory_bytes}\npeak_memory_bytes={peak_memory_bytes}\ncpu_ms={cpu_milliseconds}\n");
        if let Some(OutputActivity { silent_for, has_printed }) = output {
            text += &format!("silent_s={}\nprinted={has_printed}\n", silent_for.as_secs());
        }
        write_atomic(&dir.join(Self::FILE), &text, DEFAULT_MODE, Durability::Unsynced)
    }

    /// `None`: there is no sample yet, or an older shim runs the container.
    pub fn read(dir: &Path) -> io::Result<Option<Progress>> {
        read(dir, Self::FILE, |record| {
            Some(Progress {
                memory_bytes: record.number("memory_bytes")?,
                peak_memory_bytes: record.number("peak_memory_bytes")?,
                cpu_milliseconds: record.number("cpu_ms")?,
                output: record.number("silent_s").map(|seconds| OutputActivity {
                    silent_for: Duration::from_secs(seconds),
                    has_printed: record.value("printed") == Some("true"),
                }),
            })
        })
    }
}

/// Why the node stops a container that has not finished. After its stop signal, exit code 0 no longer means that the work is done.
#[derive(Clone, Debug, PartialEq)]
pub struct Interruption {
    pub reason: String,
    pub message: String,
    /// The cause is the node's, so the Pod gets the condition `DisruptionTarget`.
    pub is_disruption: bool,
}

impl Interruption {
    pub fn write(&self, dir: &Path) -> io::Result<()> {
        let Interruption { reason, message, is_disruption } = self;
        let text = format!("reason={reason}\nmessage={}\ndisruption={is_disruption}\n", escaped(message));
        write_durably(dir, "interruption", &text)
    }

    /// `None`: the container was not interrupted.
    pub fn read(dir: &Path) -> io::Result<Option<Interruption>> {
        read(dir, "interruption", |record| {
            Some(Interruption {
                reason: record.text("reason")?,
                message: record.text("message")?,
                is_disruption: record.value("disruption")? == "true",
            })
        })
    }
}

fn escaped(message: &str) -> String {
    message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)].replace('\\', "\\\\").replace('\n', "\\n")
}

impl Start {
    /// Of a container whose first process is a child of this one.
    pub fn now(pid: i32) -> io::Result<Start> {
        let shim_pid = i32::try_from(std::process::id()).expect("a pid is a pid_t");
        let start_of = |pid| process::start_of(pid).ok_or_else(|| io::Error::other("cannot read /proc/PID/stat"));
        Ok(Start {
            pid,
            pid_start: start_of(pid)?,
            shim_pid,
            shim_start: start_of(shim_pid)?,
            boot_id: process::boot_id()?,
            started_ns: clock::wall_ns(),
        })
    }

    pub fn write(&self, dir: &Path) -> io::Result<()> {
        let Start { pid, pid_start, shim_pid, shim_start, boot_id, started_ns } = self;
        let text = format!(
            "pid={pid}\npid_start={pid_start}\nshim_pid={shim_pid}\nshim_start={shim_start}\nboot_id={boot_id}\nstarted_ns={started_ns}\n"
        );
        write_durably(dir, "start", &text)
    }

    /// `None`: nothing was started.
    pub fn read(dir: &Path) -> io::Result<Option<Start>> {
        read(dir, "start", |record| {
            // They will be signalled and waited for. To the kernel 0 means one's own process group, and -1 every process.
            let pid = |key| record.number(key).filter(|pid| *pid > 1);
            Some(Start {
                pid: pid("pid")?,
                pid_start: record.number("pid_start")?,
                shim_pid: pid("shim_pid")?,
                shim_start: record.number("shim_start")?,
                boot_id: record.text("boot_id")?,
                started_ns: record.number("started_ns")?,
            })
        })
    }

    /// Whether the machine has run on since.
    pub fn is_of_this_boot(&self) -> bool {
        process::boot_id().is_ok_and(|boot| boot == self.boot_id)
    }

    /// Whether the container's first process is still there. After a restart of the machine its number may be that of any other.
    pub fn is_alive(&self) -> bool {
        self.is_of_this_boot() && process::start_of(self.pid) == Some(self.pid_start)
    }

    /// Kills the container's process group where no shim does: unless that number is another's by now.
    pub fn kill_abandoned(&self) {
        let is_another = process::start_of(self.pid).is_some_and(|start| start != self.pid_start);
        if self.is_of_this_boot() && !is_another {
            // SAFETY: no pointers; the group is the container's own.
            unsafe { libc::kill(-self.pid, libc::SIGKILL) };
        }
    }
}

impl Exit {
    /// The exit of a container in which a process was OOM-killed, as if the kernel had killed all of them.
    #[must_use]
    pub fn oom_killed(self) -> Exit {
        Exit { code: 128 + libc::SIGKILL, signal: libc::SIGKILL, reason: "OOMKilled".to_owned(), ..self }
    }

    /// The exit of an interrupted container. The exit code stays. `reason` replaces `Completed`, and after a shutdown also `Error`.
    #[must_use]
    pub fn interrupted(self, reason: &str) -> Exit {
        let is_replaced = self.reason == "Completed" || (self.reason == "Error" && reason == SHUTDOWN);
        if is_replaced { Exit { reason: reason.to_owned(), ..self } } else { self }
    }

    /// The exit of a container whose volumes could not be synced. Exit code 0 becomes 128, so that nothing takes it for success.
    #[must_use]
    pub fn not_synced(self, problem: &str) -> Exit {
        let is_replaced = ["Completed", "Error", "OOMKilled"].contains(&self.reason.as_str());
        let separator = if self.message.is_empty() { "" } else { "; " };
        let message = format!("{}{separator}the container exited with code {}, but {problem}", self.message, self.code);
        let code = if self.code == 0 { 128 } else { self.code };
        Exit { code, reason: if is_replaced { SYNC_FAILED.to_owned() } else { self.reason }, message, ..self }
    }

    pub fn write(&self, dir: &Path) -> io::Result<()> {
        write_durably(dir, "exit", &self.text())
    }

    /// The content of the file `exit`.
    pub fn text(&self) -> String {
        let Exit { code, signal, started_ns, finished_ns, reason, message, usage, start_code, has_lost_output, pause } =
            self;
        let message = escaped(message);
        let line = |key: &str, value: Option<u64>| value.map(|value| format!("{key}={value}\n")).unwrap_or_default();
        let nanos = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        let usage = line("peak_memory_bytes", usage.peak_memory_bytes)
            + &line("cpu_ms", usage.cpu_milliseconds)
            + &line("peak_uncertain", usage.is_peak_uncertain.then_some(1))
            + &line("start_code", start_code.map(|code| code.unsigned_abs().into()))
            + &line("frozen_ns", pause.map(|pause| nanos(pause.total)))
            + &line("since_thaw_ns", pause.map(|pause| nanos(pause.since_thaw)))
            + &line("lost_output", Some(u64::from(*has_lost_output)));
        format!(
            "code={code}\nsignal={signal}\nstarted_ns={started_ns}\nfinished_ns={finished_ns}\nreason={reason}\nmessage={message}\n{usage}"
        )
    }

    /// `None`: it has not ended, or its shim was killed.
    pub fn read(dir: &Path) -> io::Result<Option<Exit>> {
        read(dir, "exit", |record| {
            let time = |key: &str| record.number(key).map(Duration::from_nanos);
            Some(Exit {
                // Shims up to 0.5.0 wrote a fenced exit with 0 as `code=143` and `fenced_code=0`.
                code: record.number("fenced_code").or_else(|| record.number("code"))?,
                signal: record.number("signal")?,
                started_ns: record.number("started_ns")?,
                finished_ns: record.number("finished_ns")?,
                reason: record.text("reason")?,
                message: record.text("message")?,
                start_code: record.number("start_code"),
                pause: time("frozen_ns")
                    .zip(time("since_thaw_ns"))
                    .map(|(total, since_thaw)| Pause { total, since_thaw }),
                // Shims up to 0.3.0 say it only in the message.
                has_lost_output: match record.value("lost_output") {
                    Some(flag) => flag == "1",
                    None => record.text("message")?.contains("bytes of output could not be stored"),
                },
                usage: Usage {
                    peak_memory_bytes: record.number("peak_memory_bytes"),
                    cpu_milliseconds: record.number("cpu_ms"),
                    is_peak_uncertain: record.value("peak_uncertain").is_some(),
                },
            })
        })
    }
}

/// The text of a record.
pub(crate) struct Record(String);

impl Record {
    fn value(&self, key: &str) -> Option<&str> {
        self.0.split('\n').find_map(|line| line.strip_prefix(key)?.strip_prefix('='))
    }

    pub(crate) fn number<N: FromStr>(&self, key: &str) -> Option<N> {
        self.value(key)?.parse().ok()
    }

    fn text(&self, key: &str) -> Option<String> {
        let mut text = String::new();
        let mut characters = self.value(key)?.chars();
        while let Some(character) = characters.next() {
            text.push(match character {
                '\\' => match characters.next()? {
                    'n' => '\n',
                    escaped => escaped,
                },
                plain => plain,
            });
        }
        Some(text)
    }
}

/// `None`: there is no such record.
pub(crate) fn read<T>(dir: &Path, name: &str, parse: impl Fn(&Record) -> Option<T>) -> io::Result<Option<T>> {
    match read_text(&dir.join(name)) {
        Ok(text) => match parse(&Record(text)) {
            None => Err(io::Error::new(io::ErrorKind::InvalidData, format!("the record {name} is damaged"))),
            parsed => Ok(parsed),
        },
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::PathBuf;

    use super::*;

    fn folder(name: &str) -> PathBuf {
        let dir = std::env::temp_dir().join(format!("raftsman-record-{}-{name}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        dir
    }

    fn exit(message: &str) -> Exit {
        let reason = "Error".to_owned();
        let usage = Usage { peak_memory_bytes: Some(1 << 40), cpu_milliseconds: None, is_peak_uncertain: true };
        Exit {
            code: 137,
            signal: 9,
            started_ns: 1,
            finished_ns: 2,
            reason,
            message: message.to_owned(),
            usage,
            start_code: Some(127),
            has_lost_output: true,
            pause: Some(Pause { total: Duration::from_secs(3), since_thaw: Duration::from_nanos(1) }),
        }
    }

    #[test]
    fn what_is_written_is_read() {
        let dir = folder("whole");
        assert_eq!((Start::read(&dir).unwrap(), Exit::read(&dir).unwrap()), (None, None));
        let start = Start::now(i32::try_from(std::process::id()).unwrap()).unwrap();
        start.write(&dir).unwrap();
        assert_eq!(Start::read(&dir).unwrap(), Some(start));
        for message in ["", r"C:\new\\n", "two\nlines\\", "code=7", "a\r"] {
            exit(message).write(&dir).unwrap();
            assert_eq!(Exit::read(&dir).unwrap(), Some(exit(message)));
        }
        exit(&"é".repeat(5000)).write(&dir).unwrap();
        assert_eq!(Exit::read(&dir).unwrap(), Some(exit(&"é".repeat(2048))), "a message is cut where a character ends");
        fs::remove_dir_all(&dir).unwrap();
    }

    #[test]
    fn a_fenced_exit_keeps_its_code_also_in_the_record_of_an_older_shim() {
        let dir = folder("fenced");
        let fenced = Exit { code: 0, signal: 0, reason: FENCED.to_owned(), ..exit("") };
        fenced.write(&dir).unwrap();
        assert_eq!(Exit::read(&dir).unwrap().as_ref(), Some(&fenced));
        fs::write(dir.join("exit"), fenced.text().replacen("code=0", "code=143\nfenced_code=0", 1)).unwrap();
        assert_eq!(Exit::read(&dir).unwrap(), Some(fenced));
        fs::remove_dir_all(&dir).unwrap();
    }

    #[test]
    fn another_process_of_the_same_number_is_not_the_container() {
        let start = Start::now(i32::try_from(std::process::id()).unwrap()).unwrap();
        assert!(start.is_alive());
        assert!(!Start { pid_start: start.pid_start + 1, ..start.clone() }.is_alive());
        assert!(!Start { boot_id: "another".to_owned(), ..start }.is_alive());
    }

    #[test]
    fn a_damaged_start_names_no_process() {
        let dir = folder("damaged");
        let text = "pid=70\npid_start=1\nshim_pid=69\nshim_start=1\nboot_id=b\nstarted_ns=5\n";
        fs::write(dir.join("start"), text).unwrap();
        assert_eq!(Start::read(&dir).unwrap().map(|start| (start.pid, start.shim_pid)), Some((70, 69)));
        for wrong in ["0", "1", "-1", "-70", "", "x", "99999999999"] {
            for key in ["\npid=70", "\nshim_pid=69"] {
                let number = format!("{}={wrong}", key.split_once('=').unwrap().0);
                let damaged = format!("\n{text}").replace(key, &number);
                fs::write(dir.join("start"), &damaged).unwrap();
                assert!(Start::read(&dir).is_err(), "{damaged}");
            }
        }
        fs::write(dir.join("start"), "").unwrap();
        assert!(Start::read(&dir).is_err());
        fs::remove_dir_all(&dir).unwrap();
    }
}
