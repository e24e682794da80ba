//! The end of a failed container's log, and the line in it that most likely names the cause.

use proto::meta_v1::Time;
use proto::raftsman_v1::LogRun;

use super::TEXT_MAX;
use crate::text;

/// Bytes of a log line.
const LINE_MAX: usize = 500;
/// Lines that are shown.
const SHOWN: usize = 10;

/// In lower case, as are the phrases.
const ERROR_WORDS: [&str; 14] = [
    "error",
    "fatal",
    "critical",
    "panic",
    "panicked",
    "exception",
    "failed",
    "failure",
    "denied",
    "refused",
    "cannot",
    "unable",
    "aborted",
    "killed",
];
const ERROR_PHRASES: [&str; 7] =
    ["not found", "no such ", "no space left", "out of memory", "timed out", "could not ", "segmentation fault"];
const HARMLESS_LEVELS: [&str; 5] = ["TRACE", "DEBUG", "INFO", "WARN", "WARNING"];

#[derive(Clone, Debug, Default)]
pub struct LogTail {
    pub pod: String,
    pub node: String,
    pub index: Option<i32>,
    pub finished_at: Option<Time>,
    /// This Pod's failure decided a result.
    pub(super) is_decisive: bool,
    /// The last lines. They include `cause`.
    pub(super) lines: Vec<String>,
    /// The last line that looks like an error, or else the last line.
    cause: String,
}

impl LogTail {
    pub fn new(run: &LogRun, lines: &[String]) -> LogTail {
        let mut lines: Vec<String> = lines.iter().map(|line| text::log_line(line, LINE_MAX)).collect();
        while lines.pop_if(|line| line.is_empty()).is_some() {}
        let at = lines.iter().rposition(|line| looks_like_error(line)).unwrap_or(lines.len().saturating_sub(1));
        let cause = lines.get(at).cloned().unwrap_or_default();
        let first_shown = lines.len().saturating_sub(SHOWN);
        lines.drain(..first_shown);
        if at < first_shown {
            lines[0].clone_from(&cause);
            "...".clone_into(&mut lines[1]);
        }
        let (pod, node) = (text::line(&run.pod, TEXT_MAX), text::line(&run.node, TEXT_MAX));
        let index = run.index.and_then(|index| index.try_into().ok());
        LogTail { pod, node, index, finished_at: run.finished_at, is_decisive: false, lines, cause }
    }

    pub(super) fn words(&self) -> Vec<&str> {
        self.cause.split_whitespace().collect()
    }

    /// The words of the cause, without those that contain a digit, such as times, addresses and indexes.
    pub(super) fn pattern(&self) -> Vec<&str> {
        let mask = |word| if str::contains(word, |c: char| c.is_ascii_digit()) { "*" } else { word };
        self.words().into_iter().map(mask).collect()
    }
}

fn looks_like_error(line: &str) -> bool {
    let words: Vec<&str> = line.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|it| !it.is_empty()).collect();
    let lower = line.to_lowercase();
    // Stack frames name error classes too.
    let is_frame = line.starts_with(char::is_whitespace) && matches!(words.first(), Some(&("at" | "File" | "raise")));
    let is_harmless = |word: &&str| HARMLESS_LEVELS.contains(word);
    if is_frame
        || words.iter().any(is_harmless)
        || ["level=info", "\"level\":\"info"].iter().any(|it| lower.contains(it))
    {
        return false;
    }
    let is_error = |(at, word): (usize, &&str)| {
        // As in `0 failed` and `failed=0`.
        let is_zero = words.get(at + 1) == Some(&"0") || at.checked_sub(1).is_some_and(|at| words[at] == "0");
        let is_class = word.ends_with("Error") || word.ends_with("Exception") || **word == *"ERROR";
        is_class || (!is_zero && ERROR_WORDS.iter().any(|error| word.eq_ignore_ascii_case(error)))
    };
    words.iter().enumerate().any(is_error) || ERROR_PHRASES.iter().any(|phrase| lower.contains(phrase))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tail(log: &str) -> LogTail {
        LogTail::new(&LogRun::default(), &log.lines().map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn the_last_line_that_looks_like_an_error_is_the_cause() {
        for (log, cause) in [
            (
                "Traceback:\n  File \"a.py\"\n    raise KeyError(k)\nKeyError: 'id'\nprocessed 1000 rows",
                "KeyError: 'id'",
            ),
            (
                "Caused by: java.io.IOException: gone\n    at a.ErrorHandler.error(A.java:1)\n\
                 26/03/02 INFO SparkContext: Job 0 failed\n26/03/02 INFO ShutdownHookManager: Deleting directory",
                "Caused by: java.io.IOException: gone",
            ),
            ("ERROR retrying\nconnection refused\nbye", "connection refused"),
            ("sh: x: not found\nok=3 failed=0\n3 passed, 0 failed", "sh: x: not found"),
            ("reading error_log\ntable is missing\n", "table is missing"),
            ("", ""),
        ] {
            assert_eq!(tail(log).cause, cause);
        }
    }

    #[test]
    fn an_early_error_is_among_the_lines_that_are_shown() {
        let lines = tail(&format!("fatal: no remote\n{}", "cleaning up\n".repeat(30))).lines;
        assert_eq!(
            (lines.len(), &*lines[0], &*lines[1], &*lines[9]),
            (SHOWN, "fatal: no remote", "...", "cleaning up")
        );
    }
}
