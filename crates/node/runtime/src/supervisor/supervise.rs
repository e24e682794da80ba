//! The shim's one loop, from the running program to its last word.
//!
//! ```text
//!            stop line, SIGTERM,
//!            node lease about to expire      grace over
//!  Running ────────────────────▶ Stopping ──────────────▶ Killing
//!     │                                                     │
//!     └── first process ended (from any state) ─────────────┘──▶ streams drained ──▶ exit
//! ```
//!
//! A container with a [`Freeze`] is frozen when the Lease expires, unless it is stopping already.

use std::fs::File;
use std::io::{self, Read};
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::time::Duration;

use shim::clock;
use shim::control::{self, Order};
use shim::output::{Files, Stream, Timestamps};
use shim::record::Pause;

use super::freeze::Freeze;
use super::meter::Meter;
use super::oom_watch::OomWatch;
use super::reaper::{self, Ended};
use super::session::Session;
use super::silence::Deadline;

/// How long the streams may stay open when no process of the container is left (somebody outside
/// it may hold them): their content until then is kept.
const DRAIN: Duration = Duration::from_secs(2);
const READ_BYTES: usize = 16 * 1024;
/// Reads of one stream in one round, about what a pipe holds: a container that writes without end must not keep the loop
/// from its deadline and from who stops it.
const READS_A_ROUND: usize = 4;
/// Reads of one stream when [`DRAIN`] is over: more than the largest pipe holds. A slow disk may have used up that time.
const LAST_READS: usize = 256;
/// How long an unfinished line, such as a progress bar, stays in memory before readers can see it.
const FLUSH_AFTER: Duration = Duration::from_millis(500);

/// Everything that the loop listens to.
pub struct Sources {
    pub stdout: File,
    pub stderr: File,
    /// The container's stdin, which ends when this is closed.
    pub input: Option<File>,
    pub control: File,
    /// SIGCHLD arrives here.
    pub signals: OwnedFd,
}

/// What the loop holds the container to.
pub struct Rules<'a> {
    pub first_pid: i32,
    pub stop_signal: i32,
    /// Whether a stop extends to the [`Session`].
    pub stops_session: bool,
    /// As it was when the container began.
    pub deadline: Option<Deadline<'a>>,
    pub freeze: Option<Freeze<'a>>,
    pub oom: Option<OomWatch<'a>>,
}

/// How it went.
pub struct Outcome {
    pub ended: Ended,
    pub finished_ns: i64,
    /// It was ended because its node heard nothing for too long.
    pub by_silence: bool,
    /// Why it was killed while it was frozen.
    pub killed_frozen: Option<String>,
    pub pause: Option<Pause>,
    /// The end of its grace period on the boot clock, if it was told to stop.
    pub kill_at: Option<u64>,
}

/// The container's stdout or stderr.
struct Pipe {
    /// `None` after its end.
    file: Option<File>,
    stream: Stream,
    /// When its unfinished line is stored, on the boot clock.
    flush_at: Option<u64>,
}

impl Pipe {
    fn new(file: File, name: &'static str) -> Pipe {
        Pipe { file: Some(file), stream: Stream::new(name), flush_at: None }
    }
}

struct Loop<'a> {
    rules: Rules<'a>,
    /// When fencing begins unless the Lease is renewed, on the boot clock.
    silence_at: Option<u64>,
    files: &'a mut Files,
    streams: [Pipe; 2],
    times: Timestamps,
    /// Somebody may wait for what is written, in order to answer it. It is stored at once, not line by line.
    is_watched: bool,
    /// How the first process ended. The container outlives it only while its `session` is stopping.
    reaped: Option<Ended>,
    session: Option<Session>,
    ended: Option<(Ended, i64)>,
    /// When SIGKILL follows, on the boot clock.
    kill_at: Option<u64>,
    killing: bool,
    by_silence: bool,
    killed_frozen: Option<String>,
    /// Since when only the streams are waited for.
    drained_by: Option<u64>,
}

/// Runs until the container is over and its output is stored.
pub fn supervise(sources: Sources, rules: Rules, files: &mut Files, meter: &mut Meter) -> io::Result<Outcome> {
    for file in [&sources.stdout, &sources.stderr] {
        set_nonblocking(file)?;
    }
    let Sources { stdout, stderr, mut input, mut control, signals } = sources;
    let mut state = Loop {
        silence_at: None,
        rules,
        files,
        is_watched: input.is_some(),
        streams: [Pipe::new(stdout, "stdout"), Pipe::new(stderr, "stderr")],
        times: Timestamps::default(),
        reaped: None,
        session: None,
        ended: None,
        kill_at: None,
        killing: false,
        by_silence: false,
        killed_frozen: None,
        drained_by: None,
    };
    let mut commands = Vec::new();
    loop {
        state.flush_streams(clock::boot_ns());
        // Last of the steps that write logs, so that a container which waits for a slow disk does not count as silent.
        if state.read_streams(READS_A_ROUND) {
            meter.note_output(clock::boot_ns());
        }
        drain_signals(&signals);
        control::read_orders(&mut control, &mut commands, |order| match order {
            Order::Stop(grace_ms) => state.stop(grace_ms),
            Order::Thaw { frozen_at, tenure } => state.thaw(frozen_at, tenure),
            Order::EndInput => input = None,
        });
        // Before reaping: a container that exits because its sidecar was just fenced counts as fenced too.
        state.pass_time(clock::boot_ns());
        meter.set_frozen(state.is_frozen(), clock::boot_ns());
        state.reap();
        if let Some(outcome) = state.outcome() {
            return Ok(outcome);
        }
        let sample_at = state.reaped.is_none().then(|| {
            meter.tick(clock::boot_ns());
            meter.due_ns
        });
        state.wait(control.as_raw_fd(), signals.as_raw_fd(), sample_at)?;
    }
}

impl Loop<'_> {
    /// Stores what the streams hold now, up to a bound: what is left makes the next wait return at once. Returns whether they held
    /// anything, even if the disk has refused it.
    fn read_streams(&mut self, reads: usize) -> bool {
        let mut has_read = false;
        let mut bytes = [0; READ_BYTES];
        let mut lines = Vec::new();
        for Pipe { file, stream, flush_at } in &mut self.streams {
            for _ in 0..reads {
                let Some(open) = file else { break };
                let length = match open.read(&mut bytes) {
                    Ok(length) => length,
                    Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                    Err(_) => break,
                };
                has_read |= length > 0;
                self.times.advance_to(clock::wall_ns());
                stream.feed(&bytes[..length], &mut self.times, &mut lines);
                if length == 0 {
                    *file = None;
                }
                if length == 0 || self.is_watched {
                    stream.finish(&mut self.times, &mut lines);
                }
                if !lines.is_empty() {
                    self.files.append(&lines);
                    lines.clear();
                    *flush_at = None;
                }
                if stream.has_partial() && flush_at.is_none() {
                    *flush_at = Some(clock::boot_ns() + FLUSH_AFTER.as_nanos() as u64);
                }
            }
        }
        has_read
    }

    /// Stores the unfinished lines that are due.
    fn flush_streams(&mut self, now_ns: u64) {
        for pipe in &mut self.streams {
            if pipe.flush_at.take_if(|at| *at <= now_ns).is_some() {
                let mut lines = Vec::new();
                self.times.advance_to(clock::wall_ns());
                pipe.stream.flush(&mut self.times, &mut lines);
                self.files.append(&lines);
            }
        }
    }

    /// The stop signal now, SIGKILL after the grace; a second stop can only shorten it.
    fn stop(&mut self, grace_ms: u64) {
        let now_ns = clock::boot_ns();
        self.stop_by(now_ns.saturating_add(grace_ms.saturating_mul(1_000_000)), now_ns);
    }

    fn is_frozen(&self) -> bool {
        self.rules.freeze.as_ref().is_some_and(|freeze| freeze.freezes().frozen_at.is_some())
    }

    fn thaw(&mut self, frozen_at: Duration, tenure: u64) {
        let (Some(deadline), Some(freeze)) = (&mut self.rules.deadline, &mut self.rules.freeze) else { return };
        if self.kill_at.is_none() && deadline.permits_thaw(tenure, clock::boot_ns()) {
            freeze.thaw(frozen_at, clock::boot());
        }
    }

    /// A frozen container gets no grace period, because its replacement may be running.
    fn kill_frozen(&mut self, why: String, now_ns: u64) {
        self.by_silence = true;
        self.killed_frozen.get_or_insert(why);
        self.kill_at.get_or_insert(now_ns);
    }

    fn stop_by(&mut self, at: u64, now_ns: u64) {
        if self.is_frozen() && self.reaped.is_none() {
            return self.kill_frozen("it had to stop before it could be thawed".to_owned(), now_ns);
        }
        if self.kill_at.is_none() && !self.killing && at > now_ns {
            if self.rules.stops_session && self.reaped.is_none() {
                self.session = Some(Session::stop(self.rules.first_pid, self.rules.stop_signal));
            } else {
                self.signal(self.rules.stop_signal);
                // A stopped process can't take the signal.
                self.signal(libc::SIGCONT);
            }
        }
        self.kill_at = Some(self.kill_at.map_or(at, |already| already.min(at)));
    }

    fn signal(&self, signal: i32) {
        if self.reaped.is_none() {
            reaper::signal(self.rules.first_pid, signal);
        }
    }

    fn reap(&mut self) {
        self.reaped = self.reaped.or(reaper::reap(self.rules.first_pid));
        let Some(ended) = self.reaped.filter(|_| self.ended.is_none()) else { return };
        self.session.take_if(|session| session.has_ended(self.killing, clock::boot_ns()));
        if self.session.is_none() {
            // It may have exited just before the freeze, which still holds the processes that it has left.
            self.rules.freeze.iter().for_each(Freeze::kill);
            self.ended = Some((ended, clock::wall_ns()));
            self.drained_by = Some(clock::boot_ns() + DRAIN.as_nanos() as u64);
        }
    }

    /// Freezes the container when the node's Lease expires, or stops it just before. A renewal after the stop signal changes nothing, because
    /// the program has already begun to abandon its work.
    fn fence(&mut self, now_ns: u64) {
        self.silence_at = None;
        let is_open = !self.by_silence && self.ended.is_none();
        let Some(deadline) = self.rules.deadline.as_mut().filter(|_| is_open) else { return };
        let kill_at = deadline.at();
        if let Some(freeze) = self.rules.freeze.as_mut().filter(|_| self.kill_at.is_none()) {
            if now_ns < kill_at && freeze.freezes().frozen_at.is_none() {
                self.silence_at = Some(kill_at);
                return;
            }
            match freeze.hold(Duration::from_nanos(now_ns)) {
                Ok(at) => self.silence_at = u64::try_from(at.as_nanos()).ok(),
                Err(why) => self.kill_frozen(why, now_ns),
            }
            return;
        }
        // A container that is already stopping has had its signal, and may finish until the deadline.
        let due = if self.kill_at.is_some() { kill_at } else { kill_at.saturating_sub(deadline.grace_ns()) };
        if now_ns < due {
            self.silence_at = Some(due);
            return;
        }
        self.by_silence = true;
        self.stop_by(kill_at, now_ns);
    }

    fn pass_time(&mut self, now_ns: u64) {
        self.fence(now_ns);
        if self.rules.oom.take_if(|watch| watch.finds_kill(now_ns)).is_some() {
            self.stop_by(now_ns, now_ns);
        }
        if !self.killing && self.kill_at.is_some_and(|at| now_ns >= at) {
            self.killing = true;
            self.signal(libc::SIGKILL);
            self.rules.freeze.iter().for_each(Freeze::kill);
            self.session.iter_mut().for_each(|session| session.due_ns = now_ns);
        }
    }

    fn outcome(&mut self) -> Option<Outcome> {
        let (ended, finished_ns) = self.ended?;
        let deadline = self.drained_by?;
        let open = self.streams.iter().any(|pipe| pipe.file.is_some());
        if open && clock::boot_ns() < deadline {
            return None;
        }
        self.read_streams(LAST_READS);
        let mut lines = Vec::new();
        for pipe in &mut self.streams {
            pipe.stream.finish(&mut self.times, &mut lines);
        }
        self.files.append(&lines);
        let pause = self.rules.freeze.as_ref().and_then(|freeze| freeze.freezes().at_exit(clock::boot()));
        let killed_frozen = self.killed_frozen.take();
        Some(Outcome { ended, finished_ns, by_silence: self.by_silence, killed_frozen, pause, kill_at: self.kill_at })
    }

    /// Sleeps until a source has something or the next moment that matters.
    fn wait(&self, control: i32, signals: i32, sample_at: Option<u64>) -> io::Result<()> {
        let mut polled: Vec<libc::pollfd> = self
            .streams
            .iter()
            .filter_map(|pipe| pipe.file.as_ref().map(AsRawFd::as_raw_fd))
            .chain([control, signals])
            .chain(self.rules.oom.iter().flat_map(|watch| &watch.notifications).map(AsRawFd::as_raw_fd))
            .map(|fd| libc::pollfd { fd, events: libc::POLLIN, revents: 0 })
            .collect();
        let timeout_ms = self.timeout_ms(clock::boot_ns(), sample_at);
        // SAFETY: the list is valid for its length.
        let result = unsafe { libc::poll(polled.as_mut_ptr(), polled.len() as libc::nfds_t, timeout_ms) };
        match io::Error::last_os_error() {
            error if result < 0 && error.kind() != io::ErrorKind::Interrupted => Err(error),
            _ => Ok(()),
        }
    }

    /// -1: nothing is due. Sleeps are cut short so that a suspended machine, whose poll does not
    /// count the sleep, is late by no more than this after it wakes.
    fn timeout_ms(&self, now_ns: u64, sample_at: Option<u64>) -> i32 {
        const LONGEST_MS: u64 = 5_000;
        let kill_at = self.kill_at.filter(|_| !self.killing);
        let flush_at = self.streams.iter().map(|pipe| pipe.flush_at);
        let oom_at = self.rules.oom.as_ref().map(|watch| watch.due_ns);
        let scan_at = self.reaped.and(self.session.as_ref()).map(|session| session.due_ns);
        let due = [kill_at, oom_at, scan_at, self.silence_at, self.drained_by, sample_at];
        match due.into_iter().chain(flush_at).flatten().min() {
            None => -1,
            Some(at) => {
                let ms = at.saturating_sub(now_ns).div_ceil(1_000_000).clamp(1, LONGEST_MS);
                i32::try_from(ms).unwrap_or(i32::MAX)
            }
        }
    }
}

fn set_nonblocking(file: &File) -> io::Result<()> {
    // SAFETY: plain flag calls on a descriptor that we own.
    let result = unsafe {
        let flags = libc::fcntl(file.as_raw_fd(), libc::F_GETFL);
        libc::fcntl(file.as_raw_fd(), libc::F_SETFL, flags | libc::O_NONBLOCK)
    };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Empties the signalfd. The loop reaps in every round, so the signals themselves do not matter.
fn drain_signals(signals: &OwnedFd) {
    let mut info = [0u8; size_of::<libc::signalfd_siginfo>()];
    // SAFETY: the kernel writes at most the buffer's length.
    while unsafe { libc::read(signals.as_raw_fd(), info.as_mut_ptr().cast(), info.len()) } > 0 {}
}

/// Blocks SIGCHLD and SIGTERM and gives the descriptor on which they arrive instead.
pub fn listen_for_signals() -> io::Result<OwnedFd> {
    // SAFETY: the set is initialised by sigemptyset; the new descriptor is ours alone.
    unsafe {
        let mut set: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&mut set);
        libc::sigaddset(&mut set, libc::SIGCHLD);
        libc::sigaddset(&mut set, libc::SIGTERM);
        libc::sigprocmask(libc::SIG_BLOCK, &set, std::ptr::null_mut());
        match libc::signalfd(-1, &set, libc::SFD_NONBLOCK | libc::SFD_CLOEXEC) {
            -1 => Err(io::Error::last_os_error()),
            fd => Ok(OwnedFd::from_raw_fd(fd)),
        }
    }
}
