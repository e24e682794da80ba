//! Runs one thread of the process at a time. When that thread waits, the seed picks the next. When all wait, the kernel runs.

use std::cell::Cell;
use std::sync::atomic::{AtomicU32, Ordering};

use libc::{epoll_event, pollfd};

use crate::kernel::{self, HOST, NOW, Shared};
use crate::protocol::{Call, MICROSECOND, NEVER, Rng};
use crate::real::abort;

pub const MAX_THREADS: usize = 1024;
/// A busy process lets the others run after this many thread switches.
const SLICE: u32 = 100;
/// The most simulated time that a thread takes from one wait to the next.
const STEP: u64 = 16 * MICROSECOND;

/// What a thread waits for, besides its deadline.
#[derive(Clone, Copy, PartialEq)]
pub enum Wait {
    Nothing,
    /// A futex, lock or condition variable.
    Address(usize),
    Descriptor(i32),
    AnyDescriptor,
    ThreadExit,
}

#[derive(Clone, Copy)]
struct Thread {
    wait: Wait,
    /// The earliest time at which it is runnable.
    until: u64,
    /// The poll events of `Wait::Descriptor`.
    events: i16,
}

struct Scheduler {
    slots: [Option<Thread>; MAX_THREADS],
    /// How many slots have ever been used.
    used: usize,
    rng: Rng,
    /// Holds the descriptors that threads wait for.
    epoll: i32,
    switches: u32,
}

static SCHEDULER: Shared<Scheduler> =
    Shared::new(Scheduler { slots: [None; MAX_THREADS], used: 0, rng: Rng(0), epoll: 0, switches: 0 });
/// For each slot, a real futex that is 1 when its thread may run.
static GATES: [AtomicU32; MAX_THREADS] = [const { AtomicU32::new(0) }; MAX_THREADS];
/// The ID of a thread that has left the simulation and may not have ended yet.
static EXITING: Shared<Option<i64>> = Shared::new(None);

thread_local! {
    static SLOT: Cell<Option<usize>> = const { Cell::new(None) };
}

impl Scheduler {
    fn threads(&self) -> impl Iterator<Item = (usize, Thread)> + Clone {
        self.slots[..self.used].iter().enumerate().filter_map(|(slot, thread)| Some((slot, (*thread)?)))
    }

    fn pick(&mut self) -> Option<usize> {
        let (now, choice) = (NOW.get(), self.rng.next() as usize);
        let mut runnable = self.threads().filter(|(_, thread)| thread.until <= now);
        let count = runnable.clone().count();
        Some(runnable.nth(choice.checked_rem(count)?)?.0)
    }

    fn wake(&mut self, wait: Wait, count: usize) -> usize {
        let (mut woken, max_stall) = (0, HOST.get().max_stall);
        for thread in self.slots[..self.used].iter_mut().flatten().filter(|thread| thread.wait == wait).take(count) {
            let stall = if max_stall > 0 && self.rng.below(16) == 0 { self.rng.delay(max_stall) } else { 0 };
            (thread.wait, thread.until) = (Wait::Nothing, NOW.get() + stall);
            woken += 1;
        }
        woken
    }

    fn wake_for_descriptors(&mut self) {
        let mut events = [epoll_event { events: 0, u64: 0 }; 16];
        let mut count = events.len();
        while count == events.len() {
            // SAFETY: the buffer has that length.
            count = unsafe { raw!(SYS_epoll_pwait, self.epoll, events.as_mut_ptr(), events.len()) }.max(0) as usize;
            for event in &events[..count] {
                self.wake(Wait::Descriptor(event.u64 as i32), usize::MAX);
                self.wake(Wait::AnyDescriptor, usize::MAX);
            }
        }
    }

    /// The next thread to run, or else until when the process is idle.
    fn next(&mut self) -> Result<usize, u64> {
        self.switches += 1;
        if self.switches.is_multiple_of(SLICE) {
            self.wake_for_descriptors();
            return Err(NOW.get());
        }
        let picked = self.pick().or_else(|| {
            self.wake_for_descriptors();
            self.pick()
        });
        picked.ok_or_else(|| self.threads().map(|(_, thread)| thread.until).min().unwrap_or(NEVER))
    }
}

pub fn start() {
    kernel::connect();
    // SAFETY: it takes only flags.
    let epoll = unsafe { libc::epoll_create1(libc::EPOLL_CLOEXEC) };
    let seed = kernel::call(Call::Start { epoll });
    SCHEDULER.with(|scheduler| (scheduler.epoll, scheduler.rng) = (epoll, Rng(seed)));
    SLOT.set(Some(add_thread()));
}

pub fn is_simulated() -> bool {
    SLOT.get().is_some()
}

pub fn current() -> usize {
    SLOT.get().unwrap_or_else(|| abort("this thread is not simulated"))
}

pub fn random() -> u64 {
    SCHEDULER.with(|scheduler| scheduler.rng.next())
}

/// Reserves a slot for a thread, which must then call [`enter`].
pub fn add_thread() -> usize {
    SCHEDULER.with(|scheduler| {
        let slot = scheduler.slots.iter().position(Option::is_none).unwrap_or_else(|| abort("too many threads"));
        scheduler.slots[slot] = Some(Thread { wait: Wait::Nothing, until: 0, events: 0 });
        scheduler.used = scheduler.used.max(slot + 1);
        slot
    })
}

/// Blocks until the thread of `slot` is picked.
pub fn enter(slot: usize) {
    // SAFETY: the futex is static, and signal 0 only tests whether a thread exists.
    unsafe {
        while GATES[slot].swap(0, Ordering::Acquire) == 0 {
            raw!(SYS_futex, GATES[slot].as_ptr(), libc::FUTEX_WAIT | libc::FUTEX_PRIVATE_FLAG, 0);
        }
        // Otherwise a race would decide whether its stack is reused.
        if let Some(thread) = EXITING.with(Option::take) {
            while raw!(SYS_tgkill, libc::getpid(), thread, 0) == 0 {
                raw!(SYS_sched_yield);
            }
        }
    }
    SLOT.set(Some(slot));
}

/// Takes the calling thread out of the simulation.
pub fn leave() {
    SCHEDULER.with(|scheduler| scheduler.slots[current()] = None);
    wake(Wait::ThreadExit, usize::MAX);
    let next = next_thread();
    SLOT.set(None);
    // SAFETY: it takes no arguments.
    EXITING.set(Some(unsafe { raw!(SYS_gettid) }));
    open_gate(next);
}

fn open_gate(slot: usize) {
    GATES[slot].store(1, Ordering::Release);
    // SAFETY: the futex is static.
    unsafe { raw!(SYS_futex, GATES[slot].as_ptr(), libc::FUTEX_WAKE | libc::FUTEX_PRIVATE_FLAG, 1) };
}

fn next_thread() -> usize {
    NOW.set(NOW.get() + SCHEDULER.with(|scheduler| scheduler.rng.delay(STEP)));
    loop {
        let signal = match SCHEDULER.with(Scheduler::next) {
            Ok(slot) => return slot,
            Err(until) => kernel::call(Call::Idle { until }),
        };
        if signal != 0 {
            // SAFETY: the handler runs on this thread, and does not wait.
            unsafe { libc::raise(signal as i32) };
        }
    }
}

fn suspend(wait: Wait, until: u64, events: i16) -> bool {
    let (slot, until) = (current(), until.checked_next_multiple_of(MICROSECOND).unwrap_or(NEVER));
    SCHEDULER.with(|scheduler| scheduler.slots[slot] = Some(Thread { wait, until, events }));
    let next = next_thread();
    if next != slot {
        open_gate(next);
        enter(slot);
    }
    let running = Thread { wait: Wait::Nothing, until: 0, events: 0 };
    SCHEDULER.with(|scheduler| scheduler.slots[slot].replace(running)).is_some_and(|thread| thread.wait != wait)
}

/// Waits for [`wake`]. Returns false if `until` came first.
pub fn block(wait: Wait, until: u64) -> bool {
    suspend(wait, until, 0)
}

pub fn sleep(nanos: u64) {
    block(Wait::Nothing, NOW.get().saturating_add(nanos));
}

/// Waits until one of the descriptors may be ready. Returns false if `until` came first.
pub fn block_on(descriptors: &[pollfd], until: u64) -> bool {
    for wanted in descriptors {
        SCHEDULER.with(|scheduler| {
            let others = scheduler.threads().filter(|(_, thread)| thread.wait == Wait::Descriptor(wanted.fd));
            let events = others.fold(wanted.events, |events, (_, thread)| events | thread.events);
            let mut event = epoll_event { events: events as u32 | libc::EPOLLONESHOT as u32, u64: wanted.fd as u64 };
            // SAFETY: the event outlives the calls.
            unsafe {
                if libc::epoll_ctl(scheduler.epoll, libc::EPOLL_CTL_MOD, wanted.fd, &mut event) != 0 {
                    libc::epoll_ctl(scheduler.epoll, libc::EPOLL_CTL_ADD, wanted.fd, &mut event);
                }
            }
        });
    }
    match descriptors {
        [only] => suspend(Wait::Descriptor(only.fd), until, only.events),
        _ => block(Wait::AnyDescriptor, until),
    }
}

/// Makes up to `count` waiting threads runnable, and returns how many.
pub fn wake(wait: Wait, count: usize) -> usize {
    SCHEDULER.with(|scheduler| scheduler.wake(wait, count))
}
