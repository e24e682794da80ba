//! Files in a data directory that belong to another user than the daemon's.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use data_dir::owner::Owner;

use super::report::Check;

const NAME: &str = "file-owner";

/// `None` if the directory cannot be listed, or its daemon runs as root.
pub fn check(data_dir: &Path) -> Option<Check> {
    let caller = Owner::of(data_dir).filter(|owner| owner.uid == Owner::of_this_process().uid);
    // The first start creates `lock`, and nothing replaces it.
    let users = [Owner::of(&data_dir.join("lock")), Owner::of(&data_dir.join("store")), caller];
    let owner = users.into_iter().flatten().find(|owner| owner.uid != 0 && data_dir.read_dir().is_ok())?;
    let prevents_start = |path: &Path, file: &Metadata| {
        let is_in = |part: &str| path.starts_with(data_dir.join(part));
        let granted = if file.gid() == owner.gid { file.mode() >> 3 } else { file.mode() };
        let needed = if file.is_dir() && !is_in("pki") { 0o7 } else { 0o4 };
        granted & needed != needed && ["store", "pki", "agent", "lock", "server.json"].into_iter().any(is_in)
    };
    let foreign: Vec<_> =
        owner.foreign_files(data_dir).map(|(path, file)| (prevents_start(&path, &file), path)).collect();
    let (count, uid, fix) = (foreign.len(), owner.uid, owner.chown_advice(data_dir));
    let message =
        |path: &Path| format!("{count} file(s) do not belong to the daemon's user {uid}, such as {}", path.display());
    Some(match foreign.iter().max() {
        None => Check::ok(NAME, format!("the files in {} belong to user {uid}", data_dir.display())),
        Some((true, path)) => {
            Check::failure(NAME, format!("{}, which it has no permission to use", message(path)), fix)
        }
        Some((false, path)) => Check::warning(NAME, message(path), fix),
    })
}
