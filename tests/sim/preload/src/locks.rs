//! Futexes, which Rust's locks and channels use, and the pthread locks of RocksDB.

use std::sync::atomic::{AtomicU32, Ordering};

use libc::{c_int, c_long, clockid_t, pthread_cond_t, pthread_mutex_t, pthread_rwlock_t, timespec};

use crate::kernel::Shared;
use crate::protocol::NEVER;
use crate::real::{abort, fail};
use crate::scheduler::{self, Wait};
use crate::{clock, entropy};

/// How many threads wait for a pthread lock. Mostly none, which makes unlocking cheap.
static CONTENDED: Shared<u32> = Shared::new(0);

fn lock(address: usize, try_lock: impl Fn() -> c_int) -> c_int {
    loop {
        match try_lock() {
            libc::EBUSY => CONTENDED.with(|count| *count += 1),
            result => return result,
        }
        scheduler::block(Wait::Address(address), NEVER);
        CONTENDED.with(|count| *count -= 1);
    }
}

fn unlocked(address: usize, result: c_int) -> c_int {
    if CONTENDED.get() > 0 {
        scheduler::wake(Wait::Address(address), usize::MAX);
    }
    result
}

fn futex(word: usize, operation: c_int, value: u32, timeout: *const timespec) -> c_long {
    let clock = if operation & libc::FUTEX_CLOCK_REALTIME == 0 { libc::CLOCK_MONOTONIC } else { libc::CLOCK_REALTIME };
    // SAFETY: a wait passes a valid word, and a valid or null timeout.
    let (until, current) = unsafe {
        let until = match operation & libc::FUTEX_CMD_MASK {
            libc::FUTEX_WAIT => clock::after(timeout.as_ref()),
            libc::FUTEX_WAIT_BITSET => clock::at(clock, timeout.as_ref()),
            libc::FUTEX_WAKE | libc::FUTEX_WAKE_BITSET => return futex_wake(word, value),
            _ => abort("this futex operation is not simulated"),
        };
        (until, AtomicU32::from_ptr(word as *mut u32).load(Ordering::Relaxed))
    };
    if current != value {
        return fail(libc::EAGAIN).into();
    }
    if scheduler::block(Wait::Address(word), until) { 0 } else { fail(libc::ETIMEDOUT).into() }
}

fn futex_wake(word: usize, count: u32) -> c_long {
    let woken = scheduler::wake(Wait::Address(word), count as usize);
    // Sometimes the woken thread overtakes this one.
    if woken > 0 && scheduler::random().is_multiple_of(8) {
        scheduler::sleep(0);
    }
    woken as c_long
}

interpose! {
    /// Variadic in C. On x86-64 and AArch64 Linux, integer arguments are passed the same way.
    fn syscall(number: c_long, a: usize, b: usize, c: usize, d: usize, e: usize, f: usize) -> c_long {
        match number {
            libc::SYS_futex => futex(a, b as c_int, c as u32, d as *const timespec),
            libc::SYS_getrandom => entropy::fill(a as *mut u8, b) as c_long,
            _ => real::syscall(number, a, b, c, d, e, f),
        }
    }

    fn pthread_mutex_lock(mutex: *mut pthread_mutex_t) -> c_int {
        lock(mutex.addr(), || libc::pthread_mutex_trylock(mutex))
    }

    fn pthread_mutex_unlock(mutex: *mut pthread_mutex_t) -> c_int {
        unlocked(mutex.addr(), real::pthread_mutex_unlock(mutex))
    }

    fn pthread_rwlock_rdlock(rwlock: *mut pthread_rwlock_t) -> c_int {
        lock(rwlock.addr(), || libc::pthread_rwlock_tryrdlock(rwlock))
    }

    fn pthread_rwlock_wrlock(rwlock: *mut pthread_rwlock_t) -> c_int {
        lock(rwlock.addr(), || libc::pthread_rwlock_trywrlock(rwlock))
    }

    fn pthread_rwlock_unlock(rwlock: *mut pthread_rwlock_t) -> c_int {
        unlocked(rwlock.addr(), real::pthread_rwlock_unlock(rwlock))
    }

    fn pthread_cond_wait(condition: *mut pthread_cond_t, mutex: *mut pthread_mutex_t) -> c_int {
        pthread_cond_timedwait(condition, mutex, std::ptr::null())
    }

    fn pthread_cond_timedwait(condition: *mut pthread_cond_t, mutex: *mut pthread_mutex_t, time: *const timespec) -> c_int {
        pthread_cond_clockwait(condition, mutex, libc::CLOCK_REALTIME, time)
    }

    fn pthread_cond_clockwait(
        condition: *mut pthread_cond_t,
        mutex: *mut pthread_mutex_t,
        id: clockid_t,
        time: *const timespec,
    ) -> c_int {
        pthread_mutex_unlock(mutex);
        let is_woken = scheduler::block(Wait::Address(condition.addr()), clock::at(id, time.as_ref()));
        pthread_mutex_lock(mutex);
        if is_woken { 0 } else { libc::ETIMEDOUT }
    }

    fn pthread_cond_signal(condition: *mut pthread_cond_t) -> c_int {
        scheduler::wake(Wait::Address(condition.addr()), 1);
        0
    }

    fn pthread_cond_broadcast(condition: *mut pthread_cond_t) -> c_int {
        scheduler::wake(Wait::Address(condition.addr()), usize::MAX);
        0
    }
}
