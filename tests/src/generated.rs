//! Files in the repository that are generated from the code.

use crate::process::top;

/// Fails unless the file at `path`, relative to the repository, contains `expected`. `make docs` writes it instead.
pub fn assert_current(path: &str, expected: &str) {
    let file = top().join(path);
    if std::env::var_os("RAFTSMAN_UPDATE_DOCS").is_some() {
        std::fs::write(&file, expected).unwrap_or_else(|error| panic!("{path}: {error}"));
    }
    let actual = std::fs::read_to_string(&file).unwrap_or_else(|error| panic!("{path}: {error}; run `make docs`"));
    let line = actual.lines().zip(expected.lines()).take_while(|(actual, expected)| actual == expected).count() + 1;
    assert!(actual == expected, "{path} is out of date from line {line}; run `make docs`");
}
