//! The library that `sim-kernel` preloads into every simulated process. It replaces the libc functions through which a process
//! waits or learns about the world. See docs/internals/simulation.md.
//!
//! The allocator calls some of these functions while it holds its locks, so nothing here allocates.

// `cargo test --workspace --lib` overrides `test = false`, and a test harness would abort in `start`.
#![cfg(not(test))]

#[macro_use]
mod real;

mod clock;
mod entropy;
mod files;
mod kernel;
mod locks;
mod processes;
mod protocol;
mod scheduler;
mod sockets;
mod threads;

/// Runs before `main`, and returns when the kernel first schedules this process.
extern "C" fn start() {
    scheduler::start();
    threads::start();
}

#[used]
#[unsafe(link_section = ".init_array")]
static START: extern "C" fn() = start;
