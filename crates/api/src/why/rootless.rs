//! Programs that fail because a rootless node has no IDs but 0.
//!
//! The kernel reports that only to the program. So the agent searches the log of a failed container once, and stores the cause
//! `UnmappedId`. It chooses advice, and never affects a Job's result.

use proto::batch_v1::JobFailure;

use crate::cause::{Cause, CauseType};

/// The remedy for a container whose user is not root.
pub const RUN_AS_ROOT: &str = "use --user 0:0 (runAsUser: 0 and runAsGroup: 0), which overrides the image's USER and is the agent's user on the host";

/// The end of a log that is searched.
pub const LOG_LINES: usize = 2000;
/// Bytes of those lines.
pub const LOG_BYTES: usize = 256 << 10;
/// A program that has printed more lines since an error has overcome it, unless they include one of [`SUMMARIES`].
const RECENT_LINES: usize = 50;
const SUMMARIES: [&str; 3] =
    ["errors were encountered while processing", "due to previous errors", "see previous errors"];

const CHOWN: [&str; 7] = [
    "chown",
    "chgrp",
    "change ownership",
    "changing ownership",
    "preserve ownership",
    "set ownership",
    "setting ownership",
];
const SET_ID: [&str; 8] = ["setuid", "setgid", "seteuid", "setegid", "setreuid", "setregid", "setresuid", "setresgid"];
const SET_GROUPS: [&str; 5] =
    ["setgroups", "initgroups", "set groups", "set supplemental groups", "failed switching to"];
/// The beginnings of messages that do not fail their program. The last is BusyBox's.
const WARNINGS: [&str; 5] = ["w: ", "warn", "npm warn", "mv: ", "cp: can't preserve"];

const FAKEROOT: &str = "`env FAKEROOTDONTTRYCHOWN=1 fakeroot COMMAND` (from the package fakeroot)";

/// The cause that the end of a failed container's log shows, if its node is rootless.
pub fn cause_in(log: &str) -> Option<Cause> {
    let log = log.to_lowercase();
    let lines: Vec<&str> = log.lines().collect();
    let recent = lines.len().saturating_sub(RECENT_LINES);
    let first = if lines[recent..].iter().any(|line| has_any(line, &SUMMARIES)) { 0 } else { recent };
    let name = (first..lines.len()).rev().find_map(|at| {
        // Python prints the call above its error.
        let context = if lines[at].contains("error: [errno") { 2 } else { 0 };
        refused_step(&lines[at.saturating_sub(context)..=at].join(" "))
    })?;
    let is_package = lines[first..].iter().any(|line| line.starts_with("dpkg: error"));
    Some(CauseType::UnmappedId.named(if is_package { "dpkg" } else { name }))
}

fn has_any(line: &str, phrases: &[&str]) -> bool {
    phrases.iter().any(|phrase| line.contains(phrase))
}

/// An unmapped ID gives EINVAL, and setgroups(2) gives EPERM. EPERM from chown(2) has other causes.
fn refused_step(line: &str) -> Option<&'static str> {
    // rpm prints an unrelated error.
    let is_invalid = has_any(line, &["invalid argument", "cpio: chown"]);
    if WARNINGS.iter().any(|it| line.starts_with(it)) {
        None
    } else if is_invalid && has_any(line, &CHOWN) {
        let names = |tool: &&str| line.split([' ', '/']).any(|word| word.strip_suffix(':') == Some(*tool));
        ["tar", "cp", "rsync"].into_iter().find(names).or(Some("chown"))
    } else if (is_invalid && has_any(line, &SET_ID)) || (line.contains("not permitted") && has_any(line, &SET_GROUPS)) {
        Some(if line.starts_with("e: ") || line.contains(" e: ") { "apt" } else { "su" })
    } else {
        None
    }
}

/// The name in a group's stored cause.
pub(super) fn step_of(group: &JobFailure) -> Option<&str> {
    group.causes.iter().find(|cause| cause.r#type == CauseType::UnmappedId.word()).map(|cause| cause.name.as_str())
}

/// Sentences that explain the group's cause and give a remedy.
pub(super) fn remedy(group: &JobFailure) -> Option<String> {
    let remedy = match step_of(group)? {
        "tar" => format!("give tar the option --no-same-owner, or run the program that calls it as {FAKEROOT}"),
        "cp" => "add --no-preserve=ownership after the other options of cp".to_owned(),
        "rsync" => "add --no-owner --no-group after the other options of rsync".to_owned(),
        "apt" => "give each apt-get or apt command the option `-o APT::Sandbox::User=root`".to_owned(),
        "dpkg" => format!("install the package when you build the image, or run apt-get or dpkg as {FAKEROOT}"),
        "su" => "run the program directly, without su or another switch of user".to_owned(),
        _ => format!("leave out the change of owner, or run it as {FAKEROOT}"),
    };
    Some(format!(
        "The log shows a failed change of owner or user: the node is rootless, so containers have only UID 0 and GID 0. \
         If that step failed the command, {remedy}. A node whose agent runs as root has all IDs."
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_errors_of_unmapped_ids_are_causes() {
        let long_ago =
            format!("chown: changing ownership of 'a': Invalid argument\n{}", "working\n".repeat(RECENT_LINES));
        for (log, expected) in [
            ("/bin/tar: a: Cannot change ownership to uid 1000, gid 1000: Invalid argument\nbye", "tar"),
            ("cp: failed to preserve ownership for '/tmp/o': Invalid argument", "cp"),
            ("rsync: [generator] chown \"/tmp/o\" failed: Invalid argument (22)", "rsync"),
            ("E: seteuid 42 failed - seteuid (22: Invalid argument)\nE: Method file has died unexpectedly!", "apt"),
            (
                "dpkg: error processing archive a.deb (--install):\n error setting ownership of 'a': Invalid argument",
                "dpkg",
            ),
            (&format!("{long_ago}dpkg: error processing package a\nErrors were encountered while processing:"), "dpkg"),
            ("su: cannot set groups: Operation not permitted", "su"),
            ("setpriv: setresuid failed: Invalid argument", "su"),
            ("chown: data.tar: Invalid argument", "chown"),
            ("    os.chown(path, 5, 5)\nOSError: [Errno 22] Invalid argument: 'a'", "chown"),
            ("error: unpacking of archive failed on file /a: cpio: chown failed - No data available", "chown"),
            (&long_ago, ""),
            (
                "W: chown to root:adm of file term.log failed - OpenLog (22: Invalid argument)\nE: Unable to locate package",
                "",
            ),
            ("cp: can't preserve ownership of '/tmp/o': Invalid argument", ""),
            ("chown: changing ownership of 'a': Operation not permitted", ""),
            ("+ chown 0 a\ndd: error writing 'a': Invalid argument", ""),
            (
                "tar: a: Cannot open: No such file or directory\ntar: Exiting with failure status due to previous errors",
                "",
            ),
            ("", ""),
        ] {
            assert_eq!(cause_in(log).unwrap_or_default().name, expected, "{log}");
        }
    }
}
