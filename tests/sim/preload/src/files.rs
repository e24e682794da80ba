//! Reads, writes, polls and syncs. Descriptors are real, but a call that would block waits in simulated time first.

use std::ffi::CStr;

use libc::{POLLIN, POLLOUT, c_char, c_int, c_short, c_uint, c_void, epoll_event, iovec, nfds_t, off_t, pollfd};

use crate::kernel::{self, HOST, NOW};
use crate::protocol::{Call, MICROSECOND, MILLISECOND, NEVER, SECOND};
use crate::real::fail;
use crate::{clock, entropy, scheduler};

enum Kind {
    File,
    /// A pipe or socket whose other end is simulated.
    Blocking,
    Other,
}

fn status(fd: c_int) -> libc::stat {
    // SAFETY: zeros are a valid `stat`.
    unsafe {
        let mut status = std::mem::zeroed();
        libc::fstat(fd, &mut status);
        status
    }
}

pub fn is_blocking(fd: c_int) -> bool {
    // SAFETY: it takes no pointer.
    unsafe { libc::fcntl(fd, libc::F_GETFL) & libc::O_NONBLOCK == 0 }
}

fn kind(fd: c_int) -> Kind {
    if !is_blocking(fd) {
        return Kind::Other;
    }
    let status = status(fd);
    match status.st_mode & libc::S_IFMT {
        libc::S_IFREG => Kind::File,
        libc::S_IFIFO | libc::S_IFSOCK if !HOST.get().outside.contains(&[status.st_dev, status.st_ino]) => {
            Kind::Blocking
        }
        _ => Kind::Other,
    }
}

/// Reads a socket option into `value`, which stays as it is on failure.
pub fn socket_option<T: Copy>(fd: c_int, option: c_int, mut value: T) -> T {
    let mut length = size_of::<T>() as libc::socklen_t;
    // SAFETY: the buffer has that length, and the callers' types are plain numbers.
    unsafe { libc::getsockopt(fd, libc::SOL_SOCKET, option, (&raw mut value).cast(), &mut length) };
    value
}

/// Waits until `fd` is ready. Returns false after the socket's timeout.
pub fn wait(fd: c_int, events: c_short) -> bool {
    let option = if events == POLLIN { libc::SO_RCVTIMEO } else { libc::SO_SNDTIMEO };
    let timeout = socket_option(fd, option, libc::timeval { tv_sec: 0, tv_usec: 0 });
    let until = match timeout.tv_sec as u64 * SECOND + timeout.tv_usec as u64 * MICROSECOND {
        0 => NEVER,
        nanos => NOW.get() + nanos,
    };
    let wanted = pollfd { fd, events, revents: 0 };
    // SAFETY: the array has one element.
    retry(&[wanted], until, || unsafe { real::poll([wanted].as_mut_ptr(), 1, 0) }) != 0
}

/// Repeats a poll that does not block until it finds something, or until the deadline.
fn retry(descriptors: &[pollfd], until: u64, mut poll: impl FnMut() -> c_int) -> c_int {
    loop {
        match poll() {
            0 if scheduler::block_on(descriptors, until) => {}
            result => return result,
        }
    }
}

fn deadline(millis: c_int) -> u64 {
    u64::try_from(millis).map_or(NEVER, |millis| NOW.get() + millis * MILLISECOND)
}

fn reading(fd: c_int, read: impl FnOnce() -> isize) -> isize {
    match kind(fd) {
        Kind::Blocking if !wait(fd, POLLIN) => fail(libc::EAGAIN) as isize,
        _ => read(),
    }
}

/// `write` gets the number of bytes that it can write without blocking.
fn writing(fd: c_int, write: impl FnOnce(usize) -> isize) -> isize {
    match kind(fd) {
        Kind::Blocking if wait(fd, POLLOUT) => write(libc::PIPE_BUF),
        Kind::Blocking => fail(libc::EAGAIN) as isize,
        Kind::File if is_read_only(fd) => fail(libc::EROFS) as isize,
        Kind::File => set_modified(fd, write(usize::MAX)),
        Kind::Other => write(usize::MAX),
    }
}

/// A daemon's log is on another disk.
fn is_read_only(fd: c_int) -> bool {
    HOST.get().has_read_only_disk && fd > libc::STDERR_FILENO
}

/// Sets the mtime of a temporary file from the simulated clock, if the write has succeeded.
fn set_modified(fd: c_int, written: isize) -> isize {
    // SAFETY: zeros are a valid `statfs`, and futimens takes two times.
    unsafe {
        let mut disk = std::mem::zeroed();
        if written > 0 && libc::fstatfs(fd, &mut disk) == 0 && disk.f_type == libc::TMPFS_MAGIC {
            libc::futimens(fd, [clock::read(libc::CLOCK_REALTIME_COARSE); 2].as_ptr());
        }
    }
    written
}

interpose! {
    fn open64(path: *const c_char, flags: c_int, mode: c_uint) -> c_int {
        if HOST.get().has_read_only_disk && flags & (libc::O_CREAT | libc::O_TRUNC) != 0 {
            return fail(libc::EROFS);
        }
        let fd = entropy::open_substitute(CStr::from_ptr(path)).unwrap_or_else(|| real::open64(path, flags, mode));
        if fd >= 0 && flags & (libc::O_CREAT | libc::O_TRUNC) != 0 && status(fd).st_size == 0 {
            set_modified(fd, 1);
        }
        fd
    }

    /// C++ streams open files with this, or with `fopen64`.
    fn fopen(path: *const c_char, mode: *const c_char) -> *mut libc::FILE {
        entropy::open_substitute(CStr::from_ptr(path)).map_or_else(|| real::fopen(path, mode), |fd| libc::fdopen(fd, mode))
    }

    fn fopen64(path: *const c_char, mode: *const c_char) -> *mut libc::FILE {
        fopen(path, mode)
    }

    fn epoll_wait(fd: c_int, events: *mut epoll_event, count: c_int, timeout: c_int) -> c_int {
        // A runtime that is never idle still polls like this, and time must pass for it.
        if timeout == 0 {
            scheduler::sleep(50 * MICROSECOND);
            return real::epoll_wait(fd, events, count, 0);
        }
        retry(&[pollfd { fd, events: POLLIN, revents: 0 }], deadline(timeout), || real::epoll_wait(fd, events, count, 0))
    }

    fn poll(descriptors: *mut pollfd, count: nfds_t, timeout: c_int) -> c_int {
        let until = deadline(timeout);
        loop {
            let ready = real::poll(descriptors, count, 0);
            let wanted = if count == 0 { &[] } else { std::slice::from_raw_parts(descriptors, count as usize) };
            if ready != 0 || timeout == 0 || !scheduler::block_on(wanted, until) {
                return ready;
            }
        }
    }

    fn read(fd: c_int, buffer: *mut c_void, length: usize) -> isize {
        reading(fd, || real::read(fd, buffer, length))
    }

    fn recv(fd: c_int, buffer: *mut c_void, length: usize, flags: c_int) -> isize {
        reading(fd, || real::recv(fd, buffer, length, flags))
    }

    fn write(fd: c_int, buffer: *const c_void, length: usize) -> isize {
        writing(fd, |max| real::write(fd, buffer, length.min(max)))
    }

    fn pwrite64(fd: c_int, buffer: *const c_void, length: usize, offset: off_t) -> isize {
        if is_read_only(fd) {
 return fail(libc::EROFS) as isize;
}
        set_modified(fd, real::pwrite64(fd, buffer, length, offset))
    }

    fn send(fd: c_int, buffer: *const c_void, length: usize, flags: c_int) -> isize {
        writing(fd, |max| real::send(fd, buffer, length.min(max), flags))
    }

    fn writev(fd: c_int, parts: *const iovec, count: c_int) -> isize {
        let first = (0..count as usize).map(|index| *parts.add(index)).find(|part| part.iov_len > 0);
        writing(fd, |max| match first {
            Some(part) if max < usize::MAX => real::write(fd, part.iov_base, part.iov_len.min(max)),
            _ => real::writev(fd, parts, count),
        })
    }

    /// The device number of a tmpfs depends on what else the host has mounted.
    fn statx(directory: c_int, path: *const c_char, flags: c_int, mask: c_uint, status: *mut libc::statx) -> c_int {
        let result = real::statx(directory, path, flags, mask, status);
        if result == 0 && (*status).stx_dev_major == 0 {
            (*status).stx_dev_minor = 1;
        }
        result
    }

    fn fsync(fd: c_int) -> c_int {
        if is_read_only(fd) {
 return fail(libc::EROFS);
}
        let thread = scheduler::current();
        scheduler::sleep(kernel::call(Call::BeginSync { thread, fd }));
        while let delay @ 1.. = kernel::call(Call::EndSync { thread }) {
            scheduler::sleep(delay);
        }
        0
    }

    fn fdatasync(fd: c_int) -> c_int {
        fsync(fd)
    }

    /// Ignores RocksDB's preallocation, which is only a hint and would take much memory.
    fn fallocate(fd: c_int, mode: c_int, offset: off_t, length: off_t) -> c_int {
        if mode == libc::FALLOC_FL_KEEP_SIZE { 0 } else { real::fallocate(fd, mode, offset, length) }
    }
}
