//! The device filter of cgroup v2: an eBPF program that decides as the `devices` controller of v1 does with the same rules.
//!
//! ```text
//!   c 136:* rw     if the request has a bit other than CHAR, READ and WRITE, go to the next rule
//!                  if its major is not 136, go to the next rule
//!                  return 1
//!   at the end     return 0
//! ```
//!
//! NVIDIA's hook allows more devices by reading the attached program back, prepending its own rules and replacing it. So the program
//! uses no maps or helpers, and is attached with `BPF_F_ALLOW_MULTI` and not through a link. It lives as long as the cgroup.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::path::Path;

use libcontainer::oci_spec::runtime::{LinuxDeviceCgroup, LinuxDeviceType};
use nix::errno::Errno;

/// Offsets in `struct bpf_cgroup_dev_ctx`.
const REQUEST: i16 = 0;
const MAJOR: i16 = 4;
const MINOR: i16 = 8;
/// The bits of a request.
const BLOCK: i32 = 1;
const CHAR: i32 = 2;
const MKNOD: i32 = 1 << 16;
const READ: i32 = 2 << 16;
const WRITE: i32 = 4 << 16;

const LOAD: u8 = 0x61;
const SET: u8 = 0xb7;
const IF_ANY_BIT: u8 = 0x45;
const IF_NOT_EQUAL: u8 = 0x55;
const EXIT: u8 = 0x95;
/// The source register r1, which points to the request. The destination is always r0.
const FROM_CONTEXT: u8 = if cfg!(target_endian = "little") { 0x10 } else { 0x01 };

const BPF_PROG_LOAD: libc::c_int = 5;
const BPF_PROG_ATTACH: libc::c_int = 8;
const BPF_PROG_TYPE_CGROUP_DEVICE: u32 = 15;
const BPF_CGROUP_DEVICE: u32 = 6;
const BPF_F_ALLOW_MULTI: u32 = 2;

/// A `struct bpf_insn`: the opcode, the registers, the offset to load from or the instructions to skip, and the operand.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub struct Instruction(u8, u8, i16, i32);

#[derive(Debug, thiserror::Error)]
#[error("invalid device rule \"{0}\": check the type, numbers and permissions in the device's CDI file")]
pub struct InvalidRule(String);

/// `None`: the rules allow everything. A rule may deny all devices, but not single ones.
pub fn compile(rules: &[LinuxDeviceCgroup]) -> Result<Option<Vec<Instruction>>, InvalidRule> {
    let (mut allows_all, mut allowed) = (true, BTreeMap::<_, i32>::new());
    for rule in rules {
        let invalid = || InvalidRule(rule.to_string());
        let kind = match (rule.typ().unwrap_or_default(), rule.allow()) {
            (LinuxDeviceType::A, allow) => {
                (allows_all, allowed) = (allow, BTreeMap::new());
                continue;
            }
            (LinuxDeviceType::B, true) => BLOCK,
            (LinuxDeviceType::C, true) => CHAR,
            _ => return Err(invalid()),
        };
        let number = |number: i64| i32::try_from(number).ok().filter(|number| *number >= 0).ok_or_else(invalid);
        let device = (kind, rule.major().map(number).transpose()?, rule.minor().map(number).transpose()?);
        for letter in rule.access().iter().flat_map(|access| access.chars()) {
            *allowed.entry(device).or_default() |= match letter {
                'r' => READ,
                'w' => WRITE,
                'm' => MKNOD,
                _ => return Err(invalid()),
            };
        }
    }
    let verdict = |value| vec![Instruction(SET, 0, 0, value), Instruction(EXIT, 0, 0, 0)];
    let blocks = allowed.into_iter().flat_map(|((kind, major, minor), access)| {
        let tests =
            [(MINOR, IF_NOT_EQUAL, minor), (MAJOR, IF_NOT_EQUAL, major), (REQUEST, IF_ANY_BIT, Some(!(kind | access)))];
        // Built backwards, so that each test knows how much to skip.
        tests.into_iter().fold(verdict(1), |rest, (field, jump, operand)| {
            let Some(operand) = operand else { return rest };
            let test = [Instruction(LOAD, FROM_CONTEXT, field, 0), Instruction(jump, 0, rest.len() as i16, operand)];
            [&test[..], &rest].concat()
        })
    });
    Ok((!allows_all).then(|| blocks.chain(verdict(0)).collect()))
}

/// `RLIMIT_MEMLOCK` does not matter: it has not applied to eBPF since Linux 5.11, and containers need 5.12.
pub fn attach(program: &[Instruction], cgroup: &Path) -> io::Result<()> {
    /// The start of `union bpf_attr`: the program's type, length and address, and the address of its license.
    #[repr(C)]
    struct Load(u32, u32, u64, u64);

    let cgroup = File::open(cgroup)?;
    let failed = |call: &str, error: Errno| {
        io::Error::new(io::Error::from(error).kind(), format!("bpf({call}): {}", error.desc()))
    };
    let load = Load(BPF_PROG_TYPE_CGROUP_DEVICE, program.len() as u32, program.as_ptr() as u64, c"".as_ptr() as u64);
    // SAFETY: the kernel only reads the attributes and what they point to, and returns a new descriptor.
    let loaded = unsafe {
        let loaded = Errno::result(libc::syscall(libc::SYS_bpf, BPF_PROG_LOAD, &raw const load, size_of::<Load>()));
        OwnedFd::from_raw_fd(loaded.map_err(|error| failed("BPF_PROG_LOAD", error))? as RawFd)
    };
    let attach =
        [cgroup.as_raw_fd().cast_unsigned(), loaded.as_raw_fd().cast_unsigned(), BPF_CGROUP_DEVICE, BPF_F_ALLOW_MULTI];
    // SAFETY: the kernel only reads the attributes.
    let attached = unsafe { libc::syscall(libc::SYS_bpf, BPF_PROG_ATTACH, attach.as_ptr(), size_of_val(&attach)) };
    Errno::result(attached).map(drop).map_err(|error| failed("BPF_PROG_ATTACH", error))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn compiled(rules: Value) -> Result<Option<Vec<Instruction>>, InvalidRule> {
        compile(&crate::groups::device_rules(&serde_json::from_value(json!({"devices": rules})).unwrap()))
    }

    fn allow(kind: &str, major: i64, minor: i64, access: &str) -> Value {
        json!({"allow": true, "type": kind, "major": major, "minor": minor, "access": access})
    }

    fn allows(program: &[Instruction], context: [i32; 3]) -> bool {
        let (mut next, mut r0) = (0, 0);
        loop {
            let Instruction(code, _, offset, operand) = program[next];
            next += 1;
            match code {
                LOAD => r0 = context[offset as usize / 4],
                SET => r0 = operand,
                IF_ANY_BIT if r0 & operand != 0 => next += offset as usize,
                IF_NOT_EQUAL if r0 != operand => next += offset as usize,
                EXIT => return r0 == 1,
                _ => {}
            }
        }
    }

    #[test]
    fn the_program_decides_as_cgroup_v1_does() {
        let rules = json!([{"allow": false}, allow("b", 7, 1, "r"), allow("c", 195, 0, "r"), allow("c", 195, 0, "w")]);
        let program = compiled(rules).unwrap().unwrap();
        for (what, context, expected) in [
            ("null", [CHAR | READ | WRITE, 1, 3], true),
            ("a block device with the numbers of null", [BLOCK | READ, 1, 3], false),
            ("another minor", [CHAR | READ, 1, 1], false),
            ("another major", [CHAR | READ, 2, 3], false),
            ("any terminal", [CHAR | WRITE, 136, 70_000], true),
            ("mknod", [BLOCK | MKNOD, 8, 0], true),
            ("access(F_OK)", [BLOCK, 8, 0], true),
            ("reading a read-only device", [BLOCK | READ, 7, 1], true),
            ("writing it", [BLOCK | WRITE, 7, 1], false),
            ("both at once", [BLOCK | READ | WRITE, 7, 1], false),
            ("two rules for one device", [CHAR | READ | WRITE, 195, 0], true),
        ] {
            assert_eq!(allows(&program, context), expected, "{what}");
        }
    }

    #[test]
    fn a_privileged_container_gets_no_program() {
        assert!(compiled(json!([{"allow": true}, allow("b", 7, 1, "r")])).unwrap().is_none());
    }

    #[test]
    fn a_rule_that_cannot_be_expressed_is_an_error() {
        let denial = json!({"allow": false, "type": "b", "access": "r"});
        for rule in [denial, allow("c", 1 << 32, 0, "r"), allow("c", 1, -1, "r"), allow("c", 1, 1, "ro")] {
            assert!(compiled(json!([{"allow": false}, rule])).is_err(), "{rule}");
        }
    }
}
