//! raftsman-runtime makes containers of the kernel's parts: namespaces, mounts, cgroups and filters of system calls. The fork
//! server and the shims that it forks keep running. Every other call does one thing and ends.
//!
//! It is a program of its own for two reasons. The kernel gives a new process only the thread that made it, so the maker must
//! have one thread. And a container could overwrite the program that it was made by, so the program runs from a copy of itself
//! that nobody can write; a small program is copied fast.

#![allow(clippy::disallowed_methods, reason = "`threads` would link tokio into this small executable")]

mod bpf;
mod copy;
mod create;
mod enosys;
mod exec;
mod files;
mod filter;
mod first;
mod fork_server;
mod forked;
mod groups;
mod hooks;
mod init;
mod mounts;
mod pivot;
mod process;
mod program;
mod root;
mod supervisor;
mod terminal;
mod tools;
mod unpack;
mod user;

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use file_tree::{Limits, Overwrite};

const USAGE: &str = "usage: raftsman-runtime fork-server PADDING (run by the agent)
       raftsman-runtime exec DIRECTORY LINE pipes|input|terminal COMMAND... (run by the agent)
       raftsman-runtime poststop DIRECTORY (run by the agent)
       raftsman-runtime check [DIRECTORY] (run by the agent)
       raftsman-runtime check-devices (run by the agent)
       raftsman-runtime filter < PROFILE (run by the agent)
       raftsman-runtime unpack DIRECTORY < LAYER (run by the agent)
       raftsman-runtime extract|extract-missing DIRECTORY UID GID [checkpoint] < TAR (run by the agent)
       raftsman-runtime pack DIRECTORY complete|checkpoint|content|partial|verbatim|snapshot|selection PATH... > TAR (run by the agent)
       raftsman-runtime scan DIRECTORY times|writers PATH (run by the agent)
       raftsman-runtime copy DIRECTORY checkpoint|verbatim files|any BYTES PATH... > FILE (run by the agent)
       raftsman-runtime hold (run by raftsman volume cp)
       raftsman-runtime tar-create PATH > TAR (run by raftsman volume cp)
       raftsman-runtime tar-extract DIRECTORY [--force] < TAR (run by raftsman volume cp)";

fn main() -> ExitCode {
    // What this program creates, and the programs in a container, must not depend on how the agent was started.
    nix::sys::stat::umask(nix::sys::stat::Mode::from_bits_truncate(0o022));
    let arguments: Vec<OsString> = std::env::args_os().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(|word| word.to_str().unwrap_or_default()).collect();
    let done = match words[..] {
        ["fork-server", _] => {
            sealed().and_then(|()| fork_server::serve().map_err(|error| error.to_string())).map(|()| 0)
        }
        // The agent asks before it takes Pods.
        ["check"] => user::check().map(|()| 0),
        ["check", dir] => user::become_root().and_then(|()| root::check(Path::new(dir))).map(|()| 0),
        ["check-devices"] => groups::check_device_filter().map(|()| 0).map_err(|error| error.to_string()),
        ["hook", stage, hook] => Ok(hooks::run(stage, hook)),
        ["poststop", dir] => hooks::poststop(Path::new(dir)),
        ["filter"] => {
            std::io::read_to_string(std::io::stdin()).map_err(|error| error.to_string()).and_then(|profile| {
                println!("{}", filter::work_out(&profile)?);
                Ok(0)
            })
        }
        ["unpack", dir] => unpack::unpack(Path::new(dir), std::io::stdin()).map(|digest| {
            println!("{digest}");
            0
        }),
        [verb @ ("extract" | "extract-missing"), dir, uid, gid, ref kind @ ..] => match (uid.parse(), gid.parse()) {
            (Ok(uid), Ok(gid)) => {
                let overwrite = if verb == "extract" { Overwrite::All } else { Overwrite::Skip };
                let limits = if kind == ["checkpoint"] { Limits::CHECKPOINT } else { Limits::BUNDLE };
                Ok(files::report(files::extract(Path::new(dir), uid, gid, overwrite, limits)))
            }
            _ => Err(USAGE.to_owned()),
        },
        ["pack", dir, mode, ref paths @ ..] => files::Mode::named(mode)
            .map(|mode| files::pack(Path::new(dir), paths, mode))
            .ok_or_else(|| USAGE.to_owned()),
        ["scan", dir, depth, path] => Ok(files::report(copy::scan(Path::new(dir), path, depth == "writers"))),
        ["copy", dir, mode, content, bytes, ref paths @ ..] => (files::Mode::named(mode).zip(bytes.parse().ok()))
            .map(|(mode, bytes)| copy::copy(Path::new(dir), paths, mode, content == "files", bytes))
            .ok_or_else(|| USAGE.to_owned()),
        ["hold"] => Ok(files::report(tools::hold())),
        ["tar-create", path] => Ok(files::report(tools::create(Path::new(path)))),
        ["tar-extract", dir] => Ok(files::report(tools::extract(Path::new(dir), Overwrite::Never))),
        ["tar-extract", dir, "--force"] => Ok(files::report(tools::extract(Path::new(dir), Overwrite::Files))),
        ["exec", dir, line, streams, ref command @ ..] if !command.is_empty() => {
            match (line.parse(), exec::Streams::named(streams)) {
                (Ok(line), Some(streams)) => sealed().map(|()| exec::exec(Path::new(dir), line, streams, command)),
                _ => Err(USAGE.to_owned()),
            }
        }
        _ => Err(USAGE.to_owned()),
    };
    match done {
        Ok(code) => ExitCode::from(code),
        Err(error) => {
            eprintln!("raftsman-runtime: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Goes on in a copy of this program in memory that can't be changed: a container sees the program that it begins in as
/// `/proc/self/exe`, and could write to it as root.
fn sealed() -> Result<(), String> {
    pentacle::ensure_sealed().map_err(|error| format!("cannot run from a sealed memory file: {error}"))
}
