//! The connection to `sim-kernel`, and the state that it sends: the time and the machine's settings.

use std::cell::UnsafeCell;
use std::mem::MaybeUninit;

use libc::{sockaddr_un, socklen_t};

use crate::protocol::{Call, Host, PROCESS_SOCKET, Request, Response};
use crate::real::abort;

/// State of the process. It needs no lock, because only one simulated thread runs at a time.
pub struct Shared<T>(UnsafeCell<T>);

// SAFETY: only the running thread has access, and a thread switch is a release and an acquire.
unsafe impl<T> Sync for Shared<T> {}

impl<T> Shared<T> {
    pub const fn new(value: T) -> Self {
        Shared(UnsafeCell::new(value))
    }

    /// `access` must not switch threads or access the same value again.
    pub fn with<R>(&self, access: impl FnOnce(&mut T) -> R) -> R {
        // SAFETY: see above.
        access(unsafe { &mut *self.0.get() })
    }

    pub fn get(&self) -> T
    where
        T: Copy,
    {
        self.with(|value| *value)
    }

    pub fn set(&self, new: T) {
        self.with(|value| *value = new);
    }
}

static SOCKET: Shared<i64> = Shared::new(-1);
pub static NOW: Shared<u64> = Shared::new(0);
pub static HOST: Shared<Host> =
    Shared::new(Host { wall_offset: 0, max_stall: 0, boot_id: 0, outside: [[0; 2]; 3], has_read_only_disk: false });

pub fn abstract_address(name: &[u8]) -> (sockaddr_un, socklen_t) {
    let mut address = sockaddr_un { sun_family: libc::AF_UNIX as _, sun_path: [0; 108] };
    address.sun_path[1..].iter_mut().zip(name).for_each(|(to, from)| *to = *from as _);
    (address, name.len() as socklen_t + 3)
}

pub fn connect() {
    let (address, length) = abstract_address(PROCESS_SOCKET);
    // SAFETY: the address has that length.
    unsafe {
        SOCKET.set(raw!(SYS_socket, libc::AF_UNIX, libc::SOCK_SEQPACKET | libc::SOCK_CLOEXEC));
        if raw!(SYS_connect, SOCKET.get(), &raw const address, length) != 0 {
            abort("this library works only under sim-kernel");
        }
    }
}

pub fn call(call: Call) -> u64 {
    let (request, mut response) = (Request { now: NOW.get(), call }, MaybeUninit::<Response>::uninit());
    // SAFETY: the buffers have those lengths, and any bytes are a valid response.
    let response = unsafe {
        raw!(SYS_write, SOCKET.get(), &raw const request, size_of::<Request>());
        if raw!(SYS_read, SOCKET.get(), response.as_mut_ptr(), size_of::<Response>()) <= 0 {
            // The simulation has ended.
            libc::_exit(1);
        }
        response.assume_init()
    };
    NOW.set(response.now);
    HOST.set(response.host);
    response.value
}
