//! Bearer tokens: a file of their hashes, read again when it has changed. While it cannot be read, none of its tokens is
//! valid, because the change may have revoked one. Certificates and service account tokens still work.
//!
//! ```json
//! {"tokens": [{"sha256": "9f86...", "user": "admin", "groups": ["system:masters"], "expires": "2027-01-01T00:00:00Z"}]}
//! ```

use std::collections::HashMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use chrono::{DateTime, Utc};
use parking_lot::Mutex;
use serde::Deserialize;
use sha2::{Digest, Sha256};

use super::authenticated;
use crate::context::Identity;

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
}

#[derive(Clone, Deserialize)]
struct Entry {
    sha256: String,
    user: String,
    #[serde(default)]
    uid: String,
    #[serde(default)]
    groups: Vec<String>,
    /// RFC 3339; a text that is none has expired.
    #[serde(default)]
    expires: Option<String>,
}

/// The tokens by their hash. Hashes make the comparison's timing tell nothing of a token.
pub struct TokenFile {
    path: Option<PathBuf>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    entries: HashMap<String, Entry>,
    /// The version that `entries` was read from; `None`: it could not be read.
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
        let state = match path {
            Some(path) => {
                State { version: version(path), entries: read(path)?, looked: Some(Instant::now()), complained: None }
            }
            None => State::default(),
        };
        Ok(TokenFile { path: path.map(Path::to_path_buf), state: Mutex::new(state) })
    }

    /// Like [`TokenFile::open`] for a file that need not exist.
    ///
    /// # Errors
    /// [`TokenFileError`], which names the file.
    pub fn open_optional(path: Option<&Path>) -> Result<Self, TokenFileError> {
        // SKELETON
        Self::open(path.filter(|path| path.exists()))
    }

    /// The identity of a token that is known and has not expired.
    pub fn identify(&self, token: &str, now: DateTime<Utc>) -> Option<Identity> {
        let hash = hex(&Sha256::digest(token.as_bytes()));
        let mut state = self.state.lock();
        self.refresh(&mut state);
        let entry = state.entries.get(&hash)?;
        let ends = |text: &str| api::time::parse_rfc3339(text);
        if entry.expires.as_deref().is_some_and(|text| ends(text).is_none_or(|ends| ends <= now)) {
            return None;
        }
        Some(authenticated(entry.user.clone(), entry.uid.clone(), entry.groups.clone()))
    }

    fn refresh(&self, state: &mut State) {
        let Some(path) = &self.path else { return };
        if state.looked.is_some_and(|looked| looked.elapsed() < LOOK_INTERVAL) {
            return;
        }
        state.looked = Some(Instant::now());
        let version = version(path);
        if version.is_some() && version == state.version {
            return;
        }
        match read(path) {
            Ok(entries) => {
                (state.entries, state.version) = (entries, version);
                if state.complained.take().is_some() {
                    tracing::info!(path = %path.display(), "the tokens file is readable again");
                }
            }
            Err(error) => {
                (state.entries, state.version) = (HashMap::new(), None);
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

fn read(path: &Path) -> Result<HashMap<String, Entry>, TokenFileError> {
    let bytes = std::fs::read(path).map_err(|source| TokenFileError::Read { path: path.into(), source })?;
    let file: File =
        serde_json::from_slice(&bytes).map_err(|source| TokenFileError::Parse { path: path.into(), source })?;
    Ok(file.tokens.into_iter().map(|entry| (entry.sha256.to_ascii_lowercase(), entry)).collect())
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
