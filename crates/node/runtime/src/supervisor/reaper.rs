//! The container's first process: signalled, and reaped when it ends. If it is the first of a PID namespace, the kernel kills all
//! other processes of the container with it, and lets it be reaped when none of them is left.

/// How the container's first process ended.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Ended {
    /// Exit code, or 128 + signal.
    pub code: i32,
    /// 0: it left by itself.
    pub signal: i32,
    /// Its CPU time, with that of the descendants that were waited for.
    pub cpu_ns: u64,
    /// The peak resident size of the largest of these processes.
    pub resident_bytes: u64,
}

/// Takes every child that has ended; says how the first process did, where it was among them.
pub fn reap(first_pid: i32) -> Option<Ended> {
    let mut first = None;
    loop {
        let mut status = 0;
        // SAFETY: an all-zero rusage is valid.
        let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
        // SAFETY: `status` and `usage` take the result.
        match unsafe { libc::wait4(-1, &mut status, libc::WNOHANG, &mut usage) } {
            0 | -1 => return first,
            pid if pid == first_pid => first = Some(ended(status, &usage)),
            // It helped to make the container.
            _ => {}
        }
    }
}

fn ended(status: i32, usage: &libc::rusage) -> Ended {
    let signal = if libc::WIFSIGNALED(status) { libc::WTERMSIG(status) } else { 0 };
    let code = if signal > 0 { 128 + signal } else { libc::WEXITSTATUS(status) };
    let ns = |time: libc::timeval| time.tv_sec.unsigned_abs() * 1_000_000_000 + time.tv_usec.unsigned_abs() * 1000;
    let resident_bytes = usage.ru_maxrss.unsigned_abs() * 1024;
    Ended { code, signal, cpu_ns: ns(usage.ru_utime) + ns(usage.ru_stime), resident_bytes }
}

/// Kills the init process, and waits until the kernel has ended all others of its PID namespace. The first process must have been reaped.
pub fn end_namespace(init_pid: i32) {
    // SAFETY: a null status is allowed. The PID of a child that has not been reaped cannot be reused.
    unsafe {
        if libc::waitpid(init_pid, std::ptr::null_mut(), libc::WNOHANG) == 0 {
            libc::kill(init_pid, libc::SIGKILL);
            // With `CLONE_PARENT`, the program may have given the shim further children, and init ends only after they are reaped.
            while ![init_pid, -1].contains(&libc::waitpid(-1, std::ptr::null_mut(), libc::__WALL)) {}
        }
    }
}

/// Signals the first process, which must not have been reaped.
pub fn signal(first_pid: i32, signal: i32) {
    // SAFETY: no pointers.
    unsafe { libc::kill(first_pid, signal) };
}
