//! An offline stand-in for uv's image, for Pods on the host's root: the system's Python, the pinned uv and a few wheels.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use crate::peers::python;
use crate::process::{Ran, copy_program, text, top};

const PYTHON: &str = "/usr/bin/python3";
/// Each has only `__version__`, and a `main` and a command that print its name and version. The manual uses `numpy`.
const WHEELS: [&str; 4] = ["alpha==1.0", "alpha==2.0", "beta==1.0", "numpy==2.3.0"];

pub struct Uv {
    directory: TempDir,
    /// Python's, such as `3.11`.
    pub version: String,
}

impl Uv {
    pub fn install() -> Uv {
        let directory = tempfile::tempdir().expect("a writable temporary directory");
        let path = directory.path();
        // Other users cannot enter the home directory, where uv is.
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).expect("a writable temporary directory");
        let uv = python().with_file_name("uv");
        assert!(uv.is_file(), "uv is missing; run scripts/python.sh");
        fs::hard_link(&uv, path.join("uv")).unwrap_or_else(|_| copy_program(&uv, path.join("uv")));
        fs::copy(top().join("tests/fixtures/python/make_wheel.py"), path.join("make_wheel.py"))
            .expect("a writable temporary directory");
        Ran::run(Command::new(PYTHON).arg(path.join("make_wheel.py")).arg(path).args(WHEELS)).ok();
        fs::write(path.join("uv.toml"), format!("offline = true\nno-index = true\nfind-links = [{path:?}]\n"))
            .expect("a writable temporary directory");
        let code = "import sys; print(*sys.version_info[:2], sep='.', end='')";
        Uv { version: Ran::run(Command::new(PYTHON).args(["-c", code])).ok(), directory }
    }

    /// The directory with uv, the wheels and `make_wheel.py`.
    pub fn path(&self) -> &Path {
        self.directory.path()
    }

    pub fn variables(&self) -> [(&'static str, String); 2] {
        let path = text(self.path());
        [("PATH", format!("{path}:/usr/bin:/bin")), ("UV_CONFIG_FILE", format!("{path}/uv.toml"))]
    }

    /// The variables as flags of `job run`.
    pub fn env_flags(&self) -> String {
        self.variables().map(|(name, value)| format!("--env={name}={value}")).join(" ")
    }

    /// The same with `--python`.
    pub fn flags(&self) -> String {
        format!("--python={} {}", self.version, self.env_flags())
    }
}
