//! What tells one process from another that has the same pid later.

use std::io;
use std::path::Path;

use crate::disk::read_text;

/// Names this boot of the machine: a pid and start time mean a process only together with it.
pub fn boot_id() -> io::Result<String> {
    Ok(std::fs::read_to_string("/proc/sys/kernel/random/boot_id")?.trim().to_owned())
}

/// When a process started, in clock ticks since boot; `None`: there is none of that pid.
pub fn start_of(pid: i32) -> Option<u64> {
    field(&read_text(Path::new(&format!("/proc/{pid}/stat"))).ok()?, 22)
}

/// Field `number` (from 1) of a stat line. The name in field 2 may itself hold blanks and
/// brackets, so fields are counted from its last bracket.
fn field(stat: &str, number: usize) -> Option<u64> {
    let rest = &stat[stat.rfind(')')? + 1..];
    rest.split_ascii_whitespace().nth(number.checked_sub(3)?)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_name_with_brackets_does_not_shift_fields() {
        let stat = "7 (a) b (c)) S 1 7 7 0 -1 4194304 1 2 3 4 5 6 7 8 9 10 11 0 4242 1000";
        assert_eq!(field(stat, 4), Some(1));
        assert_eq!(field(stat, 22), Some(4242));
        assert_eq!(field("garbage", 22), None);
    }
}
