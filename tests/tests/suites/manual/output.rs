//! Compares the output that a page shows with what its commands printed on stdout and stderr.
//!
//! The lines shown must appear in the same order; the commands may print others too. Within a line:
//!
//! - the amount of white space does not matter;
//! - a duration (`4s`, `2m30s`) matches any duration, and an RFC 3339 time any such time;
//! - `...` matches any text.

/// The first line of `shown` that `printed` lacks.
pub fn missing_line<'a>(shown: &'a str, printed: &str) -> Option<&'a str> {
    let mut printed = printed.lines().map(normalize);
    shown.lines().filter(|line| !["", "..."].contains(&line.trim())).find(|line| {
        let pattern = normalize(line);
        !printed.any(|line| matches(&pattern, &line))
    })
}

fn normalize(line: &str) -> String {
    let words = line.split_whitespace().map(|word| {
        let shape: String = word.chars().map(|c| if c.is_ascii_digit() { '0' } else { c }).collect();
        if shape.starts_with("0000-00-00T00:00:00") {
            "<time>"
        } else if shape.starts_with('0') && !shape.ends_with('0') && shape.chars().all(|c| "0dhms".contains(c)) {
            "<duration>"
        } else {
            word
        }
    });
    words.collect::<Vec<_>>().join(" ")
}

fn matches(pattern: &str, line: &str) -> bool {
    let Some((start, pattern)) = pattern.split_once("...") else { return pattern == line };
    let Some(rest) = line.strip_prefix(start) else { return false };
    (0..=rest.len()).filter_map(|skipped| rest.get(skipped..)).any(|rest| matches(pattern, rest))
}

#[test]
fn only_what_varies_may_differ() {
    let printed = "NAME  DONE  AGE\na-x7k2p   1/1   2m3s\nb   0/1   2027-01-02T03:04:05Z\nday 2025-03-05\n";
    for shown in ["NAME DONE AGE\n...\nb 0/1 2025-03-05T02:00:00+01:00", "a-... 1/1 4s", "...1/1...\n\nday ..."] {
        assert_eq!(missing_line(shown, printed), None, "{shown}");
    }
    for wrong in ["NAME DONE", "a-... 0/1 4s", "a-... 1/1 4", "b 0/1 4s", "day 2025-03-06"] {
        assert_eq!(missing_line(wrong, printed), Some(wrong));
    }
    assert_eq!(missing_line("day ...\nNAME ...", printed), Some("NAME ..."));
    assert_eq!(missing_line("day ...\nday ...", printed), Some("day ..."));
}
