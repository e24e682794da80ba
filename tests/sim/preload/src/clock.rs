//! Clocks and sleeps.

use std::cell::Cell;

use libc::{c_int, c_uint, c_void, clockid_t, time_t, timespec, timeval};

use crate::kernel::{HOST, NOW, Shared};
use crate::protocol::{MICROSECOND, NEVER, SECOND};
use crate::scheduler::{self, Wait};

static LAST_READING: Shared<u64> = Shared::new(0);

thread_local! {
    static CPU_TIME: Cell<u64> = const { Cell::new(0) };
}

fn offset(id: clockid_t) -> u64 {
    if matches!(id, libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE) { HOST.get().wall_offset } else { 0 }
}

pub fn read(id: clockid_t) -> timespec {
    let nanos = match id {
        libc::CLOCK_THREAD_CPUTIME_ID | libc::CLOCK_PROCESS_CPUTIME_ID => {
            CPU_TIME.set(CPU_TIME.get() + scheduler::random() % (20 * MICROSECOND));
            CPU_TIME.get()
        }
        // The allocator reads these, at moments that depend on addresses.
        libc::CLOCK_MONOTONIC_COARSE | libc::CLOCK_REALTIME_COARSE => NOW.get(),
        // Readings differ, as real ones do, but within one microsecond. So more logging does not shift any timer.
        _ => LAST_READING.with(|last| {
            *last = (*last + 1).clamp(NOW.get() + 1, NOW.get() + MICROSECOND - 1);
            *last
        }),
    } + offset(id);
    timespec { tv_sec: (nanos / SECOND) as _, tv_nsec: (nanos % SECOND) as _ }
}

fn nanos(time: &timespec) -> u64 {
    (time.tv_sec.max(0) as u64).saturating_mul(SECOND).saturating_add(time.tv_nsec as u64)
}

/// The deadline for a relative timeout.
pub fn after(timeout: Option<&timespec>) -> u64 {
    timeout.map_or(NEVER, |timeout| NOW.get().saturating_add(nanos(timeout)))
}

/// The deadline for a reading of a clock.
pub fn at(id: clockid_t, time: Option<&timespec>) -> u64 {
    time.map_or(NEVER, |time| nanos(time).saturating_sub(offset(id)))
}

interpose! {
    fn clock_gettime(id: clockid_t, time: *mut timespec) -> c_int {
        time.write(read(id));
        0
    }

    fn gettimeofday(time: *mut timeval, _zone: *mut c_void) -> c_int {
        let now = read(libc::CLOCK_REALTIME_COARSE);
        time.write(timeval { tv_sec: now.tv_sec, tv_usec: now.tv_nsec / 1000 });
        0
    }

    fn time(result: *mut time_t) -> time_t {
        let seconds = read(libc::CLOCK_REALTIME_COARSE).tv_sec;
        if !result.is_null() {
            result.write(seconds);
        }
        seconds
    }

    fn clock_nanosleep(id: clockid_t, flags: c_int, time: *const timespec, _left: *mut timespec) -> c_int {
        let until = if flags == libc::TIMER_ABSTIME { at(id, time.as_ref()) } else { after(time.as_ref()) };
        scheduler::block(Wait::Nothing, until);
        0
    }

    fn nanosleep(time: *const timespec, left: *mut timespec) -> c_int {
        clock_nanosleep(libc::CLOCK_MONOTONIC, 0, time, left)
    }

    fn usleep(micros: c_uint) -> c_int {
        scheduler::sleep(u64::from(micros) * MICROSECOND);
        0
    }
}
