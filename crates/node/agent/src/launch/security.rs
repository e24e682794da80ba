//! What a container may do to its node, from the securityContext of the container and its Pod.

use std::collections::BTreeSet;
use std::path::Path;

use proto::core_v1::{Container, PodSpec};
use serde_json::Value;

/// Docker's set without two. MKNOD: on a host without a device filter, nothing else would keep a container from the
/// node's disks. NET_RAW: on the node's network it would show a container the traffic of all others.
const DEFAULT: [&str; 12] = [
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "NET_BIND_SERVICE",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];

/// All that the kernel has, each in the place of its number.
const ALL: [&str; 41] = [
    "CHOWN",
    "DAC_OVERRIDE",
    "DAC_READ_SEARCH",
    "FOWNER",
    "FSETID",
    "KILL",
    "SETGID",
    "SETUID",
    "SETPCAP",
    "LINUX_IMMUTABLE",
    "NET_BIND_SERVICE",
    "NET_BROADCAST",
    "NET_ADMIN",
    "NET_RAW",
    "IPC_LOCK",
    "IPC_OWNER",
    "SYS_MODULE",
    "SYS_RAWIO",
    "SYS_CHROOT",
    "SYS_PTRACE",
    "SYS_PACCT",
    "SYS_ADMIN",
    "SYS_BOOT",
    "SYS_NICE",
    "SYS_RESOURCE",
    "SYS_TIME",
    "SYS_TTY_CONFIG",
    "MKNOD",
    "LEASE",
    "AUDIT_WRITE",
    "AUDIT_CONTROL",
    "SETFCAP",
    "MAC_OVERRIDE",
    "MAC_ADMIN",
    "SYSLOG",
    "WAKE_ALARM",
    "BLOCK_SUSPEND",
    "AUDIT_READ",
    "PERFMON",
    "BPF",
    "CHECKPOINT_RESTORE",
];

/// Which system calls a container may make.
#[derive(Clone, Debug, PartialEq)]
pub enum Filter {
    /// All.
    None,
    Default,
    /// Those of a file of the node, as an OCI runtime reads it.
    Own(Value),
}

#[derive(Clone, Debug, PartialEq)]
pub struct Security {
    pub privileged: bool,
    /// Without `CAP_`.
    pub capabilities: BTreeSet<String>,
    /// No program of the container gains more rights than it was started with, by a set-user-id bit say.
    pub no_new_privileges: bool,
    pub read_only_root: bool,
    pub filter: Filter,
}

impl Default for Security {
    fn default() -> Security {
        Security {
            privileged: false,
            capabilities: DEFAULT.map(ToOwned::to_owned).into(),
            no_new_privileges: true,
            read_only_root: false,
            filter: Filter::Default,
        }
    }
}

impl Security {
    /// Adds NET_RAW, as container engines do, unless the container drops it. For a Pod with its own network namespace only.
    pub fn allow_raw_sockets(&mut self, container: &Container) {
        let asked = container.security_context.as_ref().and_then(|own| own.capabilities.as_ref());
        if !asked.iter().flat_map(|asked| &asked.drop).any(|text| matches!(&*name(text), "ALL" | "NET_RAW")) {
            self.capabilities.insert("NET_RAW".to_owned());
        }
    }

    /// Nobody can give what he has not. So a privileged container of an agent that lacks some rights, in a container itself say, gets
    /// the others. `status` is the agent's own `/proc/self/status`.
    pub fn keep_to(&mut self, status: &str) {
        let held = status.lines().find_map(|line| line.strip_prefix("CapPrm:"));
        let Some(held) = held.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()) else { return };
        let is_held = |name: &String| ALL.iter().position(|own| own == name).is_some_and(|bit| held >> bit & 1 == 1);
        self.capabilities.retain(is_held);
    }
}

/// Errors are the message of `CreateContainerError`.
pub fn security(spec: &PodSpec, container: &Container, profiles: &Path) -> Result<Security, String> {
    let own = container.security_context.clone().unwrap_or_default();
    let privileged = own.privileged == Some(true);
    let mut capabilities = Security::default().capabilities;
    if privileged {
        capabilities = ALL.map(ToOwned::to_owned).into();
    } else if let Some(asked) = &own.capabilities {
        let named = |list: &[String]| list.iter().map(|text| name(text)).collect::<BTreeSet<String>>();
        let (add, drop) = (named(&asked.add), named(&asked.drop));
        if drop.contains("ALL") {
            capabilities.clear();
        } else if add.contains("ALL") {
            capabilities = ALL.map(ToOwned::to_owned).into();
        }
        if let Some(unknown) = add.iter().find(|name| *name != "ALL" && !ALL.contains(&name.as_str())) {
            return Err(format!("unknown capability \"CAP_{unknown}\" to add"));
        }
        capabilities.extend(add.iter().filter(|name| *name != "ALL").cloned());
        capabilities.retain(|name| !drop.contains(name) && name != "MKNOD");
    }
    Ok(Security {
        privileged,
        capabilities,
        no_new_privileges: own.allow_privilege_escalation != Some(true) && !privileged,
        read_only_root: own.read_only_root_filesystem == Some(true),
        filter: if privileged { Filter::None } else { filter(spec, container, profiles)? },
    })
}

/// A capability as [`Security::capabilities`] names it.
fn name(text: &str) -> String {
    text.to_ascii_uppercase().trim_start_matches("CAP_").to_owned()
}

/// A profile of the node's own lies in the folder `profiles`.
fn filter(spec: &PodSpec, container: &Container, profiles: &Path) -> Result<Filter, String> {
    let own = container.security_context.as_ref().and_then(|own| own.seccomp_profile.as_ref());
    let of_pod = spec.security_context.as_ref().and_then(|pod| pod.seccomp_profile.as_ref());
    let Some(asked) = own.or(of_pod) else { return Ok(Filter::Default) };
    match asked.r#type.as_str() {
        "Unconfined" => Ok(Filter::None),
        "Localhost" => {
            let path = profiles.join(asked.localhost_profile.as_deref().unwrap_or_default());
            let cannot = |problem: String| format!("cannot load seccomp profile {:?}: {problem}", path.display());
            let bytes = std::fs::read(&path).map_err(|error| cannot(error.to_string()))?;
            let text = text_file::decode(&bytes);
            let text = text.strict().map_err(|error| cannot(error.to_string()))?;
            Ok(Filter::Own(serde_json::from_str(text).map_err(|error| cannot(error.to_string()))?))
        }
        _ => Ok(Filter::Default),
    }
}

#[cfg(test)]
mod tests {
    use proto::core_v1::{Capabilities, SeccompProfile, SecurityContext};

    use super::*;

    fn of(context: SecurityContext) -> Result<Security, String> {
        let container = Container { security_context: Some(context.into()), ..Container::default() };
        security(&PodSpec::default(), &container, Path::new("/no/such"))
    }

    fn capabilities(add: &[&str], drop: &[&str]) -> Result<BTreeSet<String>, String> {
        let list = |names: &[&str]| names.iter().map(ToString::to_string).collect();
        let asked = Capabilities { add: list(add), drop: list(drop) };
        Ok(of(SecurityContext { capabilities: Some(asked), ..Default::default() })?.capabilities)
    }

    #[test]
    fn capabilities_are_added_to_the_default_and_taken_away() {
        let set = |names: &[&str]| Ok(names.iter().map(ToString::to_string).collect::<BTreeSet<_>>());
        assert_eq!(capabilities(&[], &["ALL"]), set(&[]));
        assert_eq!(capabilities(&["NET_ADMIN", "CAP_KILL"], &["ALL"]), set(&["KILL", "NET_ADMIN"]));
        assert_eq!(capabilities(&["net_admin", "cap_Kill"], &["all"]), set(&["KILL", "NET_ADMIN"]));
        assert_eq!(capabilities(&["ALL"], &["ALL"]), set(&[]), "dropping wins");
        assert_eq!(capabilities(&[], &["CHOWN"]).unwrap().len(), DEFAULT.len() - 1);
        assert_eq!(capabilities(&["ALL"], &["SYS_ADMIN"]).unwrap().len(), ALL.len() - 2, "and MKNOD never");
        assert_eq!(capabilities(&["FLY"], &[]), Err("unknown capability \"CAP_FLY\" to add".to_owned()));
    }

    #[test]
    fn rights_grow_only_where_that_is_asked_for() {
        assert!(of(SecurityContext::default()).unwrap().no_new_privileges);
        let open = SecurityContext { allow_privilege_escalation: Some(true), ..Default::default() };
        assert!(!of(open).unwrap().no_new_privileges);
        let privileged = of(SecurityContext { privileged: Some(true), ..Default::default() }).unwrap();
        assert_eq!((privileged.capabilities.len(), privileged.filter), (ALL.len(), Filter::None));
        let profile = |name: &str| SeccompProfile { r#type: name.into(), ..Default::default() };
        let with = |name: &str| of(SecurityContext { seccomp_profile: Some(profile(name)), ..Default::default() });
        assert!(with("Unconfined").unwrap().filter == Filter::None && with("Localhost").is_err());
    }
}
