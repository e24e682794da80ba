//! Places of the node that a Pod names by their paths.

use std::fs::{self, DirBuilder, FileType, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileTypeExt, PermissionsExt};
use std::path::Path;

use proto::core_v1::HostPathVolumeSource;
use tokio::sync::oneshot;

/// What became of a path that passed its check.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Outcome {
    Ready,
    /// It has no type and did not exist, so it may be a typo.
    Created,
    /// It has no type and stays missing, because the Pod only reads it.
    Missing,
}

/// The result of [`prepare`], when it comes.
pub type Check = oneshot::Receiver<Result<Outcome, String>>;

/// Runs [`prepare`] on a thread of its own. The path may be on a mount that hangs, and a thread of tokio's pool would then be
/// lost to other Pods and hold up the agent's exit.
pub fn check(source: &HostPathVolumeSource, is_writable: bool) -> Check {
    let (source, (sender, receiver)) = (source.clone(), oneshot::channel());
    // A failure to spawn closes the channel.
    let _ = threads::start("host-path", move || sender.send(prepare(&source, is_writable)));
    receiver
}

/// Checks that the place is what the Pod expects, and makes it where that is asked for. Errors are in a kubelet's words.
pub fn prepare(source: &HostPathVolumeSource, is_writable: bool) -> Result<Outcome, String> {
    let (path, kind) = (Path::new(&source.path), source.r#type.as_deref().unwrap_or_default());
    let failed = |error: io::Error| format!("{}: {error}", path.display());
    let about = match fs::metadata(path) {
        Ok(about) => Some(about.file_type()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => return Err(failed(error)),
    };
    let expected = match (kind, about) {
        ("", None) if !is_writable => return Ok(Outcome::Missing),
        // Container engines make what is missing where nothing is asked for.
        ("" | "DirectoryOrCreate", None) => {
            let outcome = if kind.is_empty() { Outcome::Created } else { Outcome::Ready };
            return DirBuilder::new().recursive(true).mode(0o755).create(path).map(|()| outcome).map_err(failed);
        }
        ("FileOrCreate", None) => {
            OpenOptions::new().create_new(true).write(true).open(path).map_err(failed)?;
            return fs::set_permissions(path, Permissions::from_mode(0o644)).map(|()| Outcome::Ready).map_err(failed);
        }
        ("", Some(_)) => return Ok(Outcome::Ready),
        (_, None) => return Err(format!("hostPath {} doesn't exist", path.display())),
        ("Directory" | "DirectoryOrCreate", _) => ("Directory", "directory"),
        ("File" | "FileOrCreate", _) => ("File", "file"),
        ("Socket", _) => ("Socket", "socket file"),
        ("CharDevice", _) => ("CharDevice", "character device"),
        ("BlockDevice", _) => ("BlockDevice", "block device"),
        (other, _) => return Err(format!("{other} is an invalid volume type")),
    };
    match about.map_or("", kind_of) {
        found if found == expected.0 => Ok(Outcome::Ready),
        found => {
            let path = path.display();
            Err(format!("hostPath type check failed: {path} is not a {}, it's a {found}", expected.1))
        }
    }
}

fn kind_of(file: FileType) -> &'static str {
    match file {
        file if file.is_dir() => "Directory",
        file if file.is_file() => "File",
        file if file.is_socket() => "Socket",
        file if file.is_char_device() => "CharDevice",
        file if file.is_block_device() => "BlockDevice",
        _ => "FIFO",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_is_made_or_must_be_what_is_expected() {
        let scene = tempfile::tempdir().unwrap();
        let of = |name: &str, kind: &str| {
            let path = scene.path().join(name).display().to_string();
            prepare(&HostPathVolumeSource { path, r#type: Some(kind.into()) }, true)
                .map(|outcome| assert_eq!(outcome, if name == "a/c" { Outcome::Created } else { Outcome::Ready }))
                .map_err(|error| error.replace(&scene.path().display().to_string(), ""))
        };
        let _socket = std::os::unix::net::UnixListener::bind(scene.path().join("socket")).unwrap();
        for (name, kind, expected) in [
            ("a/b", "DirectoryOrCreate", Ok(())),
            ("a/b", "Directory", Ok(())),
            ("a/b", "", Ok(())),
            ("a/c", "", Ok(())),
            ("a/c", "File", Err("hostPath type check failed: /a/c is not a file, it's a Directory")),
            ("f", "File", Err("hostPath /f doesn't exist")),
            ("f", "FileOrCreate", Ok(())),
            ("f", "FileOrCreate", Ok(())),
            ("f", "DirectoryOrCreate", Err("hostPath type check failed: /f is not a directory, it's a File")),
            ("socket", "Socket", Ok(())),
            ("f", "Socket", Err("hostPath type check failed: /f is not a socket file, it's a File")),
            ("f", "Wish", Err("Wish is an invalid volume type")),
        ] {
            assert_eq!(of(name, kind), expected.map_err(str::to_owned), "{name} {kind}");
        }
        let null = HostPathVolumeSource { path: "/dev/null".into(), r#type: Some("CharDevice".into()) };
        assert_eq!(prepare(&null, false), Ok(Outcome::Ready));
    }
}
