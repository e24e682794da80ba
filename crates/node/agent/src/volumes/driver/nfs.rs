//! NFS exports, mounted once per Pod with the node's `mount.nfs`, which negotiates the protocol version.

use std::fs;
use std::net::Ipv6Addr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde::{Deserialize, Serialize};

use super::error::Error;
use super::mount_table;

/// Where distributions install mount helpers. They are searched after `PATH`.
const HELPER_DIRECTORIES: [&str; 2] = ["/sbin", "/usr/sbin"];
const OUTPUT_BYTES_MAX: usize = 512;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Nfs {
    pub server: String,
    pub path: String,
    /// The PersistentVolume's `mountOptions`. An inline volume has none.
    pub options: Vec<String>,
}

impl Nfs {
    /// Mounts the export unless something is mounted there already.
    pub fn mount(&self, mount_point: &Path, is_read_only: bool) -> Result<(), Error> {
        let export = self.export()?;
        if !nix::unistd::geteuid().is_root() {
            return Err(Error::Rootless);
        }
        if is_mounted(mount_point)? {
            return Ok(());
        }
        let program = program().ok_or(Error::NoNfsClient)?;
        let mut command = Command::new(&program);
        command.arg(&export).arg(mount_point).arg("-o").arg(self.options(is_read_only)).stdin(Stdio::null());
        let output = command.output().map_err(Error::at(&program))?;
        // Containers must never get the empty mount point, whatever the exit code says.
        if is_mounted(mount_point)? {
            return Ok(());
        }
        let text = String::from_utf8_lossy(&output.stderr);
        let output = match text[..text.floor_char_boundary(OUTPUT_BYTES_MAX)].trim() {
            "" => format!("mount.nfs mounted nothing ({})", output.status),
            text => text.to_owned(),
        };
        Err(Error::Nfs { export, output })
    }

    /// `server:/path`. The server can be neither an option of `mount.nfs` nor a list of servers.
    fn export(&self) -> Result<String, Error> {
        let Nfs { server, path, .. } = self;
        let bare = server.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(server);
        if bare.parse::<Ipv6Addr>().is_ok() {
            return Ok(format!("[{bare}]:{path}"));
        }
        let is_name = server.starts_with(|first: char| first.is_ascii_alphanumeric())
            && server.chars().all(|character| character.is_ascii_alphanumeric() || "-._".contains(character));
        if is_name { Ok(format!("{server}:{path}")) } else { Err(Error::InvalidServer(server.clone())) }
    }

    /// Later options override earlier ones. The agent does the retrying, and reports each failure.
    fn options(&self, is_read_only: bool) -> String {
        let given = self.options.iter().flat_map(|option| option.split(',')).map(str::trim);
        let given = given.filter(|option| !["", "bg"].contains(option));
        ["retry=0"].into_iter().chain(given).chain(is_read_only.then_some("ro")).collect::<Vec<_>>().join(",")
    }
}

fn program() -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let directories = std::env::split_paths(&path).chain(HELPER_DIRECTORIES.map(PathBuf::from));
    directories.map(|directory| directory.join("mount.nfs")).find(|program| program.is_file())
}

fn is_mounted(mount_point: &Path) -> Result<bool, Error> {
    let (Some(parent), Some(name)) = (mount_point.parent(), mount_point.file_name()) else { return Ok(false) };
    let resolved = fs::canonicalize(parent).map_err(Error::at(parent))?.join(name);
    Ok(mount_table::read()?.iter().any(|mount| mount.path == resolved))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nfs(server: &str, options: &[&str]) -> Nfs {
        Nfs { server: server.into(), path: "/a b".into(), options: options.iter().map(ToString::to_string).collect() }
    }

    #[test]
    fn the_server_is_one_host() {
        for (server, export) in [("nas.example", "nas.example:/a b"), ("::1", "[::1]:/a b"), ("[::1]", "[::1]:/a b")] {
            assert_eq!(nfs(server, &[]).export().unwrap(), export);
        }
        for server in ["", "-o", "a,b", "a:/other", "a b", "nfs://a", "[a]"] {
            assert!(nfs(server, &[]).export().is_err(), "{server}");
        }
    }

    #[test]
    fn read_only_overrides_the_volumes_options() {
        assert_eq!(nfs("a", &[]).options(false), "retry=0");
        assert_eq!(nfs("a", &["rw, bg", "nfsvers=4.1"]).options(true), "retry=0,rw,nfsvers=4.1,ro");
    }
}
