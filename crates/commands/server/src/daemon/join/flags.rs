//! The flags that `server` and `agent` share for joining.

use std::convert::Infallible;
use std::io::{ErrorKind, Read};
use std::net::Ipv6Addr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Args;
use http::Uri;
use pacing::duration;
use pki::join_token::{Kind, ParseError, Token};

use crate::daemon::needs::{JoinNeeds, TokenError};

const API_PORT: u16 = 6443;
const TOKEN_FILE_MAX: u64 = 4096;
const POLL_EVERY: Duration = Duration::from_millis(200);

#[derive(Clone, Debug, Args)]
pub struct JoinFlags {
    /// Join the cluster through the server at this URL, such as https://10.0.0.1:6443 (repeatable or comma-separated). It may
    /// stay set after the first start
    #[arg(long = "join", value_name = "URL", value_delimiter = ',', env = "RAFTSMAN_JOIN", value_parser = url)]
    pub urls: Vec<String>,
    /// Join token (prefer --token-file). It comes from `raftsman server --init` or `raftsman join-token create`. Other local
    /// users can see this flag
    #[arg(long, value_name = "TOKEN", env = "RAFTSMAN_TOKEN", value_parser = secret)]
    token: Option<Secret>,
    /// File that contains the join token; it is read whenever the token is needed
    #[arg(long, value_name = "FILE", env = "RAFTSMAN_TOKEN_FILE")]
    token_file: Option<PathBuf>,
    /// Wait up to --join-timeout for --token-file to appear, instead of failing
    #[arg(long, env = "RAFTSMAN_WAIT_FOR_TOKEN_FILE")]
    wait_for_token_file: bool,
    /// How long to keep trying to join while the cluster is unavailable
    #[arg(long, value_name = "DURATION", env = "RAFTSMAN_JOIN_TIMEOUT", default_value = "1m", value_parser = duration::parse)]
    pub join_timeout: Duration,
}

/// Parsed only when it is used, because clap's errors repeat the value.
#[derive(Clone)]
struct Secret(String);

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secret(..)")
    }
}

fn secret(text: &str) -> Result<Secret, Infallible> {
    Ok(Secret(text.to_owned()))
}

impl JoinFlags {
    pub fn is_joining(&self) -> bool {
        !self.urls.is_empty()
    }

    pub fn has_token(&self) -> bool {
        self.token.is_some() || self.token_file.is_some()
    }

    pub fn token(&self, wanted: Kind) -> Result<Token, TokenError> {
        let (text, place) = match (&self.token, &self.token_file) {
            (None, None) => return Err(TokenError::Unset(wanted)),
            (Some(_), Some(_)) => return Err(TokenError::Both),
            (Some(Secret(text)), None) => (text.clone(), "--token".to_owned()),
            (None, Some(path)) => (read(path)?, path.display().to_string()),
        };
        let token: Token = text.parse().map_err(|problem| TokenError::Invalid { place, problem })?;
        if token.kind != wanted {
            return Err(TokenError::WrongKind { id: token.id, found: token.kind, wanted });
        }
        Ok(token)
    }

    /// As [`JoinFlags::token`], but honours `--wait-for-token-file`.
    pub async fn wait_for_token(&self, wanted: Kind) -> Result<Token, TokenError> {
        let (begun, mut is_logged) = (Instant::now(), false);
        loop {
            match self.token(wanted) {
                Err(error) if self.waits_for(&error) && begun.elapsed() < self.join_timeout => {
                    if !std::mem::replace(&mut is_logged, true) {
                        tracing::info!("waiting for the token file: {error}");
                    }
                    tokio::time::sleep(POLL_EVERY).await;
                }
                result => return result,
            }
        }
    }

    /// A shell redirection creates the file empty.
    fn waits_for(&self, error: &TokenError) -> bool {
        let is_absent = matches!(
            error,
            TokenError::Read { kind: ErrorKind::NotFound, .. } | TokenError::Invalid { problem: ParseError::Empty, .. }
        );
        is_absent && self.wait_for_token_file && self.token_file.is_some()
    }

    /// What `doctor` checks for a machine that has yet to join.
    pub fn needs(&self, kind: Kind) -> Option<JoinNeeds> {
        let token = self.token(kind);
        let is_awaited = token.as_ref().is_err_and(|error| self.waits_for(error));
        (self.is_joining() && !is_awaited).then(|| JoinNeeds { urls: self.urls.clone(), token })
    }
}

fn read(path: &Path) -> Result<String, TokenError> {
    let mut bytes = Vec::new();
    let read = std::fs::File::open(path).and_then(|file| file.take(TOKEN_FILE_MAX + 1).read_to_end(&mut bytes));
    let failed = |kind, reason| TokenError::Read { path: path.to_owned(), kind, reason };
    if read.map_err(|error| failed(error.kind(), error.to_string()))? as u64 > TOKEN_FILE_MAX {
        return Err(failed(ErrorKind::InvalidData, format!("it is larger than {TOKEN_FILE_MAX} bytes")));
    }
    let text = text_file::decode(&bytes);
    text.strict().map(str::to_owned).map_err(|error| failed(ErrorKind::InvalidData, error.to_string()))
}

/// `https://HOST:PORT`. The scheme and the port may be omitted.
pub fn url(text: &str) -> Result<String, &'static str> {
    const EXPECTED: &str = "expected https://HOST:PORT, such as https://10.0.0.1:6443";
    let rest = text.strip_prefix("https://").unwrap_or(text).trim_end_matches('/');
    if rest.parse::<Ipv6Addr>().is_ok() {
        return Ok(format!("https://[{rest}]:{API_PORT}"));
    }
    let uri: Uri = format!("https://{rest}").parse().map_err(|_| EXPECTED)?;
    match (uri.host().unwrap_or_default(), uri.port_u16()) {
        ("", _) | (_, Some(0)) => Err(EXPECTED),
        (host, None) if host == rest => Ok(format!("https://{host}:{API_PORT}")),
        (host, Some(port)) if format!("{host}:{port}") == rest => Ok(format!("https://{rest}")),
        _ => Err(EXPECTED),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_may_omit_its_scheme_and_port() {
        for (text, expected) in [
            ("https://10.0.0.1:7443/", "https://10.0.0.1:7443"),
            ("a.example", "https://a.example:6443"),
            ("10.0.0.1:1", "https://10.0.0.1:1"),
            ("fd00::1", "https://[fd00::1]:6443"),
            ("https://[fd00::1]", "https://[fd00::1]:6443"),
        ] {
            assert_eq!(url(text).as_deref(), Ok(expected));
        }
        for text in ["", "http://a:1", "https://a:1/api", "a:99999", "a:0", "a:x", "user@a:1", "a b", "a:1?x"] {
            assert!(url(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_token_file_may_come_from_any_editor() {
        let token = Token::new(Kind::Agent, [1; 4], [2; 16], [3; 32]);
        let file = tempfile::NamedTempFile::new().unwrap();
        for bytes in text_file::samples::saved_forms(&format!("{}\n", token.to_text())) {
            std::fs::write(file.path(), bytes).unwrap();
            assert_eq!(read(file.path()).unwrap().parse(), Ok(token.clone()));
        }
        std::fs::write(file.path(), b"r\0a\0").unwrap();
        assert!(read(file.path()).unwrap_err().to_string().contains("UTF-16 without a byte order mark"));
        assert!(read(Path::new("/dev/zero")).unwrap_err().to_string().contains("larger than 4096 bytes"));
    }
}
