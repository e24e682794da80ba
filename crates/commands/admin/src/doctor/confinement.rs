//! The restrictions that containers run without if the host lacks them.

use std::path::Path;

use agent::runtime::enforcement::{Enforcement, has_unaccounted_swap};

use super::report::Check;

const DEVICES: &str = "device-filter";

#[derive(Default)]
pub struct Facts {
    has_unaccounted_swap: bool,
    security_module: Option<&'static str>,
}

pub fn gather() -> Facts {
    let has_apparmor = std::fs::read("/sys/module/apparmor/parameters/enabled").is_ok_and(|it| it.starts_with(b"Y"));
    let selinux = Path::new("/sys/fs/selinux/enforce").exists().then_some("SELinux");
    Facts {
        has_unaccounted_swap: has_unaccounted_swap(),
        security_module: has_apparmor.then_some("AppArmor").or(selinux),
    }
}

pub fn judge(host: &Enforcement, facts: &Facts) -> Vec<Check> {
    let mut checks = vec![match &host.unfiltered {
        None => Check::ok(DEVICES, "unprivileged containers can open only the default devices and their CDI devices"),
        Some(_) if host.is_rootless => Check::warning(
            DEVICES,
            "none when rootless: a container can open each device in its volumes that this user can",
            "run as root on the host, or forbid hostPath volumes with the Pod Security level baseline",
        ),
        Some(cause) => Check::warning(
            DEVICES,
            format!("none ({cause}): a container can read and write each device in its volumes"),
            "use a kernel with CONFIG_CGROUP_BPF, allow bpf(2) in the agent's seccomp, SELinux or AppArmor policy, and restart \
             the agent; or forbid hostPath volumes with the Pod Security level baseline",
        ),
    }];
    if host.has_cgroups && facts.has_unaccounted_swap {
        let message =
            "swap is on without swap accounting: a container swaps instead of being killed at its memory limit";
        checks.push(Check::warning("swap", message, "run `swapoff -a`, or boot with swapaccount=1"));
    }
    checks.extend(facts.security_module.map(|name| {
        let message =
            format!("{name} is enabled but does not isolate containers: they get no profile or label of their own");
        Check::ok("security-module", message)
    }));
    checks
}

#[cfg(test)]
mod tests {
    use super::super::report::Status;
    use super::*;

    #[test]
    fn each_missing_restriction_is_reported() {
        let root = Enforcement { has_cgroups: true, ..Enforcement::default() };
        assert_eq!(judge(&root, &Facts::default()).iter().map(|it| it.status).collect::<Vec<_>>(), [Status::Ok]);
        let facts = Facts { has_unaccounted_swap: true, security_module: Some("SELinux") };
        let checks = judge(&Enforcement { unfiltered: Some("EPERM".into()), ..root }, &facts);
        checks[0].assert(Status::Warning, &["EPERM", "CONFIG_CGROUP_BPF"]);
        checks[1].assert(Status::Warning, &["swapaccount=1"]);
        checks[2].assert(Status::Ok, &["SELinux", "does not isolate"]);
    }
}
