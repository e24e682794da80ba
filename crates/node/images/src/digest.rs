//! Digests name manifests, images and layers by their content.

use std::fmt;

use ring::digest::{Context, SHA256, digest};
use serde::{Deserialize, Serialize};

const PREFIX: &str = "sha256:";

/// `sha256:` and 64 digits.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Digest(String);

impl Digest {
    /// Errors are worded as a kubelet's.
    pub fn parse(text: &str) -> Result<Digest, String> {
        let digits = text.strip_prefix(PREFIX).ok_or("unsupported digest algorithm")?;
        if digits.len() != 64 {
            return Err("invalid checksum digest length".to_owned());
        }
        match digits.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f')) {
            true => Ok(Digest(text.to_owned())),
            false => Err("invalid checksum digest format".to_owned()),
        }
    }

    pub fn of(bytes: &[u8]) -> Digest {
        Digest::from_bytes(digest(&SHA256, bytes).as_ref())
    }

    fn from_bytes(bytes: &[u8]) -> Digest {
        let digits: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        Digest(format!("{PREFIX}{digits}"))
    }

    /// The digits alone, which are safe as a file's name.
    pub fn digits(&self) -> &str {
        &self.0[PREFIX.len()..]
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl TryFrom<String> for Digest {
    type Error = String;

    fn try_from(text: String) -> Result<Digest, String> {
        Digest::parse(&text)
    }
}

impl From<Digest> for String {
    fn from(digest: Digest) -> String {
        digest.0
    }
}

/// The digest of what comes in pieces.
pub struct Hasher(Context);

impl Hasher {
    pub fn new() -> Hasher {
        Hasher(Context::new(&SHA256))
    }

    pub fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    pub fn finish(self) -> Digest {
        Digest::from_bytes(self.0.finish().as_ref())
    }
}
