//! Which system calls a container may make: `RuntimeDefault` of Kubernetes, which is Docker's profile. `seccomp.json` has it from
//! the project moby/profiles (Apache License 2.0), without the architectures that Raftsman does not run on, and without x32, for which
//! nobody has programs.

use std::sync::LazyLock;

use serde_json::{Value, json};

use crate::launch::security::{Filter, Security};

static PROFILE: LazyLock<Value> = LazyLock::new(|| {
    serde_json::from_str(include_str!("seccomp.json")).expect("the file is part of the program, and a test reads it")
});

/// The profile of a container that has one, as an OCI runtime reads it. `architecture` is Go's name.
pub fn profile(security: &Security, architecture: &str) -> Value {
    if let Filter::Own(profile) = &security.filter {
        return profile.clone();
    }
    let holds = |conditions: &Value| {
        let any = |key: &str, has: &dyn Fn(&str) -> bool| {
            conditions[key].as_array().map(|list| list.iter().filter_map(Value::as_str).any(has))
        };
        let capability = any("caps", &|name| security.capabilities.contains(name.trim_start_matches("CAP_")));
        (capability, any("arches", &|name| name == architecture))
    };
    let applies = |rule: &Value| {
        let (with, on) = holds(&rule["includes"]);
        let (without, off) = holds(&rule["excludes"]);
        with.unwrap_or(true) && on.unwrap_or(true) && !without.unwrap_or(false) && !off.unwrap_or(false)
    };
    let rules = PROFILE["syscalls"].as_array().into_iter().flatten().filter(|rule| applies(rule));
    let rule = |rule: &Value| {
        let mut rule = rule.clone();
        if let Some(rule) = rule.as_object_mut() {
            rule.remove("includes");
            rule.remove("excludes");
        }
        rule
    };
    json!({
        "defaultAction": PROFILE["defaultAction"],
        "defaultErrnoRet": PROFILE["defaultErrnoRet"],
        "architectures": PROFILE["architectures"][architecture],
        "syscalls": rules.map(rule).collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_capability_opens_the_calls_that_need_it() {
        let with = |capabilities: &[&str]| {
            let capabilities = capabilities.iter().map(ToString::to_string).collect();
            Security { capabilities, ..Security::default() }
        };
        let allowed = |capabilities: &[&str], call: &str| {
            let profile = profile(&with(capabilities), "amd64");
            let rules = profile["syscalls"].as_array().unwrap().clone();
            rules.iter().any(|rule| {
                rule["action"] == "SCMP_ACT_ALLOW"
                    && rule["args"].is_null()
                    && rule["names"].as_array().unwrap().iter().any(|name| name == call)
            })
        };
        assert!(allowed(&[], "read") && !allowed(&[], "mount") && !allowed(&[], "bpf") && !allowed(&[], "clone"));
        assert!(allowed(&["SYS_ADMIN"], "mount") && allowed(&["SYS_ADMIN"], "clone"));
        assert!(allowed(&["BPF"], "bpf") && !allowed(&["BPF"], "mount"));
        assert_eq!(profile(&Security::default(), "arm64")["architectures"][0], "SCMP_ARCH_AARCH64");
    }
}
