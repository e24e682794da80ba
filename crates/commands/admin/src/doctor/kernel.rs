//! The kernel's version.

use super::report::Check;

const NAME: &str = "kernel";
/// The oldest Linux that runs containers.
const MINIMUM: (u32, u32) = (5, 12);

/// The release, such as `6.1.0-18-amd64`.
pub fn gather() -> String {
    std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default().trim().to_owned()
}

pub fn judge(release: &str, runs_containers: bool) -> Check {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map(|number| number.parse::<u32>().ok());
    let needed = format!("Linux {}.{} or newer", MINIMUM.0, MINIMUM.1);
    match numbers.next().flatten().zip(numbers.next().flatten()) {
        None => Check::warning(
            NAME,
            format!("cannot read the kernel version from {release:?}"),
            format!("check that /proc is mounted, and that `uname -r` shows {needed}"),
        ),
        Some(version) if runs_containers && version < MINIMUM => Check::failure(
            NAME,
            format!("Linux {release} is too old to run containers"),
            format!("upgrade to {needed}"),
        ),
        Some(_) => Check::ok(NAME, format!("Linux {release}")),
    }
}

#[cfg(test)]
mod tests {
    use super::super::report::Status;
    use super::*;

    #[test]
    fn only_nodes_need_a_recent_kernel() {
        for release in ["5.12.0", "5.15-rc1", "6.1.0-18-amd64", "10.0"] {
            judge(release, true).assert(Status::Ok, &[release]);
        }
        for release in ["5.11.22", "5.4.0-150-generic", "4.18.0-553.el8"] {
            judge(release, true).assert(Status::Failure, &["upgrade to Linux 5.12"]);
            judge(release, false).assert(Status::Ok, &[]);
        }
        judge("", true).assert(Status::Warning, &["/proc"]);
    }
}
