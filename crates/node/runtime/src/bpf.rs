//! Seccomp programs in classic BPF, and the device filter in eBPF.

pub mod devices;
pub mod ranges;

use std::io;

use libseccomp::ScmpArch;
use nix::errno::Errno;

/// The architectures that Raftsman runs on, with the kernel's `AUDIT_ARCH_*` numbers.
pub const ARCHITECTURES: [(ScmpArch, u32); 4] = [
    (ScmpArch::X8664, 0xc000_003e),
    (ScmpArch::X86, 0x4000_0003),
    (ScmpArch::Aarch64, 0xc000_00b7),
    (ScmpArch::Arm, 0x4000_0028),
];
/// Offsets in `struct seccomp_data`.
pub const NUMBER: u32 = 0;
pub const ARCHITECTURE: u32 = 4;

pub const LOAD: u16 = (libc::BPF_LD | libc::BPF_W | libc::BPF_ABS) as u16;
pub const AND: u16 = (libc::BPF_ALU | libc::BPF_AND) as u16;
pub const JUMP: u16 = (libc::BPF_JMP | libc::BPF_JA) as u16;
pub const IF_EQUAL: u16 = (libc::BPF_JMP | libc::BPF_JEQ) as u16;
pub const IF_GREATER: u16 = (libc::BPF_JMP | libc::BPF_JGT) as u16;
pub const IF_AT_LEAST: u16 = (libc::BPF_JMP | libc::BPF_JGE) as u16;
pub const RETURN: u16 = libc::BPF_RET as u16;

/// A `struct sock_filter`: the opcode, the instructions to skip if its condition is true and if it is false, and the operand.
#[derive(Clone, Copy, Debug, PartialEq)]
#[repr(C)]
pub struct Instruction(pub u16, pub u8, pub u8, pub u32);

pub fn encode(program: &[Instruction]) -> Vec<u8> {
    let bytes = |it: &Instruction| [&it.0.to_ne_bytes()[..], &[it.1, it.2], &it.3.to_ne_bytes()].concat();
    program.iter().flat_map(bytes).collect()
}

pub fn decode(bytes: &[u8]) -> Vec<Instruction> {
    let instruction = |&[low, high, if_true, if_false, operand @ ..]: &[u8; 8]| {
        Instruction(u16::from_ne_bytes([low, high]), if_true, if_false, u32::from_ne_bytes(operand))
    };
    bytes.as_chunks().0.iter().map(instruction).collect()
}

/// A program that fails all but these calls of the native architecture.
pub fn allowing(calls: &[libc::c_long]) -> Vec<Instruction> {
    let native = ARCHITECTURES.iter().find(|(known, _)| *known == ScmpArch::native()).map_or(0, |(_, audit)| *audit);
    let [allow, deny] = [libc::SECCOMP_RET_ALLOW, libc::SECCOMP_RET_ERRNO | libc::EPERM.cast_unsigned()]
        .map(|action| Instruction(RETURN, 0, 0, action));
    let load = |offset| Instruction(LOAD, 0, 0, offset);
    let calls = calls.iter().flat_map(|call| [Instruction(IF_EQUAL, 0, 1, *call as u32), allow]);
    [load(ARCHITECTURE), Instruction(IF_EQUAL, 1, 0, native), deny, load(NUMBER)]
        .into_iter()
        .chain(calls)
        .chain([deny])
        .collect()
}

/// Puts this thread under the program, for good.
pub fn install(program: &[Instruction], flags: libc::c_ulong) -> io::Result<()> {
    let len = u16::try_from(program.len()).map_err(|_| io::ErrorKind::InvalidData)?;
    let program = libc::sock_fprog { len, filter: program.as_ptr().cast_mut().cast() };
    // SAFETY: the kernel copies the program, which is as long as it says.
    match Errno::result(unsafe {
        libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, flags, &raw const program)
    })? {
        0 => Ok(()),
        thread => Err(io::Error::other(format!("thread {thread} has another filter"))),
    }
}
