//! The results of the checks, as text and as JSON.

use std::fmt;

use api::text::printable;
use serde::{Deserialize, Serialize};

use super::target::Target;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    Ok,
    /// The daemon works, with a limitation or a risk.
    Warning,
    /// The daemon does not start, or cannot do its work.
    Failure,
}

impl Status {
    fn word(self) -> &'static str {
        match self {
            Status::Ok => "ok",
            Status::Warning => "warning",
            Status::Failure => "failure",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Check {
    pub name: String,
    pub status: Status,
    pub message: String,
    /// Every warning and failure has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fix: Option<String>,
}

impl Check {
    pub fn ok(name: &'static str, message: impl Into<String>) -> Check {
        Check { name: name.into(), status: Status::Ok, message: message.into(), fix: None }
    }

    pub fn warning(name: &'static str, message: impl Into<String>, fix: impl Into<String>) -> Check {
        Check { status: Status::Warning, fix: Some(fix.into()), ..Check::ok(name, message) }
    }

    pub fn failure(name: &'static str, message: impl Into<String>, fix: impl Into<String>) -> Check {
        Check { status: Status::Failure, ..Check::warning(name, message, fix) }
    }

    /// Asserts the status, and that the message or the fix contains each of `parts`.
    #[cfg(test)]
    #[track_caller]
    pub fn assert(&self, status: Status, parts: &[&str]) {
        let text = format!("{} {}", self.message, self.fix.as_deref().unwrap_or_default());
        assert!(self.status == status && parts.iter().all(|part| text.contains(part)), "{self:?}");
    }
}

/// The agent words a network problem as `MESSAGE; FIX`, and its problem file has only that text. Both parts are shown,
/// and no status depends on them.
pub fn split_fix<'a>(problem: &'a str, default: &'a str) -> (&'a str, &'a str) {
    problem.split_once("; ").unwrap_or((problem, default))
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Daemon {
    role: String,
    data_dir: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    config: Option<String>,
    /// Set if it is running.
    #[serde(skip_serializing_if = "Option::is_none")]
    pid: Option<i32>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Report {
    /// The worst status of any check.
    pub status: Status,
    rootless: bool,
    daemons: Vec<Daemon>,
    checks: Vec<Check>,
}

impl Report {
    pub fn new(is_root: bool, targets: &[Target], checks: Vec<Check>) -> Report {
        let daemon = |target: &Target| Daemon {
            role: target.role.name().to_owned(),
            pid: target.pid,
            data_dir: target.needs.data_dir.display().to_string(),
            config: target.config.as_ref().map(|path| path.display().to_string()),
        };
        let status = checks.iter().map(|check| check.status).max().unwrap_or(Status::Ok);
        Report { status, rootless: !is_root, daemons: targets.iter().map(daemon).collect(), checks }
    }

    /// Adds the report on another daemon.
    pub fn merge(&mut self, other: Report) {
        self.daemons.extend(other.daemons);
        other.checks.into_iter().for_each(|check| self.add(check));
    }

    /// What holds for the whole machine is shown once.
    pub fn add(&mut self, check: Check) {
        self.status = self.status.max(check.status);
        if !self.checks.contains(&check) {
            self.checks.push(check);
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let user = if self.rootless { "a normal user" } else { "root" };
        for Daemon { role, data_dir, config, pid } in &self.daemons {
            let config = config.as_ref().map(|path| format!(" --config {path}")).unwrap_or_default();
            let subject = match pid {
                Some(pid) => format!("the running `raftsman {role}` (pid {pid})"),
                None => format!("for `raftsman {role}{config}` as {user}"),
            };
            writeln!(f, "Checking {}, with data in {}", printable(&subject), printable(data_dir))?;
        }
        writeln!(f)?;
        let width = self.checks.iter().map(|check| check.name.len()).max().unwrap_or(0);
        for Check { name, status, message, fix } in &self.checks {
            writeln!(f, "{:7}  {:width$}  {}", status.word(), printable(name), printable(message))?;
            if let Some(fix) = fix {
                writeln!(f, "{:7}  {:width$}  Fix: {}", "", "", printable(fix))?;
            }
        }
        let count = |status| self.checks.iter().filter(|check| check.status == status).count();
        let counted = |status: Status| match count(status) {
            1 => format!("1 {}", status.word()),
            count => format!("{count} {}s", status.word()),
        };
        writeln!(f, "\n{} ok, {}, {}", count(Status::Ok), counted(Status::Warning), counted(Status::Failure))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_worst_check_decides_and_each_fix_has_its_own_line() {
        let mut checks = vec![Check::ok("kernel", "new"), Check::warning("clock", "adrift", "set it")];
        assert_eq!(Report::new(true, &[], checks.clone()).status, Status::Warning);
        checks.insert(0, Check::failure("ports", "busy", "free it"));
        let report = Report::new(true, &[], checks);
        assert_eq!(report.status, Status::Failure);
        let expected = "
failure  ports   busy
                 Fix: free it
ok       kernel  new
warning  clock   adrift
                 Fix: set it

1 ok, 1 warning, 1 failure
";
        assert_eq!(report.to_string(), expected);
    }
}
