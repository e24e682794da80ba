//! raftsman-shim owns one container: it starts it, keeps its output and its exit code on disk, and
//! stops it when it is told to. It freezes or stops it when the node has been cut off for too long. It needs no agent
//! while it runs, so an agent may be killed or upgraded and loses nothing.
//!
//! The fork server starts it. DIR is the folder of one container start; the library says which files are in it. An agent hands over the
//! locked file `DIR/lock` as stdin. The shim never reads it, and keeps it open as long as it lives. On stdout the shim prints one
//! line, `started` or `exited`, when that is durable; then it has nothing more to say to its parent.
//!
//! Everything that the agent knows of a container it reads from these files, never from memory.

mod debuggers;
mod freeze;
mod launch;
mod meter;
mod oom_watch;
mod reaper;
mod session;
mod shutdown;
mod silence;
mod supervise;
mod sync;

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::fd::{AsRawFd, RawFd};
use std::path::Path;
use std::time::Duration;

use shim::output::Files;
use shim::record::{Exit, FENCED, SHUTDOWN, Start};
use shim::spec::Spec;
use shim::{clock, control, mount_points, oom};

use crate::create::RUN;
use crate::program::CannotRun;
use freeze::Freeze;
use launch::Waiting;
use meter::Meter;
use oom_watch::OomWatch;
use silence::Deadline;
use supervise::{Rules, Sources};

/// Between two attempts to store how the container ended.
const WRITE_AGAIN: Duration = Duration::from_secs(1);

/// `namespaces` are the descriptors of those that the container joins.
pub fn run(dir: &Path, namespaces: &[RawFd]) -> ! {
    if let Err(error) = own(dir, namespaces) {
        log(&error);
        // The process that creates the container may still be running. It is in the group that this process leads.
        // SAFETY: no pointers.
        unsafe { libc::kill(0, libc::SIGKILL) };
    }
    // SAFETY: nothing is buffered.
    unsafe { libc::_exit(0) }
}

/// The container's whole life.
fn own(dir: &Path, namespaces: &[RawFd]) -> Result<(), String> {
    let during = |what: &'static str| move |error: io::Error| format!("{what}: {error}");
    leave_the_agent();
    let spec = Spec::read(&dir.join(RUN))?;
    let volumes = sync::Volumes::open(&spec.sync)?;
    // Nothing is on record yet, so the agent may try again.
    let mut deadline = spec.silence.as_ref().map(Deadline::new);
    permit_start(&mut deadline)?;
    let control = control::open(dir).map_err(during("control"))?;
    let mut files =
        Files::create(dir.to_owned(), spec.output_bytes_max, spec.output_files_max).map_err(during("output"))?;
    let signals = supervise::listen_for_signals().map_err(during("signals"))?;

    let (stdin, input) = launch::input(dir).map_err(during("stdin"))?.unzip();
    let stdin = spec.stdin_file.as_ref().map(File::open).transpose().map_err(during("stdin"))?.or(stdin);
    let waiting = match launch::make(&spec, dir, stdin, namespaces).map_err(|error| error.to_string())? {
        Ok(waiting) => waiting,
        Err(why) => {
            let exit = start_error(&why);
            keep_exit(dir, &exit).map_err(during("exit"))?;
            tell("exited");
            // As an error, so that the processes that were making the container end too.
            return Err(exit.message);
        }
    };
    let held: io::Result<Vec<_>> = mount_points::recorded(dir).iter().map(|path| mount_points::hold(path)).collect();
    let held = held.map_err(during("cannot lock a mount point on the host"))?;
    // Making the container took a while. Nothing is on record still.
    if let Err(why) = permit_start(&mut deadline) {
        waiting.abandon();
        return Err(why);
    }
    let (first_pid, init_pid) = (waiting.pid, waiting.init_pid);
    let start = Start::now(first_pid).map_err(during("start"))?;
    start.write(dir).map_err(during("start"))?;
    let freeze = Freeze::open(dir, &spec, first_pid);
    let exit = match open_gate(waiting, &mut deadline).map_err(during("start"))? {
        Err(never) => Exit { started_ns: start.started_ns, ..never },
        Ok((stdout, stderr)) => {
            tell("started");
            shutdown::handle(&signals, &control, spec.grace_ms).map_err(during("signals"))?;
            let stop_signal = spec.stop_signal.unwrap_or(libc::SIGTERM);
            let oom = OomWatch::start(&spec);
            let rules = Rules { first_pid, stop_signal, stops_session: spec.stops_session, deadline, freeze, oom };
            let orders = control.try_clone().map_err(during("control"))?;
            let sources = Sources { stdout, stderr, input, control, signals };
            let mut meter = Meter::new(dir, &spec, first_pid);
            let outcome = supervise::supervise(sources, rules, &mut files, &mut meter).map_err(during("supervise"))?;
            if let Some(init_pid) = init_pid {
                debuggers::stop(dir);
                reaper::end_namespace(init_pid);
            }
            let exit = exit_of(&outcome, start.started_ns, &spec, files.lost_bytes);
            volumes.sync(Exit { usage: meter.finish(&outcome.ended), ..exit }, outcome.kill_at, orders)
        }
    };
    drop(held);
    // The agent tries again, and reports an error.
    let _ = mount_points::release(dir);
    if let Err(error) = files.sync() {
        // How the container ended is worth more than that its output is safe.
        log(&format!("cannot store the container's logs: {error}"));
    }
    keep_exit(dir, &exit).map_err(during("exit"))?;
    tell("exited");
    Ok(())
}

/// Into a file beside the records. Where the disk is full it is lost. `eprintln!` would end the shim then, and all that it knows.
fn log(message: &str) {
    let _ = writeln!(io::stderr(), "raftsman-shim: {message}");
}

/// Writes the last record, however long the disk refuses it (it may be full): nobody else knows how the container ended.
fn keep_exit(dir: &Path, exit: &Exit) -> io::Result<()> {
    let mut told = false;
    loop {
        match exit.write(dir) {
            Ok(()) => return Ok(()),
            // The Pod's records were removed: nobody asks any more.
            Err(error) if !dir.exists() => return Err(error),
            Err(error) => {
                if !told {
                    log(&format!("cannot record the container's exit: {error}; retrying"));
                }
                told = true;
                std::thread::sleep(WRITE_AGAIN);
            }
        }
    }
}

/// No signal, terminal or working directory of the agent's may reach into a container's life.
pub fn leave_the_agent() {
    // SAFETY: plain calls; the path is a C string.
    unsafe {
        libc::setsid();
        libc::chdir(c"/".as_ptr());
        libc::signal(libc::SIGHUP, libc::SIG_IGN);
        libc::signal(libc::SIGINT, libc::SIG_IGN);
    }
}

fn permit_start(deadline: &mut Option<Deadline>) -> Result<(), String> {
    deadline.as_mut().map_or(Ok(()), |deadline| deadline.permits_start(clock::boot_ns()))
}

/// Lets the program run where the deadline still permits it: the disk may have taken its time over the start record. Gives its
/// stdout and stderr, or the end of what never ran.
fn open_gate(waiting: Waiting, deadline: &mut Option<Deadline>) -> io::Result<Result<(File, File), Exit>> {
    if let Err(why) = permit_start(deadline) {
        waiting.abandon();
        return Ok(Err(never_ran(137, FENCED, why)));
    }
    Ok(waiting.release()?.map_err(|why| start_error(&why)))
}

/// As Kubernetes has it from containerd, whatever the reason.
fn start_error(why: &CannotRun) -> Exit {
    Exit {
        start_code: Some(why.code),
        ..never_ran(128, "StartError", format!("unable to start container process: {}", why.message))
    }
}

fn never_ran(code: i32, reason: &str, message: String) -> Exit {
    let now = clock::wall_ns();
    Exit { code, started_ns: now, finished_ns: now, reason: reason.to_owned(), message, ..Exit::default() }
}

fn exit_of(outcome: &supervise::Outcome, started_ns: i64, spec: &Spec, lost: u64) -> Exit {
    let mut message = String::new();
    if let (true, Some(silence)) = (outcome.by_silence, &spec.silence) {
        let (after_ms, how) = match &outcome.killed_frozen {
            Some(why) => (silence.after_ms, format!("frozen; it was killed because {why}")),
            None => (silence.after_ms.saturating_sub(silence.grace_ms), "stopped".to_owned()),
        };
        message = format!("the node's lease was not renewed for {} s, so the container was {how}", after_ms / 1000);
    }
    if lost > 0 {
        let separator = if message.is_empty() { "" } else { "; " };
        message += &format!("{separator}{lost} bytes of output could not be stored");
    }
    let is_oom = !outcome.by_silence && spec.memory_events.as_deref().is_some_and(oom::has_killed);
    let reason = match outcome.ended.code {
        _ if outcome.by_silence => FENCED,
        0 => "Completed",
        _ if is_oom => "OOMKilled",
        _ => "Error",
    };
    let exit = Exit {
        code: outcome.ended.code,
        signal: outcome.ended.signal,
        started_ns,
        finished_ns: outcome.finished_ns,
        reason: reason.to_owned(),
        message,
        has_lost_output: lost > 0,
        pause: outcome.pause,
        ..Exit::default()
    };
    if is_oom && spec.oom_group == Some(true) {
        exit.oom_killed()
    } else if shutdown::was_requested() {
        exit.interrupted(SHUTDOWN)
    } else {
        exit
    }
}

/// One word to the agent, which may be gone: the files say the same.
fn tell(word: &str) {
    let mut stdout = io::stdout();
    if writeln!(stdout, "{word}").and_then(|()| stdout.flush()).is_err() {
        return;
    }
    if word == "exited" {
        return;
    }
    // The parent reads to the end of this pipe; holding it open would keep it waiting.
    if let Ok(nothing) = OpenOptions::new().write(true).open("/dev/null") {
        // SAFETY: both are descriptors of this process.
        unsafe { libc::dup2(nothing.as_raw_fd(), 1) };
    }
}
