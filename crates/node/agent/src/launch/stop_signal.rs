//! The signal that tells a container to end: that of its image. The API drops a container's own, as Kubernetes does.

use nix::sys::signal::Signal;

/// Where the names of the real-time signals begin to count, as every C library has it.
const REAL_TIME_FIRST: i32 = 34;
const REAL_TIME_LAST: i32 = 64;

/// `SIGQUIT`, `QUIT`, `3` and `SIGRTMIN+3` are all written. `None`: there is no such signal.
pub fn number(text: &str) -> Option<i32> {
    let name = text.trim().to_uppercase();
    let name = name.strip_prefix("SIG").unwrap_or(&name);
    let offset = |rest: &str| if rest.is_empty() { Some(0) } else { rest.parse::<i32>().ok() };
    let number = if let Some(rest) = name.strip_prefix("RTMIN") {
        REAL_TIME_FIRST.checked_add(offset(rest)?)
    } else if let Some(rest) = name.strip_prefix("RTMAX") {
        REAL_TIME_LAST.checked_add(offset(rest)?)
    } else if let Ok(number) = name.parse() {
        Some(number)
    } else {
        format!("SIG{name}").parse().ok().map(|signal: Signal| signal as i32)
    };
    number.filter(|number| (1..=REAL_TIME_LAST).contains(number))
}

/// Whether a process with this `/proc/PID/status` catches or blocks the signal.
pub fn is_handled(status: &str, signal: i32) -> bool {
    let masks = status.lines().filter_map(|line| line.strip_prefix("SigCgt:").or(line.strip_prefix("SigBlk:")));
    masks.filter_map(|mask| u64::from_str_radix(mask.trim(), 16).ok()).any(|mask| mask >> (signal - 1) & 1 == 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signal_is_handled_if_it_is_caught_or_blocked() {
        let status = "SigBlk:\t0000000000000001\nSigIgn:\t0000000000000800\nSigCgt:\t0000000000000200\n";
        let signals = [libc::SIGHUP, libc::SIGUSR1, libc::SIGUSR2, libc::SIGTERM];
        assert_eq!(signals.map(|signal| is_handled(status, signal)), [true, true, false, false]);
    }

    #[test]
    fn a_signal_has_many_names() {
        let texts = ["SIGQUIT", "quit", "3", "SIGRTMIN+3", "SIGRTMAX-1", "", "SIGNONE", "65", "0", "RTMIN+x"];
        let expected = [Some(3), Some(3), Some(3), Some(37), Some(63), None, None, None, None, None];
        assert_eq!(texts.map(number), expected);
    }
}
