//! Replaces libc functions, and calls the originals.

use std::ffi::c_int;

/// Exports each function under its libc name, and defines its original in a module `real`. A thread that is not simulated,
/// because the process is still loading or the thread is exiting, gets the original.
///
/// Each body is an unsafe block: it may rely on the caller keeping the contract of the libc function.
macro_rules! interpose {
    ($($(#[$doc:meta])* fn $name:ident($($argument:ident: $type:ty),* $(,)?) -> $result:ty $body:block)*) => {
        pub mod real {
            use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

            use super::*;

            $(pub unsafe fn $name($($argument: $type),*) -> $result {
                static ORIGINAL: AtomicUsize = AtomicUsize::new(0);
                // SAFETY: the name ends with NUL, and the symbol has the signature of its replacement.
                unsafe {
                    if ORIGINAL.load(Relaxed) == 0 {
                        let name = concat!(stringify!($name), "\0");
                        ORIGINAL.store(libc::dlsym(libc::RTLD_NEXT, name.as_ptr().cast()) as usize, Relaxed);
                    }
                    type Original = unsafe extern "C" fn($($type),*) -> $result;
                    std::mem::transmute::<usize, Original>(ORIGINAL.load(Relaxed))($($argument),*)
                }
            })*
        }

        $($(#[$doc])*
        #[unsafe(no_mangle)]
        unsafe extern "C" fn $name($($argument: $type),*) -> $result {
            // SAFETY: see the macro.
            unsafe { if crate::scheduler::is_simulated() $body else { real::$name($($argument),*) } }
        })*
    };
}

/// Makes a system call past the replaced functions.
macro_rules! raw {
    ($number:ident $(, $argument:expr)*) => {
        crate::real::syscall(libc::$number, &[$($argument as usize),*])
    };
}

/// # Safety
/// The arguments must be valid for the system call.
pub unsafe fn syscall(number: i64, arguments: &[usize]) -> i64 {
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
    static ORIGINAL: AtomicUsize = AtomicUsize::new(0);
    let [a, b, c, d, e, f] = std::array::from_fn(|index| arguments.get(index).copied().unwrap_or(0));
    // SAFETY: this is the signature of syscall(2).
    unsafe {
        if ORIGINAL.load(Relaxed) == 0 {
            ORIGINAL.store(libc::dlsym(libc::RTLD_NEXT, c"syscall".as_ptr()) as usize, Relaxed);
        }
        std::mem::transmute::<usize, unsafe extern "C" fn(i64, ...) -> i64>(ORIGINAL.load(Relaxed))(
            number, a, b, c, d, e, f,
        )
    }
}

/// Sets errno and returns -1.
pub fn fail(errno: c_int) -> c_int {
    // SAFETY: the pointer is this thread's errno.
    unsafe { *libc::__errno_location() = errno };
    -1
}

pub fn abort(message: &str) -> ! {
    for part in ["sim_preload: ", message, "\n"] {
        // SAFETY: the buffer has that length.
        unsafe { raw!(SYS_write, 2, part.as_ptr(), part.len()) };
    }
    std::process::abort()
}
