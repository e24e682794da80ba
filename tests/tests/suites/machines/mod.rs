//! Machines whose address, host name or clock changes, and data directories that root works on.

mod addresses;
mod clocks;
mod owners;

use std::path::{Path, PathBuf};
use std::process::Command;

use tests::process::{Ran, assert_has, text};

const SIMULATED: [&str; 2] = ["--runtime", "simulated"];
const ANY_PORTS: [&str; 4] = ["--listen-api", "127.0.0.1:0", "--listen-client", "127.0.0.1:0"];

/// A library to preload, which shifts the wall clock of a process by `CLOCK_SHIFT` seconds.
fn clock_shift(folder: &Path) -> PathBuf {
    let source = folder.join("clock.c");
    let text = r#"
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdlib.h>
#include <time.h>
int clock_gettime(clockid_t id, struct timespec *at) {
    static int (*real)(clockid_t, struct timespec *);
    if (!real) real = (int (*)(clockid_t, struct timespec *))dlsym(RTLD_NEXT, "clock_gettime");
    int code = real(id, at);
    const char *shift = id == CLOCK_REALTIME ? getenv("CLOCK_SHIFT") : NULL;
    if (shift) at->tv_sec += atol(shift);
    return code;
}
"#;
    std::fs::write(&source, text).unwrap();
    let library = folder.join("clock.so");
    Ran::run(Command::new("cc").args(["-shared", "-fPIC", "-O1", "-o"]).arg(&library).arg(&source).arg("-ldl")).ok();
    library
}
