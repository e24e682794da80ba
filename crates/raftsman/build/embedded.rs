//! Builds the runtime, which `src/embedded.rs` embeds.
//!
//! Stable Cargo cannot depend on another package's binary, so this runs Cargo a second time.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::{cargo_var, find_library};

/// What the helpers are built from, relative to this package.
const INPUTS: [&str; 7] = [
    "../libraries/atomic_file",
    "../libraries/file_tree",
    "../node/shim",
    "../node/runtime",
    "../../patches",
    "../../Cargo.toml",
    "../../Cargo.lock",
];

/// Sets `RAFTSMAN_HELPERS`, for the compilation of this package, to the directory that has the binary.
pub fn build() {
    for input in INPUTS {
        println!("cargo::rerun-if-changed={input}");
    }
    let (target, profile, directory) = (cargo_var("TARGET"), profile(), target_directory());
    let mut flags = vec!["-Cstrip=symbols".to_owned()];
    flags.extend(cargo_var("CARGO_ENCODED_RUSTFLAGS").split_terminator('\x1f').map(str::to_owned));

    let mut cargo = Command::new(cargo_var("CARGO"));
    cargo.args(["build", "--locked", "--bins", "--package=runtime", "--target", &target]);
    if profile != "debug" {
        cargo.args(["--profile", &profile]);
    }
    // The outer Cargo holds the locks of its own directories.
    cargo.env("CARGO_TARGET_DIR", &directory).env("CARGO_BUILD_BUILD_DIR", &directory);
    // Under `cargo clippy` this names the linter.
    cargo.env_remove("RUSTC_WORKSPACE_WRAPPER");
    // Shared libraries would slow every fork, and the image `raftsman.io/tools` has none.
    match (find_library("libc.a"), find_library("libseccomp.a").as_deref().and_then(Path::parent)) {
        (Some(_), Some(seccomp)) => {
            flags.push("-Ctarget-feature=+crt-static".to_owned());
            cargo.env("LIBSECCOMP_LINK_TYPE", "static").env("LIBSECCOMP_LIB_PATH", seccomp);
        }
        _ => {
            println!("cargo::warning=libc.a or libseccomp.a is missing: nodes will need the shared libseccomp");
            cargo.env_remove("LIBSECCOMP_LINK_TYPE");
        }
    }
    cargo.env("CARGO_ENCODED_RUSTFLAGS", flags.join("\x1f"));
    // Cargo would read the inner build's stdout as instructions.
    let status = cargo.stdout(std::io::stderr()).status().unwrap_or_else(|error| panic!("cannot run cargo: {error}"));
    assert!(status.success(), "cannot build the runtime; is libseccomp's development package installed?");
    println!("cargo::rustc-env=RAFTSMAN_HELPERS={}", directory.join(target).join(profile).display());
}

/// The directory of the runtime's profile. `PROFILE` says only `debug` or `release`, also for profiles that inherit from those.
fn profile() -> String {
    let out = PathBuf::from(cargo_var("OUT_DIR"));
    let build = out.ancestors().find(|directory| directory.ends_with("build"));
    if build.is_some_and(|build| build.ends_with("dist/build")) { "dist".to_owned() } else { cargo_var("PROFILE") }
}

/// `helpers` beside the profile's directory. `OUT_DIR` itself differs between `build`, `test` and `clippy`, each of
/// which would then compile the helpers again.
fn target_directory() -> PathBuf {
    let out = PathBuf::from(cargo_var("OUT_DIR"));
    let top = out.ancestors().find(|directory| directory.ends_with("build")).and_then(|build| build.ancestors().nth(2));
    top.unwrap_or(&out).join("helpers")
}
