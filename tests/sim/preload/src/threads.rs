//! Brings every new thread under the scheduler.

use libc::{c_int, c_void, pthread_attr_t, pthread_key_t, pthread_t};

use crate::kernel::Shared;
use crate::protocol::{MICROSECOND, NEVER};
use crate::real::abort;
use crate::scheduler::{self, MAX_THREADS, Wait};

/// `PTHREAD_DESTRUCTOR_ITERATIONS`.
const DESTRUCTOR_ROUNDS: usize = 4;

type Main = extern "C" fn(*mut c_void) -> *mut c_void;

#[derive(Clone, Copy)]
struct Thread {
    id: pthread_t,
    main: Main,
    argument: *mut c_void,
}

/// By the scheduler's slot.
static THREADS: Shared<[Option<Thread>; MAX_THREADS]> = Shared::new([None; MAX_THREADS]);
static EXIT_KEY: Shared<pthread_key_t> = Shared::new(0);

pub fn start() {
    // SAFETY: the key outlives the call.
    EXIT_KEY.with(|key| unsafe { libc::pthread_key_create(key, Some(on_exit)) });
}

extern "C" fn run(slot: *mut c_void) -> *mut c_void {
    scheduler::enter(slot.addr());
    exit_after(DESTRUCTOR_ROUNDS);
    let thread = THREADS.with(|threads| threads[slot.addr()]).unwrap_or_else(|| abort("an unknown thread runs"));
    (thread.main)(thread.argument)
}

fn exit_after(rounds: usize) {
    // SAFETY: the value is never dereferenced.
    unsafe { libc::pthread_setspecific(EXIT_KEY.get(), std::ptr::without_provenance(rounds)) };
}

/// Leaves in the last round of destructors, so that those of thread-local values are still simulated.
extern "C" fn on_exit(rounds: *mut c_void) {
    if rounds.addr() > 1 {
        return exit_after(rounds.addr() - 1);
    }
    THREADS.with(|threads| threads[scheduler::current()] = None);
    scheduler::leave();
}

interpose! {
    fn pthread_create(id: *mut pthread_t, attributes: *const pthread_attr_t, main: Main, argument: *mut c_void) -> c_int {
        let slot = scheduler::add_thread();
        if real::pthread_create(id, attributes, run, std::ptr::without_provenance_mut(slot)) != 0 {
            abort("cannot start a thread");
        }
        THREADS.with(|threads| threads[slot] = Some(Thread { id: *id, main, argument }));
        0
    }

    fn pthread_join(id: pthread_t, result: *mut *mut c_void) -> c_int {
        while THREADS.with(|threads| threads.iter().flatten().any(|thread| thread.id == id)) {
            scheduler::block(Wait::ThreadExit, NEVER);
        }
        real::pthread_join(id, result)
    }

    fn sched_yield() -> c_int {
        scheduler::sleep(20 * MICROSECOND);
        0
    }

    fn sched_getcpu() -> c_int {
        0
    }
}
