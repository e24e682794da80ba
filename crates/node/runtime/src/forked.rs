//! Gives a forked process what it would otherwise get from `execve`: its own descriptors, name and command line.

use std::ffi::CString;
use std::io;
use std::os::fd::RawFd;
use std::sync::OnceLock;

use nix::errno::Errno;

unsafe extern "C" {
    /// `argv[0]`, which the other arguments follow in memory.
    static program_invocation_name: *mut u8;
}

/// Renumbers these descriptors from 0, and closes all others. Those above 2 are closed on `execve`.
///
/// # Safety
///
/// No value that owns a descriptor may be used or dropped afterwards.
pub unsafe fn keep_only(descriptors: &[RawFd]) -> io::Result<()> {
    let count = RawFd::try_from(descriptors.len()).map_err(io::Error::other)?;
    // SAFETY: no pointers, and the caller has given up all descriptors.
    unsafe {
        // Out of the way first, because one may have the number that another gets.
        let copy = |descriptor: &RawFd| Errno::result(libc::fcntl(*descriptor, libc::F_DUPFD, count));
        for (copy, number) in descriptors.iter().map(copy).collect::<Result<Vec<_>, _>>()?.into_iter().zip(0..) {
            Errno::result(libc::dup3(copy, number, if number > 2 { libc::O_CLOEXEC } else { 0 }))?;
        }
        Errno::result(libc::syscall(libc::SYS_close_range, count, u32::MAX, 0))?;
    }
    Ok(())
}

/// Sets what process lists show. It is cut to the length of the original command line, which `std::env::args` no longer returns.
pub fn set_title(name: &str, argument: &[u8]) {
    static ROOM: OnceLock<usize> = OnceLock::new();
    let room = *ROOM.get_or_init(|| std::env::args_os().map(|word| word.len() + 1).sum::<usize>() - 1);
    let mut title = [name.as_bytes(), argument].join(&0);
    title.resize(room, 0);
    let name = CString::new(name).unwrap_or_default();
    // SAFETY: the arguments take that many bytes before their last NUL, and no other thread reads them. The name is a C string.
    unsafe {
        program_invocation_name.copy_from_nonoverlapping(title.as_ptr(), room);
        libc::prctl(libc::PR_SET_NAME, name.as_ptr());
    }
}
