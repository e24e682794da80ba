//! Writing credentials so that a crash leaves either the whole file or none.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::Path;

use atomic_file::{Durability, TempFile, parent};
use nix::fcntl::OFlag;
use nix::unistd::geteuid;

use super::error::Error;

/// Bytes of a key file.
const KEY_MAX: u64 = 8 << 10;

/// Who may read a new file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Mode 0644: certificates.
    Public,
    /// Mode 0600: keys, tokens and what contains them. An existing file loses the permissions of "others".
    Owner,
    /// Mode 0600, but an existing file may stay world-readable: the hashes of tokens.
    Hashes,
}

/// Replaces `path` atomically. An existing file keeps its owner and mode, and a new one gets the owner of its directory, so
/// that a server that runs as its own user can still read what root has written.
pub fn write(path: &Path, contents: &str, access: Access) -> Result<(), Error> {
    let failed = |verb| move |source| Error::File { verb, path: path.display().to_string(), source };
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let mode = match access {
        Access::Public if !path.exists() => 0o644,
        _ => 0o600,
    };
    let draft = TempFile::at(path.with_file_name(format!(".{name}.new")), mode).map_err(failed("write"))?;
    let owned = match fs::metadata(path) {
        Ok(old) => {
            let mode = if access == Access::Owner { old.mode() & !0o007 } else { old.mode() };
            set_owner(&draft.file, &old).and_then(|()| draft.file.set_permissions(fs::Permissions::from_mode(mode)))
        }
        Err(_) => inherit_owner(&draft.file, path),
    };
    owned.map_err(failed("preserve the owner and mode of"))?;
    // Synced, or a power loss could bring a revoked token back.
    draft.replace(path, contents.as_bytes(), Durability::Synced).map_err(failed("write"))
}

/// As [`write`], unless the file already has these contents.
pub fn update(path: &Path, contents: &str, access: Access) -> Result<(), Error> {
    if fs::read(path).is_ok_and(|old| old == contents.as_bytes()) {
        return Ok(());
    }
    write(path, contents, access)
}

/// Whether [`write`] can replace the existing file `path`. It cannot replace one that is mounted into a container.
#[cfg(target_os = "linux")]
pub fn is_replaceable(path: &Path) -> bool {
    let Ok(path) = path.canonicalize() else { return false };
    let (Ok(file), Ok(directory)) = (fs::metadata(&path), fs::metadata(parent(&path))) else { return false };
    let mounts = procfs::process::Process::myself().and_then(|process| process.mountinfo());
    let is_mounted =
        mounts.map_or(file.dev() != directory.dev(), |mounts| mounts.iter().any(|mount| mount.mount_point == path));
    !is_mounted && is_writable(parent(&path)) && (geteuid().is_root() || file.uid() == geteuid().as_raw())
}

/// Whether this process can create files in `directory`.
pub fn is_writable(directory: &Path) -> bool {
    nix::unistd::access(directory, nix::unistd::AccessFlags::W_OK).is_ok()
}

/// Removes a file if it exists.
pub fn remove(path: &Path) -> Result<(), Error> {
    match fs::remove_file(path) {
        Err(source) if source.kind() != io::ErrorKind::NotFound => {
            Err(Error::File { verb: "remove", path: path.display().to_string(), source })
        }
        _ => Ok(()),
    }
}

/// Creates a private directory within a PKI directory, with the owner of its parent.
pub fn make_directory(path: &Path) -> Result<(), Error> {
    if path.is_dir() {
        return Ok(());
    }
    make_private_folder(path)?;
    // The parent's owner could have replaced it with a link by now.
    let opened = File::options().read(true).custom_flags((OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW).bits()).open(path);
    let owned = opened.and_then(|directory| inherit_owner(&directory, path));
    owned.map_err(|source| Error::File { verb: "create", path: path.display().to_string(), source })
}

/// Gives `file`, which is new at `path`, the owner of its directory. Only root can.
fn inherit_owner(file: &File, path: &Path) -> io::Result<()> {
    match geteuid().is_root() {
        true => set_owner(file, &fs::metadata(parent(path))?),
        false => Ok(()),
    }
}

fn set_owner(file: &File, like: &fs::Metadata) -> io::Result<()> {
    let own = file.metadata()?;
    match (own.uid(), own.gid()) == (like.uid(), like.gid()) {
        true => Ok(()),
        false => fchown(file, Some(like.uid()), Some(like.gid())),
    }
}

/// Reads a text file; an absent one is told with what makes it.
pub fn read(path: &Path) -> Result<String, Error> {
    fs::read_to_string(path).map_err(|source| unreadable(path, source))
}

/// As [`read`], for a file that users edit, and that [`text_file::decode`] therefore turns into text.
pub fn read_bytes(path: &Path) -> Result<Vec<u8>, Error> {
    fs::read(path).map_err(|source| unreadable(path, source))
}

/// As [`read`], for certificates or a key in a PKI directory, which users may supply.
pub fn read_pem(path: &Path) -> Result<String, Error> {
    text_file::read_pem(path).map_err(|source| unreadable(path, source))
}

fn unreadable(path: &Path, source: io::Error) -> Error {
    match source.kind() {
        io::ErrorKind::NotFound => Error::Missing { path: path.display().to_string() },
        _ => Error::File { verb: "read", path: path.display().to_string(), source },
    }
}

/// Reads a private key that a user has named.
pub fn read_key(path: &Path) -> Result<String, Error> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(KEY_MAX + 1).read_to_end(&mut bytes));
    read.map_err(|source| Error::File { verb: "read", path: path.display().to_string(), source })?;
    let not_a_key = || Error::Certificate { path: path.display().to_string(), source: pki::Error::Key };
    if bytes.len() as u64 > KEY_MAX {
        return Err(not_a_key());
    }
    let text = text_file::decode(&bytes).pem().map_err(|error| unreadable(path, error.into()))?;
    if text.contains("PRIVATE KEY") { Ok(text) } else { Err(not_a_key()) }
}

/// Makes a folder, with its parents, that only its owner enters.
pub fn make_private_folder(path: &Path) -> Result<(), Error> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(|source| Error::File {
        verb: "create",
        path: path.display().to_string(),
        source,
    })
}

/// A text file of at most 1 MiB that a flag names, without surrounding whitespace.
pub fn read_text(path: &Path) -> std::io::Result<String> {
    Ok(text_file::decode(&read_small(path)?).strict()?.trim().to_owned())
}

fn read_small(path: &Path) -> std::io::Result<Vec<u8>> {
    const BYTES_MAX: u64 = 1 << 20;
    let mut bytes = Vec::new();
    if File::open(path)?.take(BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > BYTES_MAX {
        return Err(std::io::Error::other("it is larger than 1 MiB"));
    }
    Ok(bytes)
}

/// The certificates in a PEM file of at most 1 MiB. Keys and comments are left out, so the result can be handed to others.
pub fn read_certificates(path: &Path) -> std::io::Result<String> {
    let text = text_file::decode(&read_small(path)?).pem()?;
    let certificates = pki::Info::all_from_pem(text.trim());
    if certificates.is_empty() || certificates.len() != text.matches("BEGIN CERTIFICATE-").count() {
        return Err(std::io::Error::other("expected one or more whole certificates in PEM format"));
    }
    Ok(certificates.iter().map(pki::Info::to_pem).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_that_flags_name_may_come_from_any_editor() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let pem = rcgen::generate_simple_self_signed(["a.example".to_owned()]).unwrap().cert.pem();
        let expected = pki::Info::from_pem(&pem).unwrap().to_pem();
        let mut forms = text_file::samples::saved_forms(&pem);
        forms.push([b"caf\xe9\n", pem.as_bytes()].concat());
        for bytes in forms {
            fs::write(&file, bytes).unwrap();
            assert_eq!(read_certificates(file.path()).unwrap(), expected);
            let directory = file.path().parent().unwrap();
            let name = file.path().file_name().unwrap().to_str().unwrap();
            assert_eq!(crate::member::MemberFiles::at(directory).certificate(name).unwrap().to_pem(), expected);
        }
        let error = read_text(file.path()).unwrap_err().to_string();
        assert!(error.starts_with("line 1, column 4: the text is not valid UTF-8"), "{error}");
        for bytes in text_file::samples::saved_forms("PRIVATE KEY\n") {
            fs::write(&file, bytes).unwrap();
            assert_eq!(read_text(file.path()).unwrap(), "PRIVATE KEY");
            assert_eq!(read_key(file.path()).unwrap().trim_end(), "PRIVATE KEY");
        }
    }
}
