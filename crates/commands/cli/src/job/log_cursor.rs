//! The position in a container's log, so that `job logs --follow` can continue at another server.
//!
//! It is the fallback for servers and agents that do not support `OutputRequest.resume`. A followed log is always requested with
//! timestamps. With those versions, lines that were written together share one, so a timestamp alone is not a position. The cursor
//! remembers the latest run of lines with the same timestamp. After a reconnect it reads the log from the start,
//! and skips everything up to the end of that run.

/// Bytes of a run that are kept to recognize it.
const HEAD_MAX: usize = 64 << 10;

#[derive(Debug, Default)]
pub struct Cursor {
    /// Whether the timestamps are printed.
    timestamps: bool,
    /// The beginning of the latest run, as received, and its whole length.
    head: Vec<u8>,
    length: usize,
    /// The timestamp that is being received.
    stamp: Vec<u8>,
    in_line: bool,
    replay: Option<Replay>,
    gap: bool,
}

#[derive(Debug)]
enum Replay {
    /// Looks for the run in these bytes, which start a line.
    Searching(Vec<u8>),
    /// Has found it; so many of its bytes are still to come.
    Skipping(usize),
}

/// The timestamp of a line with the space after it, if it is complete.
fn stamp_of(line: &[u8]) -> Option<&[u8]> {
    line.iter().position(|byte| *byte == b' ').map(|end| &line[..=end])
}

impl Cursor {
    pub fn new(timestamps: bool) -> Cursor {
        Cursor { timestamps, ..Cursor::default() }
    }

    /// Whether nothing has been printed yet.
    pub fn is_at_start(&self) -> bool {
        self.length == 0
    }

    /// The next bytes come from the start of the log again.
    pub fn rewind(&mut self) {
        self.stamp.clear();
        self.replay = (!self.is_at_start()).then(|| Replay::Searching(Vec::new()));
    }

    /// Whether the position was not found again, because the log was rotated or the container restarted.
    pub fn has_gap(&self) -> bool {
        self.gap || self.replay.is_some()
    }

    /// Takes the next bytes of the response, and returns what is to be printed.
    pub fn feed(&mut self, bytes: &[u8]) -> Vec<u8> {
        match self.replay.take() {
            None => self.advance(bytes),
            Some(Replay::Skipping(left)) => self.skip(left, bytes),
            Some(Replay::Searching(mut buffer)) => {
                buffer.extend_from_slice(bytes);
                self.search(&buffer)
            }
        }
    }

    fn search(&mut self, mut rest: &[u8]) -> Vec<u8> {
        while !self.head.starts_with(rest) || rest.len() == self.head.len() {
            if rest.starts_with(&self.head) {
                return self.skip(self.length, rest);
            }
            // The timestamps have a fixed width, so they compare as bytes.
            if stamp_of(rest) > stamp_of(&self.head) {
                let mut text = if self.in_line { vec![b'\n'] } else { Vec::new() };
                (self.gap, self.in_line) = (true, false);
                text.extend(self.advance(rest));
                return text;
            }
            let Some(end) = rest.iter().position(|byte| *byte == b'\n') else { break };
            rest = &rest[end + 1..];
        }
        self.replay = Some(Replay::Searching(rest.to_vec()));
        Vec::new()
    }

    fn skip(&mut self, left: usize, bytes: &[u8]) -> Vec<u8> {
        let Some(new) = bytes.get(left..) else {
            self.replay = Some(Replay::Skipping(left - bytes.len()));
            return Vec::new();
        };
        self.advance(new)
    }

    fn advance(&mut self, bytes: &[u8]) -> Vec<u8> {
        let mut text = Vec::with_capacity(bytes.len());
        for mut piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            if !self.in_line {
                let Some(end) = stamp_of(piece) else {
                    self.stamp.extend_from_slice(piece);
                    continue;
                };
                let stamp = [&std::mem::take(&mut self.stamp), end].concat();
                if !self.head.starts_with(&stamp) {
                    self.head.clear();
                    self.length = 0;
                }
                self.remember(&stamp);
                if self.timestamps {
                    text.extend_from_slice(&stamp);
                }
                piece = &piece[end.len()..];
            }
            self.remember(piece);
            text.extend_from_slice(piece);
            self.in_line = !piece.ends_with(b"\n");
        }
        text
    }

    fn remember(&mut self, bytes: &[u8]) {
        self.head.extend_from_slice(&bytes[..bytes.len().min(HEAD_MAX - self.head.len())]);
        self.length += bytes.len();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOG: &str = "t1 one\nt2 same\nt2 same\nt2 \nt2 a b\nt3 no newline";

    fn feed(cursor: &mut Cursor, log: &str, chunk: usize) -> String {
        String::from_utf8(log.as_bytes().chunks(chunk).flat_map(|bytes| cursor.feed(bytes)).collect()).unwrap()
    }

    #[test]
    fn a_log_is_printed_once_wherever_it_is_interrupted() {
        for (timestamps, expected) in [(true, LOG), (false, "one\nsame\nsame\n\na b\nno newline")] {
            for (first, second) in (0..=LOG.len()).flat_map(|first| (0..=LOG.len()).map(move |second| (first, second)))
            {
                for chunk in [1, 5, 100] {
                    let (mut cursor, mut text) = (Cursor::new(timestamps), String::new());
                    for end in [first, second, LOG.len()] {
                        cursor.rewind();
                        text += &feed(&mut cursor, &LOG[..end], chunk);
                    }
                    assert_eq!((text.as_str(), cursor.has_gap()), (expected, false), "{first} {second} {chunk}");
                }
            }
        }
    }

    #[test]
    fn it_continues_after_a_tail_and_within_a_very_long_line() {
        let mut cursor = Cursor::new(false);
        assert_eq!(feed(&mut cursor, "t2 a b\n", 100), "a b\n");
        cursor.rewind();
        assert_eq!(feed(&mut cursor, LOG, 3), "no newline");
        let long = "x".repeat(3 * HEAD_MAX);
        feed(&mut cursor, &long, 5000);
        cursor.rewind();
        assert_eq!(feed(&mut cursor, &format!("{LOG}{long} end\n"), 5000), " end\n");
    }

    #[test]
    fn a_position_that_was_rotated_away_is_a_gap() {
        let mut cursor = Cursor::new(false);
        feed(&mut cursor, "t1 one\n", 100);
        cursor.rewind();
        assert_eq!((feed(&mut cursor, "t5 five\n", 2).as_str(), cursor.has_gap()), ("five\n", true));
    }
}
