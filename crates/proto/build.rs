//! Compiles everything under `proto/`: Rust types and gRPC services by prost and tonic, the descriptor set for
//! reflection, and (build/json.rs) the JSON code and the schema table of the kinds. No system protoc is needed.

#[path = "build/codec.rs"]
mod codec;
#[path = "build/descriptor.rs"]
mod descriptor;
#[path = "build/json.rs"]
mod json;
#[path = "build/schema.rs"]
mod schema;
#[path = "build/unary.rs"]
mod unary;

use prost::Message;
use std::path::{Path, PathBuf};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    // Asked at run time: checkouts that share a target folder may share this compiled script, too.
    let root = PathBuf::from(std::env::var("CARGO_MANIFEST_DIR")?).join("../../proto");
    // An absolute path would make every other checkout run this script, and compile all that depends on it.
    println!("cargo:rerun-if-changed=../../proto");
    println!("cargo:rerun-if-changed=build");
    let out = PathBuf::from(std::env::var("OUT_DIR")?);

    let mut files = Vec::new();
    find_protos(&root, &mut files)?;
    files.sort();

    let mut compiler = protox::Compiler::new([&root])?;
    compiler.include_source_info(true).include_imports(true);
    compiler.open_files(&files)?;
    let pool = compiler.descriptor_pool();
    let encoded = compiler.encode_file_descriptor_set();
    std::fs::write(out.join("descriptors.bin"), &encoded)?;

    // Rust names differ from JSON names in a few fields (`podIPs`), so the types come from a renamed copy.
    let mut set = prost_types::FileDescriptorSet::decode(encoded.as_slice())?;
    descriptor::rename(&mut set);
    let mut config = prost_build_config();
    config.out_dir(&out);
    tonic_prost_build::configure()
        // Clients are made from a Channel; a generated `connect` would clash with AgentService/Connect.
        .build_transport(false)
        .include_file("modules.rs")
        .compile_fds_with_config(set, config)?;

    unary::redirect(&pool, &out)?;
    std::fs::write(out.join("codec.rs"), codec::generate(&pool, &out)?)?;
    std::fs::write(out.join("json.rs"), json::generate(&pool))?;
    std::fs::write(out.join("schema.rs"), schema::generate(&pool))?;
    Ok(())
}

fn prost_build_config() -> tonic_prost_build::Config {
    let mut config = tonic_prost_build::Config::new();
    config.btree_map(["."]);
    // Few containers have these, and together they are three quarters of the struct, which is moved with every Pod and Job.
    for field in ["lifecycle", "livenessProbe", "readinessProbe", "securityContext", "startupProbe"] {
        config.boxed(format!(".k8s.io.api.core.v1.Container.{field}"));
    }
    // A Commit has hundreds of objects. Without this each write would have the size of the largest kind, 3 kB, and be moved with it.
    config.boxed(".raftsman.v1.Object");
    // Store traffic is handed on, not copied.
    config.bytes([".mvccpb", ".etcdserverpb", ".v3lockpb", ".v3electionpb", ".raftsman.store.v1"]);
    config
}

fn find_protos(dir: &Path, files: &mut Vec<PathBuf>) -> std::io::Result<()> {
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            find_protos(&path, files)?;
        } else if path.extension().is_some_and(|e| e == "proto") {
            files.push(path);
        }
    }
    Ok(())
}
