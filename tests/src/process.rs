//! Running programs: what they said and how they ended.

use std::io::Write;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};

/// The end of a program.
#[derive(Debug)]
pub struct Ran {
    /// The command line, for messages.
    pub line: String,
    /// None: a signal ended it.
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

impl Ran {
    /// Runs to the end, with `input` on stdin.
    pub fn with_input(command: &mut Command, input: &[u8]) -> Ran {
        let line = format!("{command:?}");
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = crate::prerequisites::spawn(command);
        let mut stdin = child.stdin.take().expect("stdin is piped");
        let input = input.to_vec();
        // In a thread, for the program may fill its own pipe before it has read everything. It may also end early.
        let writer = std::thread::spawn(move || stdin.write_all(&input));
        let output = child.wait_with_output().unwrap_or_else(|error| panic!("{line}: {error}"));
        let _ended_early = writer.join().expect("the writer does not panic");
        Ran::from_output(line, &output)
    }

    pub fn run(command: &mut Command) -> Ran {
        Ran::with_input(command, b"")
    }

    fn from_output(line: String, output: &Output) -> Ran {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Ran { line, code: output.status.code(), stdout: text(&output.stdout), stderr: text(&output.stderr) }
    }

    /// Its stdout; panics with everything it said where it failed.
    #[track_caller]
    pub fn ok(self) -> String {
        assert_eq!(self.code, Some(0), "{self}");
        self.stdout
    }

    /// Its stderr; panics where it did not fail with this code.
    #[track_caller]
    pub fn fails(self, code: i32) -> String {
        assert_eq!(self.code, Some(code), "{self}");
        self.stderr
    }
}

impl std::fmt::Display for Ran {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}\nended with {:?}\nstdout: {}\nstderr: {}", self.line, self.code, self.stdout, self.stderr)
    }
}

/// The executable of the last release, in `make test-upgrade`.
pub fn released() -> Option<PathBuf> {
    std::env::var_os("RAFTSMAN_RELEASED").map(|dir| PathBuf::from(dir).join("raftsman"))
}

/// Where the binaries of this build lie: beside the test binary's folder, or where RAFTSMAN_BIN says.
pub fn binary(name: &str) -> PathBuf {
    let folder = std::env::var_os("RAFTSMAN_BIN").map_or_else(
        || {
            let test = std::env::current_exe().expect("a test knows its own path");
            test.ancestors().nth(2).expect("tests lie in PROFILE/deps").to_owned()
        },
        PathBuf::from,
    );
    let path = folder.join(name);
    assert!(
        path.is_file(),
        "{} is missing; `make test` builds it first (cargo build --workspace --bins)",
        path.display()
    );
    path
}

/// Copies an executable, and gives it mode 0755.
///
/// Another process writes it. If this one did, a child that another test starts meanwhile would hold the descriptor until its
/// `exec`, and running the copy would fail with "Text file busy".
#[track_caller]
pub fn copy_program(from: impl AsRef<Path>, to: impl AsRef<Path>) {
    Ran::run(Command::new("install").args([from.as_ref(), to.as_ref()])).ok();
}

/// Writes an executable script through [`copy_program`].
#[track_caller]
pub fn write_program(path: impl AsRef<Path>, text: impl AsRef<[u8]>) {
    let mut source = tempfile::NamedTempFile::new().expect("a writable temporary directory");
    source.write_all(text.as_ref()).expect("a writable temporary directory");
    copy_program(source.path(), path);
}

/// The top of the source tree.
pub fn top() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).parent().expect("tests/ lies in the tree").to_owned()
}

/// A file of deploy/examples.
pub fn example(name: &str) -> String {
    top().join("deploy/examples").join(name).display().to_string()
}

/// The text of a file in deploy/.
pub fn deployed(name: &str) -> String {
    let path = top().join("deploy").join(name);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// A port of loopback that is free. It lies below those that the system gives to whoever asks for any, so it stays free.
pub fn free_port() -> u16 {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let mut ports = std::iter::repeat_with(|| {
        let number = std::process::id().wrapping_mul(31).wrapping_add(NEXT.fetch_add(1, Ordering::Relaxed));
        10_000 + (number % 20_000) as u16
    });
    ports.find(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok()).expect("it goes on until there is one")
}

/// Runs `raftsman ARGS`.
pub fn raftsman(args: &[&str]) -> Ran {
    Ran::run(Command::new(binary("raftsman")).args(args))
}

/// A path as an argument.
pub fn text(path: &Path) -> &str {
    path.to_str().expect("a test's paths are UTF-8")
}

#[track_caller]
pub fn assert_has(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "expected {parts:?} in:\n{text}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copied_program_runs_while_other_threads_start_processes() {
        let directory = tempfile::tempdir().unwrap();
        let copy_and_run = |thread| {
            for round in 0..25 {
                let copy = directory.path().join(format!("{thread}-{round}"));
                copy_program("/bin/bash", &copy);
                assert_eq!(Ran::run(Command::new(&copy).args(["-c", "echo ran"])).ok(), "ran\n");
                std::fs::remove_file(copy).unwrap();
            }
        };
        std::thread::scope(|scope| {
            for thread in 0..8 {
                scope.spawn(move || copy_and_run(thread));
            }
        });
    }
}
