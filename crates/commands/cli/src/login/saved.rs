//! The file with the tokens of one sign-in.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use api::text::printable;
use atomic_file::{Durability, parent, write_atomic};
use chrono::{DateTime, Utc};
use exit_code::Failure;
use oidc::{Provider, Registration, Tokens};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

pub const PLUGIN_VERSION: &str = "client.authentication.k8s.io/v1";
/// Seconds until the next attempt while the provider is unavailable.
const RETRY: i64 = 10;

#[derive(Serialize, Deserialize)]
pub struct Saved {
    pub registration: Registration,
    pub tokens: Tokens,
}

/// It is locked, because providers end a sign-in whose refresh token is used twice.
pub struct TokenFile {
    path: PathBuf,
    _lock: File,
}

impl TokenFile {
    pub fn lock(path: &Path) -> Result<TokenFile, Failure> {
        let lock = || {
            DirBuilder::new().recursive(true).mode(0o700).create(parent(path))?;
            let file = File::create(path.with_added_extension("lock"))?;
            file.lock().map(|()| file)
        };
        Ok(TokenFile { path: path.to_owned(), _lock: lock().map_err(|error| cannot("lock", path, &error))? })
    }

    pub fn read(&self) -> Result<Saved, Failure> {
        match data_dir::files::read_text(&self.path).map(|text| serde_json::from_str(&text)) {
            Ok(Ok(saved)) => Ok(saved),
            Ok(Err(_)) => Err(Failure::Denied(format!("{} is damaged", self.path.display()))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Err(Failure::Denied("you are not signed in".to_owned()))
            }
            Err(error) => Err(cannot("read", &self.path, &error)),
        }
    }

    pub fn write(&self, saved: &Saved) -> Result<(), Failure> {
        let json = serde_json::to_vec(saved).map_err(Failure::failed)?;
        write_atomic(&self.path, json, 0o600, Durability::Synced).map_err(|error| cannot("write", &self.path, &error))
    }

    pub fn remove(&self) -> Result<(), Failure> {
        fs::remove_file(&self.path).map_err(|error| cannot("remove", &self.path, &error))
    }

    /// An ExecCredential. It expires when the next refresh is due, so that the caller returns while the token is still valid.
    pub async fn credential(&self) -> Result<Value, Failure> {
        let again = |failure: Failure| failure.and("run `raftsman login`");
        let (mut saved, now) = (self.read().map_err(again)?, || Utc::now().timestamp());
        let mut due = saved.tokens.refresh_at();
        if due <= now() {
            match async { Provider::discover(&saved.registration).await?.refresh(&saved.tokens).await }.await {
                Ok(tokens) => {
                    (due, saved.tokens) = (tokens.refresh_at(), tokens);
                    self.write(&saved)?;
                }
                Err(error @ oidc::Error::Refused(_)) => return Err(again(failure(error))),
                Err(_) if now() < saved.tokens.expires() => due = saved.tokens.expires().min(now() + RETRY),
                Err(error) => return Err(failure(error)),
            }
        }
        let due = DateTime::from_timestamp(due, 0).map(api::time::rfc3339);
        let status = json!({"token": saved.tokens.id_token, "expirationTimestamp": due});
        Ok(json!({"apiVersion": PLUGIN_VERSION, "kind": "ExecCredential", "status": status}))
    }
}

pub fn failure(error: oidc::Error) -> Failure {
    let text = printable(&error.to_string()).into_owned();
    if matches!(error, oidc::Error::Refused(_)) { Failure::Denied(text) } else { Failure::Failed(text) }
}

pub fn cannot(verb: &str, path: &Path, error: &dyn std::fmt::Display) -> Failure {
    Failure::Failed(format!("cannot {verb} {}: {error}", path.display()))
}
