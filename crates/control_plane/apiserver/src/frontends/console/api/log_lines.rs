//! Splits a log with timestamps into lines of bounded length.

/// Such as `2026-01-02T03:04:05.000000006Z`.
const TIME_BYTES: usize = 30;
/// A longer line is continued in further lines with the same time.
const LINE_BYTES_MAX: usize = 16 << 10;

#[derive(Default)]
pub(super) struct Splitter {
    unfinished: Vec<u8>,
    time: String,
    /// `unfinished` continues a long line, so it has no timestamp.
    is_continued: bool,
}

impl Splitter {
    /// Returns the time and the text of each line that `data` completes.
    pub fn push(&mut self, data: &[u8]) -> Vec<(String, String)> {
        let mut lines = Vec::new();
        for &byte in data {
            // A cut inside a character would damage it, unless the log is not UTF-8 anyway.
            let slack = if byte & 0xc0 == 0x80 { 3 } else { 0 };
            if byte == b'\n' {
                lines.push(self.take(false));
                continue;
            }
            if self.unfinished.len() >= LINE_BYTES_MAX + slack {
                lines.push(self.take(true));
            }
            self.unfinished.push(byte);
        }
        lines
    }

    /// Returns a last line that has no line break.
    pub fn finish(&mut self) -> Vec<(String, String)> {
        if self.unfinished.is_empty() { Vec::new() } else { vec![self.take(false)] }
    }

    fn take(&mut self, is_continued: bool) -> (String, String) {
        let line = String::from_utf8_lossy(&self.unfinished);
        let stamped = line.split_once(' ').filter(|(time, _)| time.len() == TIME_BYTES && !self.is_continued);
        let text = stamped.map_or(&*line, |(_, text)| text).to_owned();
        if let Some((time, _)) = stamped {
            time.clone_into(&mut self.time);
        }
        self.unfinished.clear();
        self.is_continued = is_continued;
        (self.time.clone(), text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIME: &str = "2026-01-02T03:04:05.000000006Z";

    #[test]
    fn lines_do_not_depend_on_the_chunks() {
        let log = format!("{TIME} a é\n{TIME} \n{TIME} last");
        for size in 1..log.len() {
            let mut splitter = Splitter::default();
            let mut lines: Vec<_> = log.as_bytes().chunks(size).flat_map(|chunk| splitter.push(chunk)).collect();
            lines.extend(splitter.finish());
            assert_eq!(lines, ["a é", "", "last"].map(|text| (TIME.to_owned(), text.to_owned())));
        }
    }

    #[test]
    fn a_long_line_is_split_without_loss() {
        let text = "€".repeat(20_000);
        let lines = Splitter::default().push(format!("{TIME} {text}\n").as_bytes());
        assert!(lines.len() == 4 && lines.iter().all(|(time, part)| time == TIME && part.len() < LINE_BYTES_MAX + 4));
        assert_eq!(lines.into_iter().map(|(_, part)| part).collect::<String>(), text);
        assert_eq!(Splitter::default().push(&[0x80; 40_000]).len(), 2, "binary output is bounded too");
    }
}
