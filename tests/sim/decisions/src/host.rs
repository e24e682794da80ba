//! Virtual time and seeded randomness for the whole process.
//!
//! This executable defines three functions of libc, so every crate that is linked into it calls them instead. The only place
//! where a single-threaded tokio runtime waits is `epoll_wait`, which here advances the clock and returns at once.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use libc::{c_int, c_uint, c_void, clockid_t, epoll_event, size_t, ssize_t, timespec};

/// The wall clock at the start: 2030-01-01.
pub const EPOCH: Duration = Duration::from_secs(1_893_456_000);
/// The other clocks at the start. Code may subtract from them.
const UPTIME: Duration = Duration::from_secs(1_000_000);
/// Each reading of a clock takes this long, so that a loop which waits for the clock ends.
const READING_NANOS: u64 = 1_000;

static IS_VIRTUAL: AtomicBool = AtomicBool::new(false);
static ELAPSED_NANOS: AtomicU64 = AtomicU64::new(0);
static RANDOM_STATE: AtomicU64 = AtomicU64::new(0);

/// Call it before anything has used randomness, such as a `HashMap`.
pub fn virtualize(seed: u64) {
    RANDOM_STATE.store(seed, Relaxed);
    IS_VIRTUAL.store(true, Relaxed);
    threads::disable_blocking_pool();
}

/// The virtual time since the start. Reading it changes nothing, so an observer does not alter the run.
pub fn elapsed() -> Duration {
    Duration::from_nanos(ELAPSED_NANOS.load(Relaxed))
}

/// A second thread would make the run depend on the kernel's scheduling.
pub fn has_one_thread() -> bool {
    std::fs::read_dir("/proc/self/task").is_ok_and(|threads| threads.count() == 1)
}

/// One step of SplitMix64.
fn random_byte() -> u8 {
    let mut value = RANDOM_STATE.load(Relaxed).wrapping_add(0x9e37_79b9_7f4a_7c15);
    RANDOM_STATE.store(value, Relaxed);
    value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    (value ^ (value >> 31)) as u8
}

/// # Safety
/// `time` must be valid for a write.
#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: clockid_t, time: *mut timespec) -> c_int {
    if !IS_VIRTUAL.load(Relaxed) {
        // SAFETY: the system call has the same contract.
        return unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) } as c_int;
    }
    let start = if matches!(clock, libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE) { EPOCH } else { UPTIME };
    let now = start + Duration::from_nanos(ELAPSED_NANOS.fetch_add(READING_NANOS, Relaxed));
    // SAFETY: the caller guarantees it.
    unsafe { time.write(timespec { tv_sec: now.as_secs() as i64, tv_nsec: now.subsec_nanos().into() }) };
    0
}

/// # Safety
/// `events` must be valid for `capacity` writes.
#[unsafe(no_mangle)]
unsafe extern "C" fn epoll_wait(epoll: c_int, events: *mut epoll_event, capacity: c_int, timeout_ms: c_int) -> c_int {
    if !IS_VIRTUAL.load(Relaxed) {
        // SAFETY: without a signal mask, this call has the same contract.
        return unsafe { libc::epoll_pwait(epoll, events, capacity, timeout_ms, std::ptr::null()) };
    }
    let timeout_ms = u64::try_from(timeout_ms).expect("the run's own timer is always pending");
    ELAPSED_NANOS.fetch_add(timeout_ms * 1_000_000, Relaxed);
    0
}

/// # Safety
/// `buffer` must be valid for `length` writes.
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut c_void, length: size_t, flags: c_uint) -> ssize_t {
    if !IS_VIRTUAL.load(Relaxed) {
        // SAFETY: the system call has the same contract.
        return unsafe { libc::syscall(libc::SYS_getrandom, buffer, length, flags) } as ssize_t;
    }
    for offset in 0..length {
        // SAFETY: the caller guarantees it.
        unsafe { buffer.cast::<u8>().add(offset).write(random_byte()) };
    }
    length as ssize_t
}
