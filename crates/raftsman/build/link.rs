//! Linker options of the executable.

use std::path::PathBuf;

use crate::{cargo_var, find_library};

/// RocksDB's crate asks for `-lstdc++`. The linker takes the first directory that has the library in any form, so a
/// directory with only the archive makes it link statically.
pub fn static_libstdcxx() {
    let Some(archive) = find_library("libstdc++.a") else {
        println!("cargo::warning=libstdc++.a is missing: the executable will need the shared libstdc++");
        return;
    };
    let directory = PathBuf::from(cargo_var("OUT_DIR"));
    std::fs::copy(&archive, directory.join("libstdc++.a"))
        .unwrap_or_else(|error| panic!("cannot copy {}: {error}", archive.display()));
    println!("cargo::rustc-link-search=native={}", directory.display());
}

/// Keeps one copy of functions with the same code. Rust links with lld on x86-64; the system's linker, which it uses
/// elsewhere, may lack the option.
pub fn fold_identical_functions() {
    if cargo_var("PROFILE") == "release" && cargo_var("TARGET") == "x86_64-unknown-linux-gnu" {
        println!("cargo::rustc-link-arg-bins=-Wl,--icf=all");
    }
}

/// Redirects `std::random_device` to its replacement in `src/glibc.rs`.
pub fn wrap_random_device() {
    println!("cargo::rustc-link-arg=-Wl,--wrap=_ZNSt13random_device9_M_getvalEv");
}

/// Relocating the unoptimized executable takes half the time of a short command, and the tests run thousands. Releases
/// stay position-independent.
pub fn fixed_address_for_development() {
    if cargo_var("PROFILE") == "debug" && cargo_var("TARGET") == "x86_64-unknown-linux-gnu" {
        println!("cargo::rustc-link-arg-bin=raftsman=-no-pie");
    }
}
