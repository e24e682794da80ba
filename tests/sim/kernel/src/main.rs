//! `sim-kernel SEED PROGRAM [ARGUMENT...]` runs a program and its children deterministically, in simulated time.
//! See docs/internals/simulation.md.

mod disk;
mod fault;
mod kernel;
mod logs;
mod network;
mod os;
mod process;
#[path = "../../preload/src/protocol.rs"]
mod protocol;
mod sandbox;
mod world;

use std::ffi::OsString;
use std::io;
use std::process::ExitCode;

use kernel::Kernel;

/// The exit code when the simulation itself has failed: `EX_SOFTWARE`.
const FAILED: u8 = 70;

fn run() -> io::Result<u8> {
    let arguments: Vec<OsString> = std::env::args_os().skip(1).collect();
    let usage = || io::Error::other("usage: sim-kernel SEED PROGRAM [ARGUMENT...]");
    let [seed, program, arguments @ ..] = &arguments[..] else { return Err(usage()) };
    let seed = seed.to_str().and_then(|seed| seed.parse().ok()).ok_or_else(usage)?;
    sandbox::run(|| {
        let mut kernel = Kernel::new(seed)?;
        let spawned = sandbox::command(seed, program)?.args(arguments).spawn();
        let mut script = spawned.map_err(os::context(program.display()))?;
        let result = kernel.run(script.id() as i32);
        eprintln!("simulation: seed={seed} {}", kernel.finish()?);
        result?;
        script.wait().map(os::exit_code)
    })
}

fn main() -> ExitCode {
    ExitCode::from(run().unwrap_or_else(|error| {
        eprintln!("sim-kernel: {error}");
        FAILED
    }))
}
