//! Randomness from the seed.

use std::ffi::CStr;
use std::io::Write;

use libc::{c_int, c_uint};

use crate::kernel::HOST;
use crate::protocol::Rng;
use crate::real::fail;
use crate::scheduler;

/// # Safety
/// `buffer` must have `length` writable bytes.
pub unsafe fn fill(buffer: *mut u8, length: usize) -> isize {
    let mut rng = Rng(scheduler::random());
    // SAFETY: see above.
    (0..length).for_each(|index| unsafe { buffer.add(index).write(rng.next() as u8) });
    length as isize
}

/// Opens the substitute of a file whose real content differs between runs.
pub fn open_substitute(path: &CStr) -> Option<c_int> {
    match path.to_bytes() {
        b"/proc/sys/kernel/random/uuid" => Some(uuid_file(scheduler::random())),
        b"/proc/sys/kernel/random/boot_id" => Some(uuid_file(HOST.get().boot_id)),
        b"/proc/self/stat" => Some(fail(libc::ENOENT)),
        _ => None,
    }
}

fn uuid_file(value: u64) -> c_int {
    let mut text = [0; 37];
    let written = writeln!(&mut text[..], "{:08x}-0000-4000-8000-{:012x}", value >> 32, value as u32);
    written.expect("a UUID has 36 characters");
    // SAFETY: the name ends with NUL, and the buffer has that length.
    unsafe {
        let fd = libc::memfd_create(c"uuid".as_ptr(), libc::MFD_CLOEXEC);
        raw!(SYS_pwrite64, fd, text.as_ptr(), text.len(), 0);
        fd
    }
}

interpose! {
    fn getrandom(buffer: *mut u8, length: usize, _flags: c_uint) -> isize {
        fill(buffer, length)
    }
}
