//! Makes `raftsman` one self-contained executable. `docs/internals/packaging.md` explains the design.

mod embedded;
mod link;

use std::path::PathBuf;
use std::process::Command;

fn main() {
    if !cfg!(feature = "full") {
        println!("cargo::rerun-if-changed=build");
        return;
    }
    embedded::build();
    link::static_libstdcxx();
    link::wrap_random_device();
    link::fold_identical_functions();
    link::fixed_address_for_development();
}

/// A variable that Cargo sets for every build script.
fn cargo_var(name: &str) -> String {
    std::env::var(name).unwrap_or_else(|error| panic!("{name}: {error}"))
}

/// The path of a static library, if the linker has it.
fn find_library(file: &str) -> Option<PathBuf> {
    let linker = std::env::var_os("RUSTC_LINKER").unwrap_or_else(|| "cc".into());
    let output = Command::new(linker).arg(format!("-print-file-name={file}")).output().ok()?;
    // For a library that it does not find, the linker prints the bare name.
    let path = PathBuf::from(String::from_utf8(output.stdout).ok()?.trim());
    (path.is_absolute() && path.is_file()).then_some(path)
}
