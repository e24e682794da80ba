//! Streams files as a tar archive.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::entry::{Attributes, BLOCK, END_BYTES, Entry, Kind, Root, children, header, relative_name};
use crate::error::Error;
use crate::limits::{Limits, Summary};

const SKIPPED_MAX: usize = 100;
pub(crate) const BUFFER_BYTES: usize = 256 << 10;

/// Without [`Writer::finish`] the archive has no end marker, and extracting it fails.
pub struct Writer<W> {
    out: W,
    attributes: Attributes,
    limits: Limits,
    appended: Vec<PathBuf>,
    archived_bytes: u64,
    summary: Summary,
    buffer: Vec<u8>,
}

impl<W: Write> Writer<W> {
    pub fn new(out: W, attributes: Attributes, limits: Limits) -> Self {
        let (appended, summary, buffer) = (Vec::new(), Summary::default(), vec![0; BUFFER_BYTES]);
        Writer { out, attributes, limits, appended, archived_bytes: END_BYTES, summary, buffer }
    }

    /// Adds a file, a symlink or a whole directory, without the names that earlier calls have covered. An empty `name` adds
    /// a directory's content. Only the parents of `source` may be symlinks that are followed.
    pub fn append(&mut self, source: &Path, name: &Path) -> Result<(), Error> {
        // A trailing slash would make the kernel follow a symlink.
        let root = Arc::new(Root { source: source.components().collect(), name: relative_name(name)? });
        let mut pending = vec![root.name.clone()];
        while let Some(name) = pending.pop() {
            let path = root.source_of(&name);
            let metadata = fs::symlink_metadata(&path).map_err(Error::reading(&path))?;
            if self.appended.iter().any(|earlier| name.starts_with(earlier)) {
                continue;
            }
            if metadata.is_dir() {
                pending.extend(children(&path)?.iter().rev().map(|child| name.join(child)));
            }
            match Entry::new(&root, &name, &metadata) {
                Err(Error::Special(_)) if name != root.name => {
                    self.summary.skipped.push(name);
                    self.summary.skipped.truncate(SKIPPED_MAX);
                }
                Ok(_) if name.as_os_str().is_empty() && metadata.is_dir() => {}
                Ok(_) if name.as_os_str().is_empty() => {
                    return Err(Error::Unsafe { path, reason: "it is not a directory" });
                }
                entry => self.write(&entry?)?,
            }
        }
        self.appended.push(root.name.clone());
        Ok(())
    }

    /// Adds one entry. It is an error if its file has changed since the entry was made.
    pub fn write(&mut self, entry: &Entry) -> Result<(), Error> {
        let file = (entry.kind == Kind::File).then(|| entry.open()).transpose()?;
        self.write_opened(entry, file.as_ref(), true)
    }

    /// Adds one entry whose file may be in use, with the size that it has now. Returns false if the file has vanished, or has
    /// changed while it was read.
    pub fn write_current(&mut self, entry: &Entry) -> Result<bool, Error> {
        if entry.kind != Kind::File {
            return self.write(entry).map(|()| true);
        }
        let file = match entry.open() {
            Err(Error::Changed(_)) => return Ok(false),
            opened => opened?,
        };
        let Some(entry) = entry.refreshed(&file) else { return Ok(false) };
        self.write_opened(&entry, Some(&file), false).map(|()| !entry.has_changed(&file))
    }

    fn write_opened(&mut self, entry: &Entry, file: Option<&File>, rejects_changes: bool) -> Result<(), Error> {
        let archived_bytes = self.archived_bytes.saturating_add(entry.archived_bytes());
        self.limits.check(self.summary.entries + 1, archived_bytes)?;
        self.out.write_all(&entry.headers(self.attributes)).map_err(Error::Archive)?;
        if let Some(file) = file {
            let path = entry.source();
            let copied = copy(&mut file.take(entry.size), &mut self.buffer, Error::reading(&path), |data| {
                // Checked before writing, so that a reader never gets all bytes of a torn file.
                if rejects_changes && entry.has_changed(file) {
                    return Err(Error::Changed(path.clone()));
                }
                self.out.write_all(data).map_err(Error::Archive)
            })?;
            if rejects_changes && copied < entry.size {
                return Err(Error::Changed(path));
            }
            let mut padding = io::repeat(0).take(entry.size.next_multiple_of(BLOCK) - copied);
            io::copy(&mut padding, &mut self.out).map_err(Error::Archive)?;
        }
        self.archived_bytes = archived_bytes;
        self.summary.entries += 1;
        self.summary.files += u64::from(entry.kind != Kind::Directory);
        self.summary.bytes += entry.size;
        Ok(())
    }

    pub fn finish(mut self) -> Result<Summary, Error> {
        self.out.write_all(&[0; END_BYTES as usize]).and_then(|()| self.out.flush()).map_err(Error::Archive)?;
        Ok(self.summary)
    }
}

/// Makes the empty file `out` an archive of one file, whose size is not known in advance. `name` has at most 100 bytes.
pub fn wrap_stream(mut input: impl Read, name: &str, out: &File, limits: Limits) -> Result<(), Error> {
    let total = |end: u64| end.next_multiple_of(BLOCK) + END_BYTES;
    let mut end = BLOCK;
    let size = copy(&mut input, &mut vec![0; BUFFER_BYTES], Error::reading(Path::new(name)), |data| {
        let start = end;
        end += data.len() as u64;
        limits.check(1, total(end))?;
        out.write_all_at(data, start).map_err(Error::Archive)
    })?;
    let header = header(tar::EntryType::Regular, name.as_bytes(), b"", size, 0o644, 0);
    out.write_all_at(header.as_bytes(), 0).and_then(|()| out.set_len(total(end))).map_err(Error::Archive)
}

/// Like `io::copy`, but the error says which side failed.
pub(crate) fn copy(
    input: &mut dyn Read,
    buffer: &mut [u8],
    read_error: impl Fn(io::Error) -> Error,
    mut write: impl FnMut(&[u8]) -> Result<(), Error>,
) -> Result<u64, Error> {
    let mut copied = 0;
    loop {
        match input.read(buffer) {
            Ok(0) => return Ok(copied),
            Ok(count) => {
                write(&buffer[..count])?;
                copied += count as u64;
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(read_error(error)),
        }
    }
}
