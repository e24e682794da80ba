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
/// While the token is valid, a failed refresh is not repeated for this many times as long as it took.
const BACKOFF: i64 = 6;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Saved {
    pub registration: Registration,
    /// Whether the client secret is from the server, rather than from the user.
    #[serde(default)]
    pub is_secret_published: bool,
    pub tokens: Tokens,
    pub outage: Option<Outage>,
}

impl Saved {
    fn warnings(&self) -> Vec<String> {
        self.tokens.warnings(self.registration.groups_claim.as_deref())
    }

    pub fn warn(&self, known: &[String]) {
        for warning in self.warnings().iter().filter(|warning| !known.contains(warning)) {
            eprintln!("Warning: {warning}");
        }
    }
}

/// The last refresh, if the provider was unavailable. Times are Unix milliseconds.
#[derive(Serialize, Deserialize)]
pub struct Outage {
    begun: i64,
    ended: i64,
    error: String,
}

impl Outage {
    /// Whether a command that started at `started` skips its own refresh. Otherwise commands would time out one after another.
    fn applies(&self, started: i64, now: i64, has_valid_token: bool) -> bool {
        let seconds = if has_valid_token { ((self.ended - self.begun) / 1000 * BACKOFF).min(60) } else { 0 };
        self.ended <= now && started < self.ended + seconds * 1000
    }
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
}

/// An ExecCredential. It expires when the next refresh is due, so that the caller returns while the token is still valid.
pub async fn credential(path: &Path) -> Result<Value, Failure> {
    let again = |failure: Failure| failure.and("run `raftsman login`");
    let (now, millis) = (|| Utc::now().timestamp(), || Utc::now().timestamp_millis());
    let (started, file) = (millis(), TokenFile::lock(path)?);
    let (mut saved, begun) = (file.read().map_err(again)?, millis());
    let is_down = saved.outage.as_ref().is_some_and(|it| it.applies(started, begun, now() < saved.tokens.expires()));
    if saved.tokens.refresh_at() <= now() && !is_down {
        match async { Provider::discover(&saved.registration).await?.refresh(&saved.tokens).await }.await {
            Ok(tokens) => {
                let known = saved.warnings();
                (saved.tokens, saved.outage) = (tokens, None);
                file.write(&saved)?;
                saved.warn(&known);
            }
            Err(error @ oidc::Error::Refused(_)) => return Err(again(failure(error))),
            Err(oidc::Error::Unavailable(error)) => {
                saved.outage = Some(Outage { begun, ended: millis(), error });
                // The token works without this record.
                file.write(&saved).ok();
            }
        }
    }
    let due = match saved.outage {
        None => saved.tokens.refresh_at(),
        Some(_) if now() < saved.tokens.expires() => saved.tokens.expires().min(now() + RETRY),
        Some(outage) => return Err(failure(oidc::Error::Unavailable(outage.error))),
    };
    let due = DateTime::from_timestamp(due, 0).map(api::time::rfc3339);
    let status = json!({"token": saved.tokens.id_token, "expirationTimestamp": due});
    Ok(json!({"apiVersion": PLUGIN_VERSION, "kind": "ExecCredential", "status": status}))
}

pub fn failure(error: oidc::Error) -> Failure {
    let text = printable(&error.to_string()).into_owned();
    if matches!(error, oidc::Error::Refused(_)) { Failure::Denied(text) } else { Failure::Failed(text) }
}

pub fn cannot(verb: &str, path: &Path, error: &dyn std::fmt::Display) -> Failure {
    Failure::Failed(format!("cannot {verb} {}: {error}", path.display()))
}
