//! The system clock, which schedules, deadlines and certificates depend on.

use std::ops::Range;

use chrono::{DateTime, Datelike, Utc};
use nix::libc;

use super::report::Check;

const NAME: &str = "clock";
/// A clock without a battery starts in 1970, or at the date of its firmware or system image.
const PLAUSIBLE_YEARS: Range<i32> = 2025..2075;

/// Whether a time service keeps the kernel's clock synchronized. `None`: the kernel does not say.
pub fn is_synchronized() -> Option<bool> {
    // SAFETY: all zeros are a valid `timex`, and with `modes` 0 the call only reads the clock's state into it.
    let state = unsafe {
        let mut timex: libc::timex = std::mem::zeroed();
        libc::adjtimex(&raw mut timex)
    };
    (state >= 0).then_some(state != libc::TIME_ERROR)
}

pub fn judge(now: DateTime<Utc>, is_synchronized: Option<bool>) -> Check {
    let shown = now.format("%FT%TZ");
    let fix = "enable NTP with `sudo timedatectl set-ntp true`, or install chrony; in a container, do that on the host";
    if !PLAUSIBLE_YEARS.contains(&now.year()) {
        let message =
            format!("the time {shown} cannot be right: certificates are rejected and CronJobs run at wrong times");
        return Check::failure(NAME, message, fix);
    }
    match is_synchronized {
        Some(true) => Check::ok(NAME, format!("{shown}, synchronized")),
        Some(false) => {
            Check::warning(NAME, format!("{shown}, not synchronized: schedules and deadlines may drift"), fix)
        }
        None => Check::warning(NAME, format!("{shown}; cannot tell whether it is synchronized"), fix),
    }
}

#[cfg(test)]
mod tests {
    use super::super::report::Status;
    use super::*;

    #[test]
    fn a_wrong_date_fails_and_an_unsynchronized_clock_warns() {
        let judged = |year: u32, synchronized| judge(format!("{year}-06-01T00:00:00Z").parse().unwrap(), synchronized);
        judged(2027, Some(true)).assert(Status::Ok, &["2027-06-01T00:00:00Z"]);
        judged(2027, Some(false)).assert(Status::Warning, &["not synchronized", "set-ntp"]);
        judged(2027, None).assert(Status::Warning, &["cannot tell"]);
        judged(1970, Some(true)).assert(Status::Failure, &["1970"]);
        judged(2099, Some(false)).assert(Status::Failure, &["2099"]);
    }
}
