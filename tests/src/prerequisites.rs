//! What a test needs of the machine. Without it the test fails, and names the need as `scripts/needs.sh` does. `make test`
//! counts such a test as left out, if its own check agrees that the need is not met.

use std::io;
use std::path::Path;
use std::process::{Child, Command};

/// Ends the test, because `need` is not met.
#[track_caller]
pub fn missing(need: &str, advice: &str) -> ! {
    // A record for scripts/runner/report.py. libtest assigns it to the test, also from the test's other threads.
    println!("\nRAFTSMAN_MISSING={need}");
    panic!("{advice}");
}

/// Root in a user namespace counts, as in a simulation.
#[track_caller]
pub fn require_root() {
    // SAFETY: geteuid(2) takes no argument and cannot fail.
    if unsafe { libc::geteuid() } != 0 {
        missing("root", "this test needs root");
    }
}

#[track_caller]
pub fn require_program(name: &str) {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut directories = std::env::split_paths(&path).chain(["/usr/sbin".into()]);
    if !directories.any(|directory| directory.join(name).is_file()) {
        missing(name, &format!("{name} is missing; run scripts/needs.sh programs {name}"));
    }
}

/// Starts a command, whose program is a prerequisite.
#[track_caller]
pub fn spawn(command: &mut Command) -> Child {
    match command.spawn() {
        Ok(child) => child,
        Err(error) => {
            let name = Path::new(command.get_program()).file_name().unwrap_or_default();
            if error.kind() == io::ErrorKind::NotFound {
                missing(&name.to_string_lossy(), &format!("{command:?}: {error}; run scripts/needs.sh test"));
            }
            panic!("{command:?}: {error}");
        }
    }
}
