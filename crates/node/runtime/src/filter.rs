//! The filter of system calls: a program that the kernel runs at each of them.
//!
//! To work it out takes a tenth of all that it takes to start a container. So the agent has it done once for each profile, and hands it
//! over with each container.

use std::error::Error;
use std::fs::File;
use std::io::{self, Read, Seek};
use std::str::FromStr;

use base64::prelude::{BASE64_STANDARD, Engine};
use libcontainer::oci_spec::runtime::Spec;
use libseccomp::error::SeccompError;
use libseccomp::{ScmpAction, ScmpArch, ScmpArgCompare, ScmpCompareOp, ScmpFilterContext, ScmpSyscall};
use nix::sys::memfd::{MFdFlags, memfd_create};
use serde::Deserialize;

use crate::bpf::{self, Instruction};
use crate::create::annotation;
use crate::enosys;

/// The annotation of `config.json` with the container's filter: what [`work_out`] gave. A container without a profile may make all calls.
const FILTER: &str = "raftsman.io/filter";

/// libseccomp's number for a program that finds each call in a binary tree.
const BINARY_TREE: u32 = 2;

/// A profile as an OCI runtime reads it.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Profile {
    default_action: String,
    default_errno_ret: Option<i32>,
    architectures: Option<Vec<String>>,
    flags: Option<Vec<String>>,
    syscalls: Option<Vec<Rule>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Rule {
    names: Vec<String>,
    action: String,
    errno_ret: Option<i32>,
    args: Option<Vec<Condition>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Condition {
    index: u32,
    value: u64,
    value_two: Option<u64>,
    op: String,
}

/// Works out the filter that a profile stands for: flags for the kernel, a space, and the program in base64.
pub fn work_out(profile: &str) -> Result<String, String> {
    let profile: Profile = serde_json::from_str(profile).map_err(|error| error.to_string())?;
    let flags = profile.flags.iter().flatten().try_fold(0, |all, flag| Ok::<_, String>(all | flag_of(flag)?))?;
    let program = bpf::ranges::shorten(&instructions(&profile).map_err(|error| error.to_string())?);
    Ok(format!("{flags} {}", BASE64_STANDARD.encode(bpf::encode(&program))))
}

fn instructions(profile: &Profile) -> Result<Vec<Instruction>, Box<dyn Error>> {
    let (mut file, mut bytes) = (File::from(memfd_create("filter", MFdFlags::MFD_CLOEXEC)?), Vec::new());
    program(profile)?.export_bpf(&file)?;
    file.rewind().and_then(|()| file.read_to_end(&mut bytes))?;
    Ok([for_newer_calls(profile), bpf::decode(&bytes)].concat())
}

/// A profile that allows calls by default allows the newer ones too.
fn for_newer_calls(profile: &Profile) -> Vec<Instruction> {
    if matches!(profile.default_action.as_str(), "SCMP_ACT_ALLOW" | "SCMP_ACT_LOG" | "SCMP_ACT_TRACE") {
        return Vec::new();
    }
    let listed = profile.architectures.iter().flatten().filter_map(|name| ScmpArch::from_str(name).ok());
    let architectures: Vec<ScmpArch> = listed.chain([ScmpArch::native()]).collect();
    let names: Vec<&str> = profile.syscalls.iter().flatten().flat_map(|rule| &rule.names).map(String::as_str).collect();
    enosys::prelude(&architectures, &names)
}

fn flag_of(name: &str) -> Result<libc::c_ulong, String> {
    match name {
        "SECCOMP_FILTER_FLAG_TSYNC" => Ok(libc::SECCOMP_FILTER_FLAG_TSYNC),
        "SECCOMP_FILTER_FLAG_LOG" => Ok(libc::SECCOMP_FILTER_FLAG_LOG),
        "SECCOMP_FILTER_FLAG_SPEC_ALLOW" => Ok(libc::SECCOMP_FILTER_FLAG_SPEC_ALLOW),
        _ => Err(format!("seccomp profile flag {name} is not supported")),
    }
}

fn program(profile: &Profile) -> Result<ScmpFilterContext, Box<dyn Error>> {
    let default = action(&profile.default_action, profile.default_errno_ret)?;
    let mut filter = ScmpFilterContext::new(default)?;
    // The kernel tries a new filter on every call there is. That took a tenth of a container's start when the calls stood in one row.
    filter.set_ctl_optimize(BINARY_TREE)?;
    for architecture in profile.architectures.iter().flatten() {
        filter.add_arch(ScmpArch::from_str(architecture)?)?;
    }
    for rule in profile.syscalls.iter().flatten() {
        let action = action(&rule.action, rule.errno_ret)?;
        // libseccomp takes no rule that changes nothing.
        if action == default {
            continue;
        }
        let args = rule.args.as_deref().unwrap_or_default();
        let conditions = args.iter().map(compare).collect::<Result<Vec<_>, _>>()?;
        // All conditions of a rule must hold. Two about the same argument can't be in one rule, and either is enough.
        let is_one_rule = (1..args.len()).all(|at| args[..at].iter().all(|before| before.index != args[at].index));
        // Calls that are too new for this libseccomp are left to `for_newer_calls`.
        for call in rule.names.iter().filter_map(|name| ScmpSyscall::from_name(name).ok()) {
            if is_one_rule {
                filter.add_rule_conditional(action, call, &conditions)?;
            } else {
                conditions.iter().try_for_each(|one| filter.add_rule_conditional(action, call, &[*one]).map(drop))?;
            }
        }
    }
    Ok(filter)
}

fn action(name: &str, errno: Option<i32>) -> Result<ScmpAction, String> {
    match ScmpAction::from_str(name, Some(errno.unwrap_or(libc::EPERM))) {
        Ok(ScmpAction::Notify) => {
            Err("SCMP_ACT_NOTIFY is not supported because there is no seccomp listener".to_owned())
        }
        action => action.map_err(|error| error.to_string()),
    }
}

fn compare(condition: &Condition) -> Result<ScmpArgCompare, SeccompError> {
    let Condition { index, value, value_two, op } = condition;
    Ok(match op.as_str() {
        // The first value is the mask.
        "SCMP_CMP_MASKED_EQ" => {
            ScmpArgCompare::new(*index, ScmpCompareOp::MaskedEqual(*value), value_two.unwrap_or_default())
        }
        op => ScmpArgCompare::new(*index, ScmpCompareOp::from_str(op)?, *value),
    })
}

/// Puts this process under the container's filter, for good.
pub fn load(spec: &Spec) -> Result<(), String> {
    let filter = match annotation(spec, FILTER) {
        Some(filter) => filter.to_owned(),
        None => match spec.linux().as_ref().and_then(|linux| linux.seccomp().as_ref()) {
            // Nobody has worked it out yet.
            Some(profile) => work_out(&serde_json::to_string(profile).map_err(|error| error.to_string())?)?,
            None => return Ok(()),
        },
    };
    load_one(&filter).map_err(|error| format!("cannot load the seccomp profile: {error}"))
}

fn load_one(filter: &str) -> io::Result<()> {
    let read = filter.split_once(' ').and_then(|(flags, program)| {
        Some((flags.parse::<libc::c_ulong>().ok()?, BASE64_STANDARD.decode(program).ok()?))
    });
    let (flags, program) = read.ok_or(io::ErrorKind::InvalidData)?;
    bpf::install(&bpf::decode(&program), flags)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Makes a process with these flags; whether the kernel let us.
    fn clones(flags: libc::c_int) -> bool {
        // SAFETY: as fork does; the new process ends at once.
        match unsafe { libc::syscall(libc::SYS_clone, flags | libc::SIGCHLD, 0, 0, 0, 0) } {
            // SAFETY: it ends this process only.
            0 => unsafe { libc::_exit(0) },
            made => made > 0,
        }
    }

    #[test]
    fn a_masked_condition_looks_at_the_bits_of_its_mask() {
        let profile = r#"{ "defaultAction": "SCMP_ACT_ALLOW", "syscalls": [
            { "names": ["clone", "no_such_call"], "action": "SCMP_ACT_ERRNO", "errnoRet": 13 },
            { "names": ["personality"], "action": "SCMP_ACT_ERRNO",
              "args": [{ "index": 0, "value": 255, "valueTwo": 7, "op": "SCMP_CMP_MASKED_EQ" }] }] }"#;
        let filter = work_out(profile).unwrap();
        let personality = |value: libc::c_ulong| {
            // SAFETY: no pointers. No process is begun with it, and it is set back.
            unsafe { libc::syscall(libc::SYS_personality, value) != -1 }
        };
        // A filter is one thread's.
        std::thread::spawn(move || {
            assert!(clones(0));
            // SAFETY: no pointers.
            unsafe { libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) };
            load_one(&filter).unwrap();
            assert!(!clones(0));
            assert!(personality(0xffff_ffff) && !personality(7) && !personality(0x107) && personality(0));
        })
        .join()
        .unwrap();
    }

    /// Runs a program on a call whose arguments all have these two words.
    fn action_of(program: &[Instruction], architecture: u32, number: u32, words: [u32; 2]) -> u32 {
        let (mut at, mut value) = (0, 0);
        loop {
            let Instruction(code, if_true, if_false, operand) = program[at];
            let skip = |holds| usize::from(if holds { if_true } else { if_false });
            match (code, operand) {
                (bpf::LOAD, bpf::NUMBER) => value = number,
                (bpf::LOAD, bpf::ARCHITECTURE) => value = architecture,
                (bpf::LOAD, _) => value = words[operand as usize / 4 % 2],
                (bpf::AND, _) => value &= operand,
                (bpf::JUMP, _) => at += operand as usize,
                (bpf::IF_EQUAL, _) => at += skip(value == operand),
                (bpf::IF_GREATER, _) => at += skip(value > operand),
                (bpf::IF_AT_LEAST, _) => at += skip(value >= operand),
                (bpf::RETURN, _) => return operand,
                _ => panic!("unknown opcode {code}"),
            }
            at += 1;
        }
    }

    /// Runs of calls with the same rule. Short runs give a program with long jumps.
    #[test]
    fn a_shortened_program_decides_every_call_alike() {
        let condition =
            |op: &str, value: u64| serde_json::json!([{"index": 0, "op": op, "value": value, "valueTwo": 8}]);
        let conditions =
            [condition("SCMP_CMP_MASKED_EQ", 12), condition("SCMP_CMP_GT", 1 << 32), condition("SCMP_CMP_NE", 40)];
        for (default, run) in [("SCMP_ACT_ERRNO", 5), ("SCMP_ACT_ALLOW", 9), ("SCMP_ACT_KILL", 60)] {
            let rule = |number: usize| {
                let name = ScmpSyscall::from(number as i32).get_name().ok()?;
                let action = ["SCMP_ACT_ALLOW", "SCMP_ACT_ERRNO", "SCMP_ACT_LOG"][number / run % 3];
                Some(serde_json::json!({"names": [name], "action": action, "args": conditions.get(number % 100)}))
            };
            let profile = serde_json::json!({"defaultAction": default, "architectures": ["SCMP_ARCH_X86", "SCMP_ARCH_ARM"],
                "syscalls": Vec::from_iter((0..440).filter_map(rule))});
            let original = instructions(&serde_json::from_value(profile).unwrap()).unwrap();
            let short = bpf::ranges::shorten(&original);
            assert!(short.len() < original.len(), "{default}: {} instructions", short.len());
            let numbers =
                (0..600).chain([4095, 4096, 0xf0002, 0x3fff_ffff, 0x4000_0000, 0x4000_0001, u32::MAX - 1, u32::MAX]);
            let architectures = bpf::ARCHITECTURES.into_iter().flat_map(|(_, audit)| [audit - 1, audit, audit + 1]);
            for (architecture, number) in architectures.flat_map(|it| numbers.clone().map(move |number| (it, number))) {
                for words in [[0, 0], [1, 0], [9, 0], [12, 0], [40, 0], [0, 1], [40, 1]] {
                    let [before, after] = [&original, &short].map(|it| action_of(it, architecture, number, words));
                    assert_eq!(before, after, "{default}: {architecture:x} {number} {words:?}");
                }
            }
        }
    }

    #[test]
    fn what_is_no_profile_is_refused() {
        for (profile, why) in [
            ("{}", "missing field"),
            (r#"{"defaultAction": "ALLOW"}"#, "ALLOW"),
            (r#"{"defaultAction": "SCMP_ACT_ALLOW", "flags": ["X"]}"#, "profile flag X"),
            (r#"{"defaultAction": "SCMP_ACT_NOTIFY", "syscalls": null}"#, "no seccomp listener"),
        ] {
            let refused = work_out(profile).unwrap_err();
            assert!(refused.contains(why), "{refused}");
        }
        assert!(load_one("0 AAA").is_err());
    }
}
