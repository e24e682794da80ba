//! Shares stdout among the logs of several containers, so that their lines never mix.
//!
//! An unfinished line is held for a moment, and then shown. If another log prints before it ends, it gets a line break.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::io::{IsTerminal, Write};
use std::time::{Duration, Instant};

use exit_code::Failure;

use crate::workload::delivery::report;
use crate::workload::status_line;

/// How long an unfinished line is held if it is a progress bar, or if no other log is being read.
const HOLD_BRIEFLY: Duration = Duration::from_millis(200);
const HOLD: Duration = Duration::from_secs(5);
const HELD_BYTES_MAX: usize = 4 << 20;

#[derive(Default)]
pub struct Console {
    /// For stdout and stderr: the writer whose line has been printed in part.
    open: [Cell<Option<u64>>; 2],
    /// Until the warning has been printed.
    warns_of_binary: Cell<bool>,
    created: Cell<u64>,
    active: Cell<usize>,
    /// The log of an attempt that ended with its node may be incomplete, because the Job repeats it.
    pub excuses_lost_attempts: bool,
    /// The Pods that have written to stdout, of the writers that name theirs.
    pub printed: RefCell<BTreeSet<String>>,
}

impl Console {
    /// For merged streams that the user may take for the command's stdout.
    pub fn warning_of_binary() -> Console {
        Console { warns_of_binary: Cell::new(true), ..Console::default() }
    }

    pub fn writer(&self, prefix: String) -> Writer<'_> {
        self.active.set(self.active.get() + 1);
        let id = self.created.replace(self.created.get() + 1);
        Writer { console: self, id, prefix, pod: None, is_stderr: false, held: Vec::new(), flush_at: None }
    }
}

/// Prints one log.
pub struct Writer<'a> {
    console: &'a Console,
    id: u64,
    prefix: String,
    /// Until it has written to stdout.
    pub pod: Option<String>,
    /// Where `held` goes.
    is_stderr: bool,
    held: Vec<u8>,
    flush_at: Option<Instant>,
}

impl Writer<'_> {
    pub fn write(&mut self, bytes: &[u8], is_stderr: bool) -> Result<(), Failure> {
        self.switch(is_stderr)?;
        self.console.printed.borrow_mut().extend(self.pod.take_if(|_| !is_stderr && !bytes.is_empty()));
        if bytes.contains(&0) && self.console.warns_of_binary.take() {
            report(
                "Warning",
                "the output is binary, and any stderr of the command is mixed into it; use --separate-streams",
            );
        }
        let (lines, rest) = bytes.split_at(bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1));
        if !lines.is_empty() {
            self.held.extend_from_slice(lines);
            self.flush()?;
        }
        if !rest.is_empty() {
            self.held.extend_from_slice(rest);
            let is_brief = self.console.active.get() == 1 || rest.contains(&b'\r');
            self.flush_at.get_or_insert(Instant::now() + if is_brief { HOLD_BRIEFLY } else { HOLD });
        }
        if self.held.len() > HELD_BYTES_MAX { self.flush() } else { Ok(()) }
    }

    fn switch(&mut self, is_stderr: bool) -> Result<(), Failure> {
        if is_stderr != self.is_stderr {
            self.flush()?;
            self.is_stderr = is_stderr;
        }
        Ok(())
    }

    fn open(&self) -> &Cell<Option<u64>> {
        &self.console.open[usize::from(self.is_stderr)]
    }

    /// When [`Writer::flush`] is due.
    pub fn flush_at(&self) -> Option<Instant> {
        self.flush_at
    }

    pub fn flush(&mut self) -> Result<(), Failure> {
        let mut text = self.take();
        if text.is_empty() {
            return Ok(());
        }
        // The progress bar would erase an unfinished line.
        if status_line::current().is_some() && (self.is_stderr || std::io::stdout().is_terminal()) {
            text.extend(self.open().take().map(|_| b'\n'));
        }
        if self.is_stderr {
            // A closed stderr must not cut stdout short.
            status_line::above(|| std::io::stderr().write_all(&text)).ok();
            return Ok(());
        }
        let mut stdout = std::io::stdout().lock();
        status_line::above(|| stdout.write_all(&text).and_then(|()| stdout.flush())).map_err(Failure::stdout)
    }

    /// With a prefix, a last line without a line break gets one.
    pub fn end(&mut self) -> Result<(), Failure> {
        for is_stderr in [false, true] {
            self.switch(is_stderr)?;
            if !self.prefix.is_empty() && (!self.held.is_empty() || self.open().get() == Some(self.id)) {
                self.held.push(b'\n');
            }
        }
        self.flush()
    }

    /// The held bytes as they are printed.
    fn take(&mut self) -> Vec<u8> {
        self.flush_at = None;
        let mut text = Vec::with_capacity(self.held.len());
        for piece in std::mem::take(&mut self.held).split_inclusive(|byte| *byte == b'\n') {
            let open = self.open().replace((!piece.ends_with(b"\n")).then_some(self.id));
            if open != Some(self.id) {
                text.extend(open.map(|_| b'\n'));
                text.extend_from_slice(self.prefix.as_bytes());
            }
            text.extend_from_slice(piece);
        }
        text
    }
}

impl Drop for Writer<'_> {
    fn drop(&mut self) {
        self.console.active.set(self.console.active.get() - 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unfinished_line_is_continued_or_broken_but_never_mixed() {
        let console = Console::default();
        let mut writers = ["[a] ", "[b] "].map(|prefix| console.writer(prefix.to_owned()));
        let mut text = Vec::new();
        for (writer, bytes) in [(0, "one\ntw"), (0, "o\n10%"), (1, "other\n"), (0, "\r20%")] {
            writers[writer].held = bytes.into();
            text.extend(writers[writer].take());
        }
        assert_eq!(String::from_utf8(text).unwrap(), "[a] one\n[a] two\n[a] 10%\n[b] other\n[a] \r20%");
    }
}
