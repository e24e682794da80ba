//! Becomes the container's program. What can't be run is told in the words and exit codes of other container runtimes.

use std::ffi::CString;
use std::io;

use libcontainer::oci_spec::runtime::Spec;

/// Why the program could not be run.
#[derive(Debug, PartialEq)]
pub struct CannotRun {
    /// 127: no such program; 126: not executable; 128: anything else.
    pub code: i32,
    pub message: String,
}

const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Whether the container has no program. Such a one holds the namespaces of its Pod.
pub fn is_none(spec: &Spec) -> bool {
    spec.process().as_ref().and_then(|process| process.args().as_ref()).is_none_or(Vec::is_empty)
}

/// The kernel gives the first process of a namespace all those whose parents have ended, and takes them off the process table itself when
/// it hears that nobody asks for them.
pub fn wait_for_ever(is_rootless: bool) -> ! {
    // SAFETY: both values are valid for the signal, and the name is a C string. Containers of the Pod see it.
    unsafe {
        libc::signal(libc::SIGCHLD, libc::SIG_IGN);
        libc::prctl(libc::PR_SET_NAME, c"holder".as_ptr());
    }
    if is_rootless {
        // An agent that is not root could not open its namespaces otherwise.
        // SAFETY: no pointers.
        unsafe { libc::prctl(libc::PR_SET_DUMPABLE, 1) };
    }
    // What makes containers has the node's processes open. A program would lose that when it begins; this process never begins one, and
    // containers of the Pod that may trace others can look into it. Last of all, for now the shim hears that the container has begun.
    // SAFETY: no pointers, and nothing here uses a descriptor any more.
    unsafe { libc::syscall(libc::SYS_close_range, 3_u32, u32::MAX, 0_u32) };
    loop {
        // SAFETY: it takes nothing.
        unsafe { libc::pause() };
    }
}

/// Looks the program up in the container's own PATH and becomes it. Returns only on failure.
pub fn become_program(spec: &Spec) -> CannotRun {
    let process = spec.process().as_ref();
    let args = process.and_then(|process| process.args().clone()).unwrap_or_default();
    let env = process.and_then(|process| process.env().clone()).unwrap_or_default();
    let name = args.first().map_or("", String::as_str);
    let (Some(arg_strings), Some(env_strings)) = (c_strings(&args), c_strings(&env)) else {
        return CannotRun { code: 128, message: "an argument or environment variable contains a NUL byte".to_owned() };
    };
    reset_signals();
    let exec_at = |path: &str| exec_at(path, &arg_strings, &env_strings);
    if name.contains('/') {
        let error = exec_at(name);
        let message = match error.raw_os_error() {
            Some(libc::ENOENT) => format!("exec: {name:?}: stat {name}: no such file or directory"),
            _ => format!("exec: {name:?}: {}", reason(&error)),
        };
        return CannotRun { code: code_of(&error), message };
    }
    let mut found_but = None;
    let path = env.iter().rev().find_map(|variable| variable.strip_prefix("PATH=")).unwrap_or(DEFAULT_PATH);
    for folder in path.split(':') {
        let error = exec_at(&format!("{}/{name}", if folder.is_empty() { "." } else { folder }));
        if !matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ENOTDIR)) {
            found_but.get_or_insert(error);
        }
    }
    match found_but {
        Some(error) => CannotRun { code: code_of(&error), message: format!("exec: {name:?}: {}", reason(&error)) },
        None => CannotRun { code: 127, message: format!("exec: {name:?}: executable file not found in $PATH") },
    }
}

fn c_strings(texts: &[String]) -> Option<Vec<CString>> {
    texts.iter().map(|text| CString::new(text.as_str()).ok()).collect()
}

/// The shim blocks and ignores some signals, Rust ignores one, and whoever started the agent may have ignored others. A program inherits
/// none of that: few know that they would have to undo it, and the others would never hear that they are to end.
fn reset_signals() {
    for signal in 1..=libc::SIGRTMAX() {
        // The C library refuses to reset its two internal signals, although its `posix_spawn` leaves them ignored.
        // SAFETY: zeros are the kernel's `sigaction` for SIG_DFL, and its signal set has 8 bytes. It refuses SIGKILL and SIGSTOP.
        unsafe { libc::syscall(libc::SYS_rt_sigaction, signal, [0_u64; 4].as_ptr(), 0_usize, 8_usize) };
    }
    // SAFETY: the set is made empty before it is used.
    unsafe {
        let mut none: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&mut none);
        libc::sigprocmask(libc::SIG_SETMASK, &none, std::ptr::null_mut());
    }
}

/// Returns only when the kernel refuses.
fn exec_at(path: &str, args: &[CString], env: &[CString]) -> io::Error {
    let pointers = |strings: &[CString]| {
        let mut list: Vec<*const libc::c_char> = strings.iter().map(|text| text.as_ptr()).collect();
        list.push(std::ptr::null());
        list
    };
    let Ok(path) = CString::new(path) else { return io::ErrorKind::InvalidInput.into() };
    let (args, env) = (pointers(args), pointers(env));
    // SAFETY: both lists are NULL-terminated and outlive the call.
    unsafe { libc::execve(path.as_ptr(), args.as_ptr(), env.as_ptr()) };
    io::Error::last_os_error()
}

/// The shells' convention, which container engines follow.
fn code_of(error: &io::Error) -> i32 {
    match error.raw_os_error() {
        Some(libc::ENOENT | libc::ENOTDIR) => 127,
        Some(libc::EACCES | libc::ENOEXEC | libc::EISDIR | libc::EPERM) => 126,
        _ => 128,
    }
}

/// The system's words for an error, as other runtimes print them: lower case, without the number.
fn reason(error: &io::Error) -> String {
    let text = error.to_string();
    text.split(" (os error").next().unwrap_or(&text).to_lowercase()
}
