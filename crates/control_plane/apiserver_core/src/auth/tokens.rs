//! Bearer tokens: a file of their hashes, read again when it has changed. While it cannot be read, none of its tokens is
//! valid on this server, because the change may have revoked one. `users/shared_file.rs` copies the file to the store.
//!
//! ```json
//! {"tokens": [{"sha256": "9f86...", "user": "admin", "groups": ["system:masters"], "expires": "2027-01-01T00:00:00Z"}],
//!  "revoked": [{"sha256": "60303...", "user": "ci"}]}
//! ```

use std::collections::HashMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde::Deserialize;

use super::UserToken;

/// The file's time is looked at no more often than this.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// A file that cannot be read is logged no more often than this.
const COMPLAINT_INTERVAL: Duration = Duration::from_secs(60);

/// A tokens file that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TokenFileError {
    /// Missing or unreadable.
    #[error(
        "cannot read the tokens file {path}: {source}; it must exist and be readable by the user that runs the server"
    )]
    Read {
        /// The file.
        path: PathBuf,
        /// Why.
        source: std::io::Error,
    },
    /// Not text.
    #[error("cannot use the tokens file {path}: {source}")]
    Encoding {
        /// The file.
        path: PathBuf,
        /// Why.
        source: text_file::Error,
    },
    /// Not of its form.
    #[error("the tokens file {path} is corrupt: {source}; restore it, or remove it and run `raftsman token create`")]
    Parse {
        /// The file.
        path: PathBuf,
        /// Why.
        source: serde_json::Error,
    },
}

#[derive(Deserialize)]
struct File {
    tokens: Vec<Entry>,
    /// What `raftsman token revoke` has removed from `tokens`.
    #[serde(default)]
    revoked: Vec<Entry>,
}

#[derive(Deserialize)]
struct Entry {
    #[serde(default)]
    id: String,
    sha256: String,
    user: String,
    #[serde(default)]
    uid: String,
    #[serde(default)]
    groups: Vec<String>,
    /// RFC 3339. A token with an invalid time has expired.
    #[serde(default)]
    expires: Option<String>,
}

impl Entry {
    fn keyed(self, revoked: bool) -> (String, UserToken) {
        let hash = self.sha256.to_ascii_lowercase();
        let token = UserToken {
            format: UserToken::FORMAT,
            id: if self.id.is_empty() { hash.chars().take(8).collect() } else { self.id },
            user: self.user,
            uid: self.uid,
            groups: self.groups,
            expires: self.expires.map(|text| api::time::parse_rfc3339(&text).map_or(0, |at| at.timestamp())),
            revoked,
            ..UserToken::default()
        };
        (hash, token)
    }
}

/// The contents of a tokens file, by hash.
pub type FileTokens = HashMap<String, UserToken>;

/// A server's tokens file.
pub struct TokenFile {
    path: Option<PathBuf>,
    /// Whether a missing file counts as an empty one.
    is_optional: bool,
    source: String,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// `None` while the file cannot be read.
    tokens: Option<Arc<FileTokens>>,
    /// The version that `tokens` was read from; `None` for a missing file.
    version: Option<Version>,
    looked: Option<Instant>,
    complained: Option<Instant>,
}

impl TokenFile {
    /// Reads the file; without one, no token is valid.
    ///
    /// # Errors
    /// [`TokenFileError`], which names the file.
    pub fn open(path: Option<&Path>) -> Result<Self, TokenFileError> {
        Self::new(path, false)
    }

    /// Like [`TokenFile::open`] for a file that need not exist.
    ///
    /// # Errors
    /// [`TokenFileError`], which names the file.
    pub fn open_optional(path: Option<&Path>) -> Result<Self, TokenFileError> {
        Self::new(path, true)
    }

    fn new(path: Option<&Path>, is_optional: bool) -> Result<Self, TokenFileError> {
        let (mut state, mut source) = (State::default(), String::new());
        if let Some(path) = path {
            (state.version, state.tokens) = (version(path), Some(Arc::new(read(path, is_optional)?)));
            let host = nix::unistd::gethostname().unwrap_or_default();
            source = format!("{}:{}", host.display(), std::path::absolute(path).as_deref().unwrap_or(path).display());
        }
        Ok(TokenFile { path: path.map(Path::to_path_buf), is_optional, source, state: Mutex::new(state) })
    }

    /// Tells this file from those of other servers: `HOST:PATH`.
    pub fn source(&self) -> &str {
        &self.source
    }

    /// The token with this hash, as of at most a second ago.
    pub(super) fn find(&self, hash: &str) -> Option<UserToken> {
        let mut state = self.state.lock();
        if state.looked.is_none_or(|looked| looked.elapsed() >= LOOK_INTERVAL) {
            self.refresh(&mut state);
        }
        state.tokens.as_ref()?.get(hash).cloned()
    }

    /// The current contents, in the same `Arc` while the file is unchanged. `None` if there is no readable file.
    pub fn read(&self) -> Option<Arc<FileTokens>> {
        let mut state = self.state.lock();
        self.refresh(&mut state);
        state.tokens.clone()
    }

    fn refresh(&self, state: &mut State) {
        let Some(path) = &self.path else { return };
        state.looked = Some(Instant::now());
        let version = version(path);
        if state.tokens.is_some() && version == state.version {
            return;
        }
        match read(path, self.is_optional) {
            Ok(tokens) => {
                (state.tokens, state.version) = (Some(Arc::new(tokens)), version);
                if state.complained.take().is_some() {
                    tracing::info!(path = %path.display(), "the tokens file is readable again");
                }
            }
            Err(error) => {
                state.tokens = None;
                if state.complained.is_none_or(|at| at.elapsed() >= COMPLAINT_INTERVAL) {
                    tracing::error!(%error, "rejecting all tokens from the tokens file until it is readable");
                    state.complained = state.looked;
                }
            }
        }
    }
}

/// Inode, size and ctime. Unlike the modification time, these also change with the owner and when the file is replaced.
type Version = (u64, u64, i64, i64);

fn version(path: &Path) -> Option<Version> {
    let file = std::fs::metadata(path).ok()?;
    Some((file.ino(), file.size(), file.ctime(), file.ctime_nsec()))
}

fn read(path: &Path, is_optional: bool) -> Result<FileTokens, TokenFileError> {
    let bytes = match std::fs::read(path) {
        Err(error) if is_optional && error.kind() == std::io::ErrorKind::NotFound => return Ok(FileTokens::new()),
        bytes => bytes.map_err(|source| TokenFileError::Read { path: path.into(), source })?,
    };
    let text = text_file::decode(&bytes);
    let text = text.strict().map_err(|source| TokenFileError::Encoding { path: path.into(), source })?;
    let file: File =
        serde_json::from_str(text).map_err(|source| TokenFileError::Parse { path: path.into(), source })?;
    let revoked = file.revoked.into_iter().map(|entry| entry.keyed(true));
    Ok(file.tokens.into_iter().map(|entry| entry.keyed(false)).chain(revoked).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_may_come_from_any_editor() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for bytes in text_file::samples::saved_forms("{\"tokens\":\n[{\"sha256\": \"ab\", \"user\": \"zoé\"}]}\n") {
            std::fs::write(&file, bytes).unwrap();
            assert_eq!(read(file.path(), false).unwrap()["ab"].user, "zoé");
        }
        std::fs::write(&file, b"{\"tokens\":\n[{\"sha256\": \"ab\", \"user\": \"zo\xe9\"}]}").unwrap();
        let error = read(file.path(), false).err();
        assert!(matches!(error, Some(TokenFileError::Encoding { source, .. }) if source.line == 2));
    }
}
