//! Returns ENOSYS to system calls that are newer than a seccomp profile, or than the libseccomp in this binary.
//!
//! They would get the profile's default action, usually EPERM. Programs fall back to an older call only on ENOSYS. libseccomp cannot
//! express a range of calls, so these instructions run before its program.

use libseccomp::{ScmpArch, ScmpSyscall};

/// The architectures that Raftsman runs on, with the kernel's `AUDIT_ARCH_*` numbers.
const ARCHITECTURES: [(ScmpArch, u32); 4] = [
    (ScmpArch::X8664, 0xc000_003e),
    (ScmpArch::X86, 0x4000_0003),
    (ScmpArch::Aarch64, 0xc000_00b7),
    (ScmpArch::Arm, 0x4000_0028),
];
/// Numbers from here on are not new calls: they are x32's, or Arm's private ones.
const NUMBERS_END: u32 = 4096;
/// Offsets in `struct seccomp_data`.
const NUMBER: u32 = 0;
const ARCHITECTURE: u32 = 4;

/// The BPF instructions for a filter of these architectures whose profile names these calls.
pub fn prelude(architectures: &[ScmpArch], names: &[&str]) -> Vec<u8> {
    let mut program = Vec::new();
    for (architecture, audit) in ARCHITECTURES.into_iter().filter(|(known, _)| architectures.contains(known)) {
        let number =
            |name: &&str| u32::try_from(i32::from(ScmpSyscall::from_name_by_arch(name, architecture).ok()?)).ok();
        let Some(newest) = names.iter().filter_map(number).filter(|number| *number < NUMBERS_END).max() else {
            continue;
        };
        let load = libc::BPF_LD | libc::BPF_W | libc::BPF_ABS;
        // Each jump that skips instructions leads to the end of this list.
        for (code, skip_if_true, skip_if_false, value) in [
            (load, 0, 0, ARCHITECTURE),
            (libc::BPF_JMP | libc::BPF_JEQ, 0, 4, audit),
            (load, 0, 0, NUMBER),
            (libc::BPF_JMP | libc::BPF_JGT, 0, 2, newest),
            (libc::BPF_JMP | libc::BPF_JGE, 1, 0, NUMBERS_END),
            (libc::BPF_RET, 0, 0, libc::SECCOMP_RET_ERRNO | libc::ENOSYS.cast_unsigned()),
        ] {
            program.extend(u16::try_from(code).expect("an opcode has 16 bits").to_ne_bytes());
            program.extend([skip_if_true, skip_if_false]);
            program.extend(value.to_ne_bytes());
        }
    }
    program
}
