//! `job exec`, `job attach` and `job forward`, and the flags of `job run` that use them.

mod exec;
mod failover;
mod forward;
#[cfg(feature = "real-tools")]
mod real_tools;
mod shell;

use std::fs::File;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;
use tests::cluster::Client;
use tests::patience::{eventually, seconds};
use tests::process::{Ran, binary, text, top};

/// A user with the role `edit` in one namespace.
struct Tenant {
    home: TempDir,
    namespace: String,
}

impl Tenant {
    /// Named like the namespace of `admin`.
    fn add(admin: &Client) -> Tenant {
        let tenant = Tenant { home: tempfile::tempdir().unwrap(), namespace: admin.namespace.clone() };
        admin.raftsman(&["user", "add", &admin.namespace, "--role", "edit", "--out", text(&tenant.kubeconfig())]).ok();
        tenant
    }

    fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    fn kubeconfig(&self) -> PathBuf {
        self.path("kubeconfig")
    }

    /// `sh -c LINE`, in which `raftsman` is the binary under test. It starts at the server of the kubeconfig.
    fn shell(&self, line: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", line]);
        self.configure(command)
    }

    fn configure(&self, mut command: Command) -> Command {
        let path = format!("{}:{}", binary("raftsman").parent().unwrap().display(), std::env::var("PATH").unwrap());
        let cache = tempfile::tempdir_in(self.home.path()).unwrap().keep();
        command.env("PATH", path).env("RAFTSMAN_KUBECONFIG", self.kubeconfig()).env("XDG_CACHE_HOME", cache);
        command.current_dir(self.home.path());
        command
    }

    fn run(&self, line: &str) -> Ran {
        Ran::run(self.shell(line).stdin(Stdio::null()))
    }

    /// Runs `raftsman ARGUMENTS` in the background.
    fn start(&self, arguments: &str) -> Running {
        Running::start(self.shell(&format!("exec raftsman {arguments}")), self.home.path())
    }

    /// The same on a terminal of 150 columns and 33 rows.
    fn start_on_terminal(&self, arguments: &str) -> Running {
        let mut command = Command::new("script");
        let line = format!("stty cols 150 rows 33; exec raftsman {arguments}");
        command.args(["--quiet", "--return", "--command", &line, "/dev/null"]).env("TERM", "dumb");
        Running::start(self.configure(command), self.home.path())
    }
}

/// A process that is killed on drop, with its stdout and stderr in one file.
struct Running {
    child: Child,
    output: PathBuf,
    /// How much of the output [`Running::expect`] has consumed.
    seen: usize,
}

impl Running {
    fn start(mut command: Command, directory: &Path) -> Running {
        let (file, output): (File, PathBuf) = tempfile::NamedTempFile::new_in(directory).unwrap().keep().unwrap();
        let child = command.stdin(Stdio::piped()).stdout(file.try_clone().unwrap()).stderr(file).spawn().unwrap();
        Running { child, output, seen: 0 }
    }

    fn output(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(&self.output).unwrap()).into_owned()
    }

    /// Waits for `words` after those of the last call. Returns the text between them.
    #[track_caller]
    fn expect(&mut self, words: &str) -> String {
        let before = eventually(seconds(90), || {
            let output = self.output();
            let before = output[self.seen..].split_once(words).map(|(before, _)| before.to_owned());
            before.ok_or_else(|| format!("no {words:?} after byte {} of:\n{output}", self.seen))
        });
        self.seen += before.len() + words.len();
        before
    }

    fn press(&mut self, keys: &str) {
        self.child.stdin.as_mut().unwrap().write_all(keys.as_bytes()).unwrap();
    }

    /// Has a shell print `text`, after its expansion.
    #[track_caller]
    fn assert_echo(&mut self, text: &str, expected: &str) {
        self.press(&format!("echo \"<\"{text}\">\"\n"));
        self.expect(&format!("<{expected}>"));
    }

    /// The local port of the next `forwarding` line.
    #[track_caller]
    fn local_port(&mut self) -> u16 {
        self.expect("raftsman: forwarding 127.0.0.1:");
        self.expect(" to port").parse().unwrap()
    }

    #[track_caller]
    fn assert_exit(&mut self, code: i32, words: &str) {
        let status = eventually(seconds(90), || self.child.try_wait().unwrap().ok_or_else(|| self.output()));
        assert_eq!(status.code(), Some(code), "{}", self.output());
        self.expect(words);
    }

    fn kill(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.kill();
    }
}

const DETACH: &str = "\x10\x11";

/// The end of a `job run` line that starts `server.py`.
fn http_server(port: u16) -> String {
    format!(
        "--image busybox -- /usr/bin/python3 {} {port}",
        top().join("tests/tests/suites/interactive/server.py").display()
    )
}

fn request(port: u16, path: &str) -> std::io::Result<TcpStream> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(seconds(90)))?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())?;
    Ok(stream)
}

/// A request whose response has begun.
fn begin(port: u16, path: &str) -> TcpStream {
    let mut stream = request(port, path).unwrap();
    stream.read_exact(&mut [0; b"HTTP/1.0 200 OK\r\n\r\n".len()]).unwrap();
    stream
}

fn get(port: u16, path: &str) -> std::io::Result<String> {
    let mut response = String::new();
    request(port, path)?.read_to_string(&mut response)?;
    Ok(response.rsplit("\r\n").next().unwrap().to_owned())
}

/// Waits until `server.py` responds. Returns the random name that it has chosen at its start.
#[track_caller]
fn server_name(port: u16) -> String {
    eventually(seconds(90), || get(port, "/").map_err(|error| error.to_string()))
}

#[track_caller]
fn assert_reset(mut stream: TcpStream) {
    let end = stream.read_to_end(&mut Vec::new()).map_err(|error| error.kind());
    assert_eq!(end, Err(std::io::ErrorKind::ConnectionReset));
}
