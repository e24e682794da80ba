//! Shares stdout among the logs of several containers, so that their lines never mix.
//!
//! An unfinished line is held for a moment, and then shown. If another log prints before it ends, it gets a line break.

use std::cell::Cell;
use std::io::Write;
use std::time::{Duration, Instant};

use exit_code::Failure;

/// How long an unfinished line is held if it is a progress bar, or if no other log is being read.
const HOLD_BRIEFLY: Duration = Duration::from_millis(200);
const HOLD: Duration = Duration::from_secs(5);
const HELD_BYTES_MAX: usize = 4 << 20;

#[derive(Default)]
pub struct Console {
    /// The writer whose line has been printed in part.
    open: Cell<Option<u64>>,
    created: Cell<u64>,
    active: Cell<usize>,
}

impl Console {
    pub fn writer(&self, prefix: String) -> Writer<'_> {
        self.active.set(self.active.get() + 1);
        let id = self.created.replace(self.created.get() + 1);
        Writer { console: self, id, prefix, held: Vec::new(), flush_at: None }
    }
}

/// Prints one log.
pub struct Writer<'a> {
    console: &'a Console,
    id: u64,
    prefix: String,
    held: Vec<u8>,
    flush_at: Option<Instant>,
}

impl Writer<'_> {
    pub fn write(&mut self, bytes: &[u8]) -> Result<(), Failure> {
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

    /// When [`Writer::flush`] is due.
    pub fn flush_at(&self) -> Option<Instant> {
        self.flush_at
    }

    pub fn flush(&mut self) -> Result<(), Failure> {
        let text = self.take();
        let mut stdout = std::io::stdout().lock();
        match stdout.write_all(&text).and_then(|()| stdout.flush()) {
            // `raftsman job logs x | head` has seen enough.
            Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Err(Failure::Failed(String::new())),
            done => done.map_err(Failure::failed),
        }
    }

    /// With a prefix, a last line without a line break gets one.
    pub fn end(&mut self) -> Result<(), Failure> {
        if !self.prefix.is_empty() && (!self.held.is_empty() || self.console.open.get() == Some(self.id)) {
            self.held.push(b'\n');
        }
        self.flush()
    }

    /// The held bytes as they are printed.
    fn take(&mut self) -> Vec<u8> {
        self.flush_at = None;
        let mut text = Vec::with_capacity(self.held.len());
        for piece in std::mem::take(&mut self.held).split_inclusive(|byte| *byte == b'\n') {
            let open = self.console.open.replace((!piece.ends_with(b"\n")).then_some(self.id));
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
