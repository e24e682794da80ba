//! How far a log has been read, so that an interrupted read can continue without a gap or a repetition.

use std::fmt;

/// A place in the log files of one run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    pub file: u64,
    pub offset: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Bookmark {
    /// For stdout and stderr: the records before this position have been sent, or are not wanted.
    pub from: [Position; 2],
    /// The stream whose line has been sent in part.
    pub open: Option<usize>,
}

impl Bookmark {
    pub fn at(position: Position) -> Bookmark {
        Bookmark { from: [position; 2], open: None }
    }

    pub fn earliest(&self) -> Position {
        self.from[0].min(self.from[1])
    }

    /// The inverse of `to_string`.
    pub fn parse(text: &str) -> Option<Bookmark> {
        let numbers: Vec<u64> = text.splitn(5, '.').map(|number| number.parse().ok()).collect::<Option<_>>()?;
        let [file, offset, error_file, error_offset, open @ 0..=2] = numbers[..] else { return None };
        i64::try_from(offset.max(error_offset).max(file).max(error_file)).ok()?;
        let from = [Position { file, offset }, Position { file: error_file, offset: error_offset }];
        Some(Bookmark { from, open: (open as usize).checked_sub(1) })
    }
}

impl fmt::Display for Bookmark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for Position { file, offset } in self.from {
            write!(f, "{file}.{offset}.")?;
        }
        write!(f, "{}", self.open.map_or(0, |stream| stream + 1))
    }
}
