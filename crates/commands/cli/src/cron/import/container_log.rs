//! A crontab from a container writes to `/proc/1/fd/1` to reach that container's log. In a Job, PID 1 has no such descriptors.
//!
//! `/dev/stdout` is not the same: it follows pipes and earlier redirections, so `a >/dev/null 2>/dev/stdout` would lose the errors.
//! The command therefore starts by copying its own stdout and stderr, and the paths name those copies.

pub const COPY_STREAMS: &str = "exec 4>&1 5>&2; ";

/// `text` with the paths of the copies. `None` if it does not name PID 1's stdout or stderr.
pub fn redirected(text: &str) -> Option<String> {
    let replaced = text.replace("/proc/1/fd/1", "/proc/self/fd/4").replace("/proc/1/fd/2", "/proc/self/fd/5");
    (replaced != text).then_some(replaced)
}

pub fn warnings(text: &str) -> Vec<String> {
    let redirected = redirected(text);
    let rewritten =
        "/proc/1/fd/1 and /proc/1/fd/2 are replaced with the Job's own log; in scripts, use /dev/stdout instead";
    let unreadable = "/proc/1 cannot be read, because PID 1 is not cron; pass variables with --env or --secret";
    let has_others = redirected.as_deref().unwrap_or(text).contains("/proc/1/");
    redirected.map(|_| rewritten).into_iter().chain(has_others.then_some(unreadable)).map(str::to_owned).collect()
}
