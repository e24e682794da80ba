//! Starts, signals and awaits other simulated processes.

use libc::{c_char, c_int, c_void, pid_t};

use crate::protocol::Call;
use crate::real::abort;
use crate::{files, kernel};

interpose! {
    fn posix_spawnp(
        pid: *mut pid_t,
        file: *const c_char,
        actions: *const c_void,
        attributes: *const c_void,
        arguments: *const c_void,
        environment: *const c_void,
    ) -> c_int {
        let result = real::posix_spawnp(pid, file, actions, attributes, arguments, environment);
        if result == 0 {
            kernel::call(Call::Spawned { pid: *pid });
        }
        result
    }

    fn fork() -> pid_t {
        abort("fork is not simulated; start the process without pre_exec, another user or another PATH")
    }

    fn kill(pid: pid_t, signal: c_int) -> c_int {
        if pid <= 0 {
            abort("signals to process groups are not simulated");
        }
        if signal != 0 {
            kernel::call(Call::Kill { pid, signal });
        }
        real::kill(pid, 0)
    }

    fn waitpid(pid: pid_t, status: *mut c_int, options: c_int) -> pid_t {
        if options & libc::WNOHANG == 0 {
            let fd = raw!(SYS_pidfd_open, pid) as c_int;
            if fd >= 0 {
                files::wait(fd, libc::POLLIN);
                libc::close(fd);
            }
        }
        real::waitpid(pid, status, options)
    }
}
