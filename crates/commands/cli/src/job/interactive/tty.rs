//! The user's terminal: raw mode, its size, and messages that stay readable meanwhile.

use std::io::{IsTerminal, stderr, stdin};
use std::sync::atomic::{AtomicBool, Ordering};

use exit_code::Failure;
use nix::sys::termios::{self, SetArg, Termios};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::workload::delivery::report;

static IS_RAW: AtomicBool = AtomicBool::new(false);

/// Passes every key on, including Ctrl-C. Dropping it restores the terminal.
pub struct RawMode(Termios);

impl RawMode {
    pub fn enter() -> Result<RawMode, Failure> {
        let before = termios::tcgetattr(stdin()).map_err(setup_failure)?;
        let mut raw = before.clone();
        termios::cfmakeraw(&mut raw);
        termios::tcsetattr(stdin(), SetArg::TCSANOW, &raw).map_err(setup_failure)?;
        IS_RAW.store(true, Ordering::Relaxed);
        Ok(RawMode(before))
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        IS_RAW.store(false, Ordering::Relaxed);
        // This fails only if the terminal is gone.
        termios::tcsetattr(stdin(), SetArg::TCSADRAIN, &self.0).ok();
    }
}

/// For the flag `-t`.
pub fn require() -> Result<(), Failure> {
    if stdin().is_terminal() {
        return Ok(());
    }
    Err(Failure::Usage("-t needs a terminal on stdin; for piped input, use -i alone".to_owned()))
}

fn setup_failure(error: impl std::fmt::Display) -> Failure {
    Failure::Failed(format!("cannot set up the terminal: {error}"))
}

/// In raw mode, stdin ends only when the terminal is gone. The code is that of SIGHUP, which may arrive first.
pub fn closed() -> Failure {
    Failure::Exit(129, "the terminal was closed".to_owned())
}

pub fn resizes() -> Result<Signal, Failure> {
    signal(SignalKind::window_change()).map_err(setup_failure)
}

/// Columns and rows.
pub fn size() -> (u16, u16) {
    let mut size = nix::pty::Winsize { ws_row: 24, ws_col: 80, ws_xpixel: 0, ws_ypixel: 0 };
    // SAFETY: TIOCGWINSZ writes one `winsize`, or nothing if it fails.
    unsafe { nix::libc::ioctl(nix::libc::STDIN_FILENO, nix::libc::TIOCGWINSZ, &raw mut size) };
    (size.ws_col, size.ws_row)
}

/// Writes a message to stderr, on a line of its own even in raw mode.
pub fn notice(text: &str) {
    if IS_RAW.load(Ordering::Relaxed) && stderr().is_terminal() {
        eprint!("\r\nraftsman: {}\r\n", text.replace(char::is_control, " "));
    } else {
        report("raftsman", text);
    }
}
