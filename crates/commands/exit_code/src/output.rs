//! Printing that does not panic on a full disk or a closed pipe.
//!
//! `#[macro_use] extern crate exit_code;` replaces the standard printing macros in a whole crate. A failed write must not
//! leave a change half done, so the command continues, and [`finish`] reports the error.

use std::borrow::Cow;
use std::fmt::Arguments;
use std::io::{self, Write};
use std::process::ExitCode;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use api::advice::Scope;

use crate::Failure;

/// The first error of stdout that has not been reported.
fn pending_error() -> MutexGuard<'static, Option<io::Error>> {
    static ERROR: Mutex<Option<io::Error>> = Mutex::new(None);
    ERROR.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Writes nothing after an error, so that the output has no gap.
pub fn stdout(text: Arguments<'_>) {
    let (mut stdout, mut error) = (io::stdout().lock(), pending_error());
    if error.is_none() {
        *error = stdout.write_fmt(text).and_then(|()| stdout.flush()).err();
    }
}

/// Ignores errors, because there is nowhere to report them. Suggested commands get the user's scope.
pub fn stderr(text: Arguments<'_>) {
    io::stderr().write_all(advice(&text.to_string()).as_bytes()).ok();
}

/// Whether the `raftsman` command with these arguments takes the flags of a [`Scope`].
pub type Connects = fn(&[&str]) -> bool;

static SCOPE: OnceLock<(Scope, Connects)> = OnceLock::new();

/// Records where the user has asked. Only the first call counts.
pub fn set_scope(scope: Scope, connects: Connects) {
    SCOPE.set((scope, connects)).ok();
}

/// Makes the commands that `text` suggests act where the user has asked. Stdout may be data, so it needs an explicit call.
pub fn advice(text: &str) -> Cow<'_, str> {
    SCOPE.get().map_or(Cow::Borrowed(text), |(scope, connects)| scope.apply(text, connects))
}

/// Fails if output has been lost. For a command that would otherwise keep waiting without a reader.
pub fn check() -> Result<(), Failure> {
    pending_error().take().map_or(Ok(()), |error| Err(Failure::stdout(error)))
}

/// Reports the result of a command and any lost output. The command's own failure decides the exit code.
pub fn finish(result: Result<(), Failure>) -> ExitCode {
    match (result, check()) {
        (Ok(()), Ok(())) => ExitCode::SUCCESS,
        (Ok(()), Err(Failure::Failed(lost))) => Failure::Failed(format!("the command succeeded, but {lost}")).exit(),
        (Ok(()), Err(failure)) | (Err(failure), Ok(())) => failure.exit(),
        (Err(failure), Err(lost)) => {
            let _code = lost.exit();
            failure.exit()
        }
    }
}

/// Like [`std::print`], without the panic.
#[macro_export]
macro_rules! print {
    ($($argument:tt)+) => { $crate::output::stdout(format_args!($($argument)+)) };
}

/// Like [`std::println`], without the panic.
#[macro_export]
macro_rules! println {
    () => { $crate::print!("\n") };
    ($($argument:tt)+) => {{ $crate::print!("{}\n", format_args!($($argument)+)); }};
}

/// Like [`println`], for text that suggests commands. See [`advice`].
#[macro_export]
macro_rules! advise {
    ($($argument:tt)+) => { $crate::println!("{}", $crate::output::advice(&format!($($argument)+))) };
}

/// Like [`std::eprint`], without the panic.
#[macro_export]
macro_rules! eprint {
    ($($argument:tt)+) => { $crate::output::stderr(format_args!($($argument)+)) };
}

/// Like [`std::eprintln`], without the panic.
#[macro_export]
macro_rules! eprintln {
    () => { $crate::eprint!("\n") };
    ($($argument:tt)+) => {{ $crate::eprint!("{}\n", format_args!($($argument)+)); }};
}
