//! Reads a file or stdin as text whose lines end with LF.

use std::io::{IsTerminal, Read, stdin};

use text_file::BYTE_ORDER_MARK;

use super::problem::Problem;

const BYTES_MAX: usize = 32 << 20;

pub fn is_stdin(path: &str) -> bool {
    ["-", "/dev/stdin", "/dev/fd/0", "/proc/self/fd/0"].contains(&path)
}

pub fn read(path: &str) -> Result<String, Problem> {
    let input: Box<dyn Read> = match is_stdin(path) {
        true if stdin().is_terminal() => return Err(Problem::Terminal),
        true => Box::new(stdin()),
        false => Box::new(std::fs::File::open(path)?),
    };
    let mut bytes = Vec::new();
    input.take(BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > BYTES_MAX {
        return Err(Problem::TooLarge(BYTES_MAX));
    }
    if bytes.starts_with(b"PK\x03\x04") || bytes.starts_with(b"\xd0\xcf\x11\xe0") {
        return Err(Problem::Workbook);
    }
    let text = text_file::decode(&bytes).strict()?.replace("\r\n", "\n").replace('\r', "\n");
    // Concatenated files have further byte order marks, and Windows' `copy` appends Ctrl-Z.
    Ok(text.trim_matches([BYTE_ORDER_MARK, '\x1a']).replace(&format!("\n{BYTE_ORDER_MARK}"), "\n"))
}
