//! Compresses the files of `dist/` and writes the table that `lib.rs` includes. It needs no Node: `dist/` is committed.

use std::collections::BTreeMap;
use std::error::Error;
use std::io::Write;
use std::path::{Path, PathBuf};

use flate2::Compression;
use flate2::write::GzEncoder;
use sha2::{Digest, Sha256};

/// Stands for the build ID in `index.html`.
const PLACEHOLDER: &str = "__BUILD__";

fn main() -> Result<(), Box<dyn Error>> {
    // Read at run time, because checkouts that share a target directory may share this compiled script.
    let dist = PathBuf::from(std::env::var("CARGO_MANIFEST_DIR")?).join("dist");
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    println!("cargo:rerun-if-changed=dist");

    let files = read(&dist)?;
    let mut hash = Sha256::new();
    for (name, content) in &files {
        hash.update(format!("{name} {}\n", content.len()));
        hash.update(content);
    }
    let build = format!("{:.16x}", hash.finalize());

    let mut table = String::from("&[\n");
    for (index, (name, mut content)) in files.into_iter().enumerate() {
        if name == "index.html" {
            content = String::from_utf8(content)?.replace(PLACEHOLDER, &build).into_bytes();
        }
        let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
        encoder.write_all(&content)?;
        std::fs::write(out.join(format!("{index}.gz")), encoder.finish()?)?;
        table += &format!("    ({name:?}, include_bytes!(concat!(env!(\"OUT_DIR\"), \"/{index}.gz\"))),\n");
    }
    std::fs::write(out.join("files.rs"), table + "]\n")?;
    println!("cargo:rustc-env=CONSOLE_BUILD={build}");
    Ok(())
}

/// The content of each file, by its relative path.
fn read(dist: &Path) -> Result<BTreeMap<String, Vec<u8>>, Box<dyn Error>> {
    let mut files = BTreeMap::new();
    for entry in walkdir::WalkDir::new(dist) {
        let entry = entry?;
        if entry.file_type().is_file() {
            files.insert(entry.path().strip_prefix(dist)?.display().to_string(), std::fs::read(entry.path())?);
        }
    }
    Ok(files)
}
