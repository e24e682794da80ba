//! Returns ENOSYS to system calls that are newer than a seccomp profile, or than the libseccomp in this binary.
//!
//! They would get the profile's default action, usually EPERM. Programs fall back to an older call only on ENOSYS. libseccomp cannot
//! express a range of calls, so these instructions run before its program.

use libseccomp::{ScmpArch, ScmpSyscall};

use crate::bpf::{ARCHITECTURE, ARCHITECTURES, IF_AT_LEAST, IF_EQUAL, IF_GREATER, Instruction, LOAD, NUMBER, RETURN};

/// Numbers from here on are not new calls: they are x32's, or Arm's private ones.
const NUMBERS_END: u32 = 4096;

/// The BPF instructions for a filter of these architectures whose profile names these calls.
pub fn prelude(architectures: &[ScmpArch], names: &[&str]) -> Vec<Instruction> {
    let mut program = Vec::new();
    for (architecture, audit) in ARCHITECTURES.into_iter().filter(|(known, _)| architectures.contains(known)) {
        let number =
            |name: &&str| u32::try_from(i32::from(ScmpSyscall::from_name_by_arch(name, architecture).ok()?)).ok();
        let Some(newest) = names.iter().filter_map(number).filter(|number| *number < NUMBERS_END).max() else {
            continue;
        };
        // Each jump that skips instructions leads to the end of this list.
        program.extend([
            Instruction(LOAD, 0, 0, ARCHITECTURE),
            Instruction(IF_EQUAL, 0, 4, audit),
            Instruction(LOAD, 0, 0, NUMBER),
            Instruction(IF_GREATER, 0, 2, newest),
            Instruction(IF_AT_LEAST, 1, 0, NUMBERS_END),
            Instruction(RETURN, 0, 0, libc::SECCOMP_RET_ERRNO | libc::ENOSYS.cast_unsigned()),
        ]);
    }
    program
}
