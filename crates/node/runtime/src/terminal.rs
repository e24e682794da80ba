//! A terminal of a container, as it is shown on stdin and stdout of this program.
//!
//! That of a container itself is attended by a process of its own, which lives as long as the container. The container's first
//! process takes the terminal before it becomes the program:
//!
//! ```text
//!   create                                    first process
//!   opens a terminal below it ◀────────────── sends its root directory
//!   tells its number ───────────────────────▶ opens /dev/pts/NUMBER
//!   forks who attends it ◀─────────────────── closes the socket
//! ```

use std::error::Error;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::fd::{AsFd, AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use pathrs::Root;
use pathrs::flags::OpenFlags;

use crate::create::whole;

/// How often we look whether the output has stopped, and after how many quiet looks it has.
const LOOK_AFTER: Duration = Duration::from_millis(10);
const STILL: u32 = 20;
/// After the end of its input, a container's terminal hangs up when it has been quiet for this many milliseconds.
const QUIET_MS: libc::c_int = 200;
/// How long it may go on printing instead.
const HANG_UP_MAX: Duration = Duration::from_secs(2);

/// The side of the terminal on which a person sits.
pub struct Terminal(File);

impl Terminal {
    /// A new terminal, among those of the container to which the process belongs. Also gives the side of the program.
    pub fn open(pid: i32) -> Result<(Terminal, File), String> {
        let root = File::open(format!("/proc/{pid}/root"));
        Terminal::open_in(root.map_err(|error| format!("cannot allocate a terminal: {error}"))?.into())
    }

    fn open_in(root: OwnedFd) -> Result<(Terminal, File), String> {
        let failed = |error: &dyn Error| format!("cannot allocate a terminal: {}", whole(error));
        // The container may have put anything there, so no link leads out of it.
        let found = Root::from_fd(root).resolve("dev/pts/ptmx").map_err(|error| failed(&error))?;
        let seen = found.try_clone().map_err(|error| failed(&error))?;
        let seen = File::from(OwnedFd::from(seen)).metadata().map_err(|error| failed(&error))?;
        if !seen.file_type().is_char_device() || seen.rdev() != libc::makedev(5, 2) {
            return Err("cannot allocate a terminal: /dev/pts/ptmx in the container is not the ptmx device".to_owned());
        }
        let own = found.reopen(OpenFlags::O_RDWR).map_err(|error| failed(&error))?;
        // SAFETY: the pointer is for the time of the call, and the new descriptor is nobody else's.
        let program = unsafe {
            let unlocked = libc::ioctl(own.as_raw_fd(), libc::TIOCSPTLCK, &0);
            let program =
                libc::ioctl(own.as_raw_fd(), libc::TIOCGPTPEER, libc::O_RDWR | libc::O_NOCTTY | libc::O_CLOEXEC);
            if unlocked < 0 || program < 0 {
                return Err(failed(&io::Error::last_os_error()));
            }
            File::from_raw_fd(program)
        };
        Ok((Terminal(own), program))
    }

    /// Its number among the container's.
    fn number(&self) -> io::Result<libc::c_uint> {
        let mut number = 0;
        // SAFETY: the pointer is for the time of the call.
        match unsafe { libc::ioctl(self.0.as_raw_fd(), libc::TIOCGPTN, &raw mut number) } {
            0 => Ok(number),
            _ => Err(io::Error::last_os_error()),
        }
    }

    /// Gives it the sizes that are told, in lines `COLUMNS ROWS`, until there are no more.
    pub fn follow(&self, sizes: File) {
        for line in BufReader::new(sizes).lines().map_while(Result::ok) {
            let size =
                line.split_once(' ').and_then(|(columns, rows)| Some((columns.parse().ok()?, rows.parse().ok()?)));
            if let Some((columns, rows)) = size {
                self.resize(columns, rows);
            }
        }
    }

    fn resize(&self, columns: u16, rows: u16) {
        let size = libc::winsize { ws_row: rows, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 };
        // SAFETY: the pointer is for the time of the call.
        unsafe { libc::ioctl(self.0.as_raw_fd(), libc::TIOCSWINSZ, &raw const size) };
    }

    /// Blocks further writes of the programs, so that all that they have written can be read.
    fn stop_output(&self) {
        let flags = libc::O_RDWR | libc::O_NOCTTY | libc::O_CLOEXEC;
        // SAFETY: no pointers, and the new descriptor is closed at once. If it is -1, both calls only fail.
        unsafe {
            let program = libc::ioctl(self.0.as_raw_fd(), libc::TIOCGPTPEER, flags);
            libc::tcflow(program, libc::TCOOFF);
            libc::close(program);
        }
    }

    /// Copies stdin to the terminal, and what it shows to stdout.
    pub fn show(&self) -> Shown {
        self.show_while(|| true)
    }

    /// The same, but it ends soon after the last writer of stdin has gone, which only `stdinOnce` causes. Closing the
    /// terminal then hangs it up.
    fn show_until_input_ends(&self) -> Shown {
        let terminal = Terminal(self.0.try_clone().expect("a process may open some files"));
        // Not descriptor 0 itself, which is closed at the end of any input.
        let input = io::stdin().as_fd().try_clone_to_owned().expect("a process may open some files");
        let mut input_ended: Option<Instant> = None;
        self.show_while(move || {
            let screen = libc::pollfd { fd: terminal.0.as_raw_fd(), events: libc::POLLIN, revents: 0 };
            if input_ended.is_none() {
                // Only POLLHUP, which a pipe reports even if it has unread data, and /dev/null never.
                let mut both = [screen, libc::pollfd { fd: input.as_raw_fd(), events: 0, revents: 0 }];
                poll(&mut both, -1);
                input_ended = (both[1].revents != 0).then(Instant::now);
            }
            let Some(since) = input_ended else { return true };
            if since.elapsed() > HANG_UP_MAX {
                terminal.stop_output();
            }
            poll(&mut [screen], QUIET_MS)
        })
    }

    /// `has_more` is called before each read of the terminal.
    fn show_while(&self, mut has_more: impl FnMut() -> bool + Send + 'static) -> Shown {
        let side = || self.0.try_clone().expect("a process may open some files");
        let (mut keys, mut screen) = (side(), side());
        // SAFETY: nothing else in this program uses stdin and stdout.
        let (mut stdin, mut stdout) = unsafe { (File::from_raw_fd(0), File::from_raw_fd(1)) };
        thread::spawn(move || io::copy(&mut stdin, &mut keys));
        let is_writing = Arc::new(AtomicBool::new(false));
        let writing = is_writing.clone();
        let copying = thread::spawn(move || {
            let mut bytes = [0; 16 << 10];
            // An error is the end: no program has the terminal open any more.
            while has_more()
                && let Ok(length @ 1..) = screen.read(&mut bytes)
            {
                writing.store(true, Ordering::Relaxed);
                if stdout.write_all(&bytes[..length]).is_err() {
                    break;
                }
                writing.store(false, Ordering::Relaxed);
            }
        });
        Shown { copying, is_writing }
    }
}

/// Whether any of the descriptors has become ready in time.
fn poll(descriptors: &mut [libc::pollfd], timeout_ms: libc::c_int) -> bool {
    loop {
        // SAFETY: the pointer and the length are those of the slice.
        let ready = unsafe { libc::poll(descriptors.as_mut_ptr(), descriptors.len() as libc::nfds_t, timeout_ms) };
        if ready >= 0 || io::Error::last_os_error().kind() != io::ErrorKind::Interrupted {
            return ready > 0;
        }
    }
}

/// A terminal that is being shown.
pub struct Shown {
    copying: JoinHandle<()>,
    is_writing: Arc<AtomicBool>,
}

impl Shown {
    /// Waits until all is shown that the command has written. Who it left behind may have the terminal open, and is not waited for.
    pub fn finish(self) {
        let mut still = 0;
        while !self.copying.is_finished() && still < STILL {
            thread::sleep(LOOK_AFTER);
            still = if self.is_writing.load(Ordering::Relaxed) { 0 } else { still + 1 };
        }
    }
}

/// Opens the terminal of a new container and attends it in a process of its own. `dir/size` is a FIFO for its sizes.
pub fn attend(dir: &Path, pid: i32, user: u32, mut socket: UnixStream, others: &[RawFd]) -> Result<(), String> {
    let failed = |error: io::Error| format!("cannot set up a terminal: {error}");
    // The first process is not dumpable yet, so a rootless agent cannot open its `/proc/PID/root`.
    let root = shim::socket::receive(&socket, &mut [0]).map_err(failed)?.1.pop();
    let root =
        root.ok_or_else(|| format!("cannot set up a terminal: process {pid} did not send its root directory"))?;
    let (terminal, program) = Terminal::open_in(root)?;
    own_stream(program.as_raw_fd(), user);
    writeln!(socket, "{}", terminal.number().map_err(failed)?).map_err(failed)?;
    // Until the first process has opened it: one that nobody has open has ended.
    io::copy(&mut socket, &mut io::sink()).map_err(failed)?;
    drop(program);
    // Before the container starts, because the agent cannot open a FIFO without a reader. For writing too, so that it has no end.
    let sizes = File::options().read(true).write(true).open(dir.join("size"));
    // SAFETY: this program has one thread, so the child may do anything.
    match unsafe { libc::fork() } {
        -1 => Err(failed(io::Error::last_os_error())),
        0 => {
            // The shim reads them to their end.
            // SAFETY: nothing in this process uses them any more.
            others.iter().for_each(|descriptor| drop(unsafe { OwnedFd::from_raw_fd(*descriptor) }));
            let shown = terminal.show_until_input_ends();
            if let Ok(sizes) = sizes {
                thread::spawn(move || terminal.follow(sizes));
            }
            // The exit closes the terminal, which hangs it up.
            let _ = shown.copying.join();
            std::process::exit(0)
        }
        _ => Ok(()),
    }
}

/// Makes the terminal whose number is told the one of this process.
pub fn take(socket: RawFd) -> io::Result<()> {
    // SAFETY: it was inherited for this, and nothing else in this process uses it.
    let mut socket = BufReader::new(unsafe { UnixStream::from_raw_fd(socket) });
    let root = File::options().read(true).custom_flags(libc::O_PATH).open("/")?;
    shim::socket::send(socket.get_ref(), &[0], &[root.as_raw_fd()])?;
    let mut number = String::new();
    socket.read_line(&mut number)?;
    let terminal = File::options().read(true).write(true).open(format!("/dev/pts/{}", number.trim()))?;
    for stream in 0..3 {
        // SAFETY: both are descriptors of this process.
        if unsafe { libc::dup2(terminal.as_raw_fd(), stream) } < 0 {
            return Err(io::Error::last_os_error());
        }
    }
    // SAFETY: no pointers.
    match unsafe { libc::ioctl(0, libc::TIOCSCTTY, 0) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Gives a pipe or terminal to the command's user. Otherwise `echo > /dev/stderr` fails for all but root. Other files (`/dev/null`)
/// belong to the node.
///
/// A pipe is also opened to all users, because entrypoints often switch to another one. Only a process that may trace the
/// container's processes has a path to it.
pub fn own_stream(stream: RawFd, user: u32) {
    // SAFETY: an all-zero stat is valid, and the pointer is for the time of the call.
    unsafe {
        let mut stat: libc::stat = std::mem::zeroed();
        let is_pipe = libc::fstat(stream, &raw mut stat) == 0 && stat.st_mode & libc::S_IFMT == libc::S_IFIFO;
        if is_pipe || libc::isatty(stream) == 1 {
            libc::fchown(stream, user, libc::gid_t::MAX);
        }
        if is_pipe {
            libc::fchmod(stream, 0o666);
        }
    }
}
