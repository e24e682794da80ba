//! Gives every simulation the same environment: process IDs, host name, paths, memory layout, variables and one CPU.

use std::ffi::{CStr, OsStr};
use std::os::fd::AsRawFd;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Command, ExitStatus};
use std::{fs, io};

use socket2::{Domain, Socket, Type};

use crate::os::{self, check, context};

/// A private tmpfs is mounted here.
pub const TEMP_DIR: &str = "/dev/shm";

/// Runs `init` as the first process of new namespaces, and returns its exit code in both processes. When it ends, Linux ends all
/// its descendants and frees their files.
pub fn run(init: impl FnOnce() -> io::Result<u8>) -> io::Result<u8> {
    let _slot = pin_to_a_cpu()?;
    unshare().map_err(context(
        "cannot create namespaces; run as root (in Docker, with --privileged), or allow unprivileged user namespaces",
    ))?;
    // SAFETY: this process has one thread, and the status outlives the call.
    unsafe {
        check(libc::personality(libc::ADDR_NO_RANDOMIZE as _)).map_err(context("cannot turn ASLR off"))?;
        let (child, mut status) = (check(libc::fork())?, 0);
        libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL);
        if child != 0 {
            check(libc::waitpid(child, &mut status, 0))?;
            return Ok(os::exit_code(ExitStatus::from_raw(status)));
        }
    }
    set_up().map_err(context("cannot set up the namespaces"))?;
    init()
}

/// Only one thread runs at a time, and switching is much faster on one CPU. Simulations that run side by side hold different
/// slots, and so spread over the CPUs.
fn pin_to_a_cpu() -> io::Result<Socket> {
    let take = |slot| Some((slot, os::bind(Type::STREAM, format!("raftsman-sim-{slot}").as_bytes()).ok()?));
    let (slot, held) = (0..4096).find_map(take).ok_or(io::Error::other("too many simulations are running"))?;
    // SAFETY: zeros are a valid set, and it outlives the calls.
    unsafe {
        let mut set: libc::cpu_set_t = std::mem::zeroed();
        check(libc::sched_getaffinity(0, size_of_val(&set), &mut set))?;
        let allowed: Vec<usize> = (0..libc::CPU_SETSIZE as usize).filter(|cpu| libc::CPU_ISSET(*cpu, &set)).collect();
        libc::CPU_ZERO(&mut set);
        libc::CPU_SET(allowed[slot % allowed.len()], &mut set);
        check(libc::sched_setaffinity(0, size_of_val(&set), &set))?;
        // A woken thread then does not preempt the one that is about to wait anyway.
        libc::sched_setscheduler(0, libc::SCHED_BATCH, &libc::sched_param { sched_priority: 0 });
    }
    Ok(held)
}

fn unshare() -> io::Result<()> {
    // SAFETY: these calls take only numbers.
    unsafe {
        let (uid, gid) = (libc::geteuid(), libc::getegid());
        if uid != 0 {
            check(libc::unshare(libc::CLONE_NEWUSER))?;
            fs::write("/proc/self/setgroups", "deny")?;
            fs::write("/proc/self/uid_map", format!("0 {uid} 1"))?;
            fs::write("/proc/self/gid_map", format!("0 {gid} 1"))?;
        }
        check(libc::unshare(libc::CLONE_NEWNS | libc::CLONE_NEWPID | libc::CLONE_NEWNET | libc::CLONE_NEWUTS)).map(drop)
    }
}

fn mount(kind: &CStr, target: &str, flags: u64, options: &CStr) -> io::Result<()> {
    let path = std::ffi::CString::new(target)?;
    // SAFETY: all strings end with NUL.
    let result = unsafe { libc::mount(kind.as_ptr(), path.as_ptr(), kind.as_ptr(), flags, options.as_ptr().cast()) };
    check(result).map(drop).map_err(context(target))
}

fn set_up() -> io::Result<()> {
    mount(c"none", "/", libc::MS_REC | libc::MS_PRIVATE, c"")?;
    mount(c"proc", "/proc", libc::MS_NOSUID | libc::MS_NODEV | libc::MS_NOEXEC, c"")?;
    // Without the host's time zones, the bundled ones apply.
    for directory in [TEMP_DIR, "/usr/share/zoneinfo", "/sys"] {
        if directory == TEMP_DIR || Path::new(directory).is_dir() {
            mount(c"tmpfs", directory, 0, c"size=16g,nr_inodes=1m")?;
        }
    }
    let (name, socket) = (c"simulation", Socket::new(Domain::IPV4, Type::DGRAM, None)?);
    // SAFETY: zeros are a valid request and limit, and all pointers outlive the calls.
    unsafe {
        check(libc::sethostname(name.as_ptr(), name.count_bytes()))?;
        let mut loopback: libc::ifreq = std::mem::zeroed();
        loopback.ifr_name[..2].copy_from_slice(&[b'l' as _, b'o' as _]);
        loopback.ifr_ifru.ifru_flags = libc::IFF_UP as _;
        check(libc::ioctl(socket.as_raw_fd(), libc::SIOCSIFFLAGS, &loopback))?;
        // A failpoint aborts.
        check(libc::setrlimit(libc::RLIMIT_CORE, &std::mem::zeroed()))?;
        check(libc::setrlimit(libc::RLIMIT_NOFILE, &libc::rlimit { rlim_cur: 4096, rlim_max: 4096 }))?;
        // It moves the memory mappings.
        check(libc::setrlimit(libc::RLIMIT_STACK, &libc::rlimit { rlim_cur: 8 << 20, rlim_max: 8 << 20 }))?;
        // Descriptors that the caller has leaked would shift the numbers of all others.
        libc::syscall(libc::SYS_close_range, 3, u32::MAX, libc::CLOSE_RANGE_CLOEXEC);
    }
    Ok(())
}

/// The command of the first simulated process.
pub fn command(seed: u64, program: &OsStr) -> io::Result<Command> {
    let library = std::env::current_exe()?.with_file_name("deps/libsim_preload.so");
    fs::metadata(&library).map_err(context(library.display()))?;
    // Numbers set how many rounds a test runs, and the script rejects a mistyped one.
    // Other settings could point a daemon at real directories.
    let is_passed = |name: &str, value: &str| {
        matches!(name, "RAFTSMAN_BIN" | "RUST_LOG" | "RUST_BACKTRACE")
            || (name.starts_with("RAFTSMAN_")
                && value.starts_with(|c: char| c.is_ascii_digit())
                && value.chars().all(char::is_alphanumeric))
    };
    let mut command = Command::new(program);
    command
        .env_clear()
        .envs(std::env::vars_os().filter(|(name, value)| is_passed(&name.to_string_lossy(), &value.to_string_lossy())));
    command.env("LD_PRELOAD", library).env("RAFTSMAN_SEED", seed.to_string());
    command.envs([("RAFTSMAN_SIMULATED", "1"), ("TMPDIR", TEMP_DIR), ("HOME", TEMP_DIR), ("TZ", "UTC0")]);
    // jemalloc would start its thread before the library has loaded.
    command.env("MALLOC_CONF", "background_thread:false,dirty_decay_ms:-1,narenas:1");
    Ok(command)
}
