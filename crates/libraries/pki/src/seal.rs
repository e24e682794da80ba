//! The cluster key: the one secret that every server holds and the store does not.
//!
//! It seals the CA keys, the service account key and the data keys of Secrets, so that they can be kept in the store and in
//! snapshots. The recovery key is a copy of its text form.
//!
//! ```text
//!  text form   raftsman-key-v1-XXXXXXXX-...-XXXXXXXX    8 groups of key and 1 of checksum, in hex
//!  sealed      01 | fingerprint (8) | nonce (12) | ciphertext | tag (16)
//! ```
//!
//! Each purpose has its own AES-256-GCM key, derived with HKDF-SHA256.

use std::fmt;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};

use atomic_file::TempFile;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::digest::{SHA256, digest};
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::rand::{SecureRandom, SystemRandom};

/// The name of the key's file in a server's PKI directory.
pub const FILE_NAME: &str = "cluster.key";
/// The largest key file, in bytes.
pub const MAX_FILE: usize = 16 << 10;

const PREFIX: &str = "raftsman-key-v1-";
const KEY_LEN: usize = 32;
const CHECKSUM_LEN: usize = 4;
const DIGITS: usize = 2 * (KEY_LEN + CHECKSUM_LEN);
const FINGERPRINT_LEN: usize = 8;
const SEALED_FORMAT: u8 = 1;

/// A cluster key. `Debug` shows only its fingerprint.
#[derive(Clone)]
pub struct ClusterKey([u8; KEY_LEN]);

/// Why a text is not a key. No message repeats any part of the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseError {
    #[error("it contains no key")]
    Empty,
    #[error("it is not a Raftsman cluster key or recovery key, which starts with {PREFIX}")]
    Prefix,
    #[error("it contains more than one key")]
    Several,
    #[error("the key is mistyped: group {0} has a character other than 0-9 and a-f")]
    Character(usize),
    #[error("the key is truncated or mistyped: it has {0} digits instead of {DIGITS}")]
    Length(usize),
    #[error("the key is mistyped: its checksum does not match")]
    Checksum,
    #[error("it is larger than {MAX_FILE} bytes, so it is not a key file")]
    TooLarge,
    #[error(transparent)]
    Encoding(#[from] text_file::Error),
}

/// Why a key file cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    #[error("cannot read {}: {source}", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("cannot use {}: {source}", path.display())]
    Invalid { path: PathBuf, source: ParseError },
    #[error("cannot write {}: {source}", path.display())]
    Write { path: PathBuf, source: io::Error },
    #[error("{} already exists and does not contain this key; move it away or choose another path", path.display())]
    Occupied { path: PathBuf },
}

/// Why a sealed value cannot be opened.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    /// Both fields are fingerprints.
    #[error("it was sealed with cluster key {expected}, but this is cluster key {actual}")]
    WrongKey { expected: String, actual: String },
    #[error("the sealed value is corrupt")]
    Corrupt,
}

impl ClusterKey {
    /// A new random key.
    pub fn generate() -> Self {
        ClusterKey(random())
    }

    /// A key from 32 uniformly random bytes, such as the output of a key derivation.
    pub fn from_bytes(bytes: [u8; KEY_LEN]) -> Self {
        ClusterKey(bytes)
    }

    /// Identifies the key without revealing it: 16 hex digits.
    pub fn fingerprint(&self) -> String {
        hex(&self.hash::<FINGERPRINT_LEN>("fingerprint"))
    }

    /// The text form: one line, without a line break. It is the secret itself.
    pub fn to_text(&self) -> String {
        let bytes = [&self.0[..], &self.hash::<CHECKSUM_LEN>("checksum")[..]].concat();
        format!("{PREFIX}{}", bytes.chunks(4).map(hex).collect::<Vec<_>>().join("-"))
    }

    /// Parses the text form. Case, whitespace, line breaks and `#` comment lines are ignored.
    pub fn from_text(text: &str) -> Result<Self, ParseError> {
        let lines = text.split(['\n', '\r']);
        let lines = lines.filter(|line| !line.trim_start().starts_with('#'));
        let text = lines.flat_map(str::split_whitespace).collect::<String>().to_ascii_lowercase();
        if text.is_empty() {
            return Err(ParseError::Empty);
        }
        let groups = text.strip_prefix(PREFIX).ok_or(ParseError::Prefix)?;
        if groups.contains(PREFIX) {
            return Err(ParseError::Several);
        }
        let mut digits = Vec::with_capacity(DIGITS);
        for character in groups.chars().filter(|character| *character != '-') {
            let digit = character.to_digit(16).ok_or(ParseError::Character(digits.len() / 8 + 1))?;
            digits.push(digit as u8);
        }
        if digits.len() != DIGITS {
            return Err(ParseError::Length(digits.len()));
        }
        let bytes: Vec<u8> = digits.chunks(2).map(|pair| (pair[0] << 4) | pair[1]).collect();
        let key = ClusterKey(std::array::from_fn(|index| bytes[index]));
        if key.hash::<CHECKSUM_LEN>("checksum")[..] != bytes[KEY_LEN..] {
            return Err(ParseError::Checksum);
        }
        Ok(key)
    }

    /// Reads the text form from a file or a stream. `name` is used in errors.
    pub fn from_reader(reader: impl Read, name: &Path) -> Result<Self, FileError> {
        let mut bytes = Vec::new();
        let read = reader.take(MAX_FILE as u64 + 1).read_to_end(&mut bytes);
        read.map_err(|source| FileError::Read { path: name.to_owned(), source })?;
        let invalid = |source: ParseError| FileError::Invalid { path: name.to_owned(), source };
        if bytes.len() > MAX_FILE {
            return Err(invalid(ParseError::TooLarge));
        }
        text_file::decode(&bytes).parse(Self::from_text).map_err(|error| invalid(error.into()))?.map_err(invalid)
    }

    /// Reads a `cluster.key` or a recovery key.
    pub fn read(path: &Path) -> Result<Self, FileError> {
        let file = File::open(path).map_err(|source| FileError::Read { path: path.to_owned(), source })?;
        Self::from_reader(file, path)
    }

    /// As [`ClusterKey::read`], but a missing file is `None`.
    pub fn read_if_present(path: &Path) -> Result<Option<Self>, FileError> {
        match Self::read(path) {
            Err(FileError::Read { source, .. }) if source.kind() == io::ErrorKind::NotFound => Ok(None),
            result => result.map(Some),
        }
    }

    /// The contents of a key file: an explanatory comment and the text form.
    pub fn file_contents(&self) -> String {
        format!(
            "# Raftsman cluster key (recovery key) {}. Keep it secret.\n\
             # Restoring Secrets and the CA from a snapshot requires it.\n{}\n",
            self.fingerprint(),
            self.to_text()
        )
    }

    /// Creates a key file atomically, with mode 0600. Written by root, it gets the owner of its directory.
    ///
    /// A file that already contains this key is left alone. Any other file is never replaced, because it may be the last copy
    /// of another key.
    pub fn write(&self, path: &Path) -> Result<(), FileError> {
        if path.symlink_metadata().is_err() {
            match create(path, self.file_contents().as_bytes()) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                result => return result.map_err(|source| FileError::Write { path: path.to_owned(), source }),
            }
        }
        // Reading a pipe or a terminal would block.
        match path.is_file().then(|| Self::read(path)) {
            Some(Ok(existing)) if existing == *self => Ok(()),
            Some(Err(error @ FileError::Read { .. })) => Err(error),
            _ => Err(FileError::Occupied { path: path.to_owned() }),
        }
    }

    /// Encrypts and authenticates `plaintext`. It can be opened only with the same key and `purpose`.
    pub fn seal(&self, purpose: &str, plaintext: &[u8]) -> Vec<u8> {
        let nonce: [u8; NONCE_LEN] = random();
        let mut body = plaintext.to_vec();
        self.cipher(purpose)
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut body)
            .expect("AES-GCM accepts up to 64 GiB");
        [&[SEALED_FORMAT][..], &self.hash::<FINGERPRINT_LEN>("fingerprint")[..], &nonce[..], &body[..]].concat()
    }

    /// The plaintext of what [`ClusterKey::seal`] returned.
    pub fn open(&self, purpose: &str, sealed: &[u8]) -> Result<Vec<u8>, OpenError> {
        let rest = sealed.strip_prefix(&[SEALED_FORMAT]).ok_or(OpenError::Corrupt)?;
        let (fingerprint, rest) = rest.split_first_chunk::<FINGERPRINT_LEN>().ok_or(OpenError::Corrupt)?;
        let (nonce, body) = rest.split_first_chunk::<NONCE_LEN>().ok_or(OpenError::Corrupt)?;
        let (expected, actual) = (hex(fingerprint), self.fingerprint());
        if expected != actual {
            return Err(OpenError::WrongKey { expected, actual });
        }
        let mut body = body.to_vec();
        let opened = self.cipher(purpose).open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), &mut body);
        opened.map(|plaintext| plaintext.to_vec()).map_err(|_| OpenError::Corrupt)
    }

    fn cipher(&self, purpose: &str) -> LessSafeKey {
        let secret = Salt::new(HKDF_SHA256, b"raftsman cluster key v1").extract(&self.0);
        let info = [purpose.as_bytes()];
        let derived = secret.expand(&info, &AES_256_GCM).expect("32 bytes are within HKDF's output limit");
        LessSafeKey::new(UnboundKey::from(derived))
    }

    /// The first `N` bytes of a SHA-256 hash of `label` and the key.
    fn hash<const N: usize>(&self, label: &str) -> [u8; N] {
        let hash = digest(&SHA256, &[PREFIX.as_bytes(), label.as_bytes(), &self.0[..]].concat());
        std::array::from_fn(|index| hash.as_ref()[index])
    }
}

impl PartialEq for ClusterKey {
    /// Compares hashes, so that the time taken reveals nothing about either key.
    fn eq(&self, other: &Self) -> bool {
        self.hash::<32>("compare") == other.hash::<32>("compare")
    }
}

impl Eq for ClusterKey {}

impl fmt::Debug for ClusterKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ClusterKey({})", self.fingerprint())
    }
}

/// Bytes from the operating system's random number generator.
pub fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).expect("getrandom does not fail on a supported kernel");
    bytes
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Writes a temporary file and gives it its name, which must be free.
fn create(path: &Path, contents: &[u8]) -> io::Result<()> {
    let temporary = TempFile::unique(path, 0o600)?;
    if temporary.file.metadata()?.uid() == 0 {
        let owner = fs::metadata(atomic_file::parent(path))?;
        // Some file systems have no owners.
        fchown(&temporary.file, Some(owner.uid()), Some(owner.gid())).ok();
    }
    temporary.create_new(path, contents)
}

/// No stored value is sealed for this purpose, so a snapshot contains nothing that passes as a proof.
pub const PROOF: &str = "recovery key proof";

/// Proves possession of a key without revealing it.
pub fn proof(key: &ClusterKey) -> Vec<u8> {
    key.seal(PROOF, &[])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(bytes: &[u8]) -> Result<ClusterKey, ParseError> {
        ClusterKey::from_reader(bytes, Path::new("key")).map_err(|error| match error {
            FileError::Invalid { source, .. } => source,
            other => panic!("{other}"),
        })
    }

    #[test]
    fn the_text_form_survives_editors_and_mail() {
        let key = ClusterKey::generate();
        let (text, file) = (key.to_text(), key.file_contents());
        let wrapped = format!("{}\n  {}", &text[..40], &text[40..]);
        for form in [format!(" \t{text} \n\n"), text.to_uppercase(), wrapped, file.replace('\n', "\r")] {
            assert_eq!(parse(form.as_bytes()), Ok(key.clone()));
        }
        for form in text_file::samples::saved_forms(&file) {
            assert_eq!(parse(&form), Ok(key.clone()));
        }
        assert_eq!(parse(&[b"# caf\xe9\n", file.as_bytes()].concat()), Ok(key));
        let error = parse(&[b"\n\xa0", text.as_bytes()].concat()).unwrap_err().to_string();
        assert!(error.starts_with("line 2, column 1: the text is not valid UTF-8"), "{error}");
    }

    #[test]
    fn every_mistyped_digit_is_detected() {
        let text = ClusterKey([7; KEY_LEN]).to_text();
        for (index, digit) in text.char_indices().skip(PREFIX.len()).filter(|(_, digit)| *digit != '-') {
            let typo = format!("{}{}{}", &text[..index], if digit == '1' { '2' } else { '1' }, &text[index + 1..]);
            assert_eq!(parse(typo.as_bytes()), Err(ParseError::Checksum));
        }
        assert_eq!(parse(&text.as_bytes()[..text.len() - 1]), Err(ParseError::Length(DIGITS - 1)));
        assert_eq!(parse(text.replacen('0', "O", 1).as_bytes()), Err(ParseError::Character(1)));
        assert_eq!(parse(format!("{text}\n{text}").as_bytes()), Err(ParseError::Several));
        assert_eq!(parse(b"# a comment\n"), Err(ParseError::Empty));
        assert_eq!(parse(b"-----BEGIN PRIVATE KEY-----"), Err(ParseError::Prefix));
        assert_eq!(parse(&[b' '; MAX_FILE + 1]), Err(ParseError::TooLarge));
    }

    #[test]
    fn a_sealed_value_needs_its_key_and_purpose() {
        let (key, other) = (ClusterKey::generate(), ClusterKey::generate());
        let sealed = key.seal("ca", b"private");
        assert_eq!(key.open("ca", &sealed).unwrap(), b"private");
        assert_ne!(sealed, key.seal("ca", b"private"));
        assert_eq!(key.open("sa", &sealed), Err(OpenError::Corrupt));
        let wrong = OpenError::WrongKey { expected: key.fingerprint(), actual: other.fingerprint() };
        assert_eq!(other.open("ca", &sealed), Err(wrong));
        for length in 0..sealed.len() {
            assert_eq!(key.open("ca", &sealed[..length]), Err(OpenError::Corrupt));
        }
    }

    #[test]
    fn a_key_file_is_private_and_never_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let (path, key) = (directory.path().join(FILE_NAME), ClusterKey::generate());
        assert_eq!(ClusterKey::read_if_present(&path).unwrap(), None);
        key.write(&path).unwrap();
        key.write(&path).unwrap();
        assert!(matches!(ClusterKey::generate().write(&path), Err(FileError::Occupied { .. })));
        assert_eq!(ClusterKey::read(&path).unwrap(), key);
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }
}
