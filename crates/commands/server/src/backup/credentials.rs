//! S3 credentials, from AWS's environment variables or a file in the format of `~/.aws/credentials`.
//!
//! There is no fallback to an instance metadata service: missing credentials are an error.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

const FILE_BYTES_MAX: u64 = 1 << 20;
const DEFAULT_PROFILE: &str = "default";

/// Has no `Debug`, so that it cannot reach a log.
#[derive(PartialEq, Eq)]
pub struct Credentials {
    pub key_id: String,
    pub secret: String,
    pub token: Option<String>,
}

/// No message contains a value.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(
        "no S3 credentials; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or use --s3-credentials-file or --s3-auth"
    )]
    Missing,
    #[error("only one of AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY is set; set both")]
    Incomplete,
    #[error("the S3 credentials contain a space or a character that is not printable ASCII")]
    Characters,
    #[error("cannot read the S3 credentials in {}: {source}", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("{} has no {key} for the profile [{profile}]; expected a line `{key} = VALUE`", path.display())]
    NoKey { path: PathBuf, profile: String, key: &'static str },
}

/// Tries `file`, the variables, `AWS_SHARED_CREDENTIALS_FILE` and `~/.aws/credentials`, in this order.
pub fn load(file: Option<&Path>, variable: impl Fn(&str) -> Option<String>) -> Result<Credentials, Error> {
    let profile = variable("AWS_PROFILE").unwrap_or_else(|| DEFAULT_PROFILE.to_owned());
    let credentials = match (file, variable("AWS_ACCESS_KEY_ID"), variable("AWS_SECRET_ACCESS_KEY")) {
        (Some(path), ..) => read(path, &profile)?,
        (None, Some(key_id), Some(secret)) => Credentials { key_id, secret, token: variable("AWS_SESSION_TOKEN") },
        (None, None, None) => read(&default_file(variable).ok_or(Error::Missing)?, &profile)?,
        _ => return Err(Error::Incomplete),
    };
    check([&credentials.key_id, &credentials.secret].into_iter().chain(&credentials.token))?;
    Ok(credentials)
}

/// The file that is read if neither a flag nor the variables have the keys.
pub fn default_file(variable: impl Fn(&str) -> Option<String>) -> Option<PathBuf> {
    let usual = || Some(Path::new(&variable("HOME")?).join(".aws/credentials")).filter(|path| path.exists());
    variable("AWS_SHARED_CREDENTIALS_FILE").map(PathBuf::from).or_else(usual)
}

/// The signer panics on what cannot be an HTTP header.
pub fn check<'a>(values: impl Iterator<Item = &'a String>) -> Result<(), Error> {
    let is_printable = values.flat_map(|value| value.bytes()).all(|byte| byte.is_ascii_graphic());
    if is_printable { Ok(()) } else { Err(Error::Characters) }
}

fn read(path: &Path, profile: &str) -> Result<Credentials, Error> {
    let unreadable = |source| Error::Read { path: path.to_owned(), source };
    let mut bytes = Vec::new();
    File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)).map_err(unreadable)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(unreadable(io::Error::other("the file is larger than 1 MiB")));
    }
    let parsed = text_file::decode(&bytes).parse(|text| parse(text, path, profile));
    parsed.map_err(|error| unreadable(error.into()))?
}

fn parse(text: &str, path: &Path, profile: &str) -> Result<Credentials, Error> {
    let required = |key| {
        let missing = || Error::NoKey { path: path.to_owned(), profile: profile.to_owned(), key };
        find(text, profile, key).ok_or_else(missing)
    };
    Ok(Credentials {
        key_id: required("aws_access_key_id")?,
        secret: required("aws_secret_access_key")?,
        token: find(text, profile, "aws_session_token"),
    })
}

/// Lines before the first section belong to every profile, so that a file of environment variables works too.
fn find(text: &str, profile: &str, key: &str) -> Option<String> {
    let (mut section, mut found) = (profile, None);
    for line in text.split(['\n', '\r']).map(str::trim) {
        if let Some((name, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            section = name.trim().trim_start_matches("profile ");
        } else if let Some((name, value)) = line.trim_start_matches("export ").split_once('=')
            && section == profile
            && name.trim().eq_ignore_ascii_case(key)
        {
            let value = [" #", "\t#", " ;"].iter().fold(value, |value, mark| value.split(mark).next().unwrap_or(value));
            found = Some(value.trim().trim_matches(['"', '\'']));
        }
    }
    found.filter(|value| !value.is_empty()).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn loaded(text: Option<&str>, variables: &[(&str, &str)]) -> Result<(String, String), String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = text.map(|text| std::fs::write(&file, text).map(|()| file.path()).unwrap());
        let variable = |name: &str| variables.iter().find(|(key, _)| *key == name).map(|(_, value)| value.to_string());
        load(path, variable).map(|found| (found.key_id, found.secret)).map_err(|error| error.to_string())
    }

    #[test]
    fn the_file_wins_over_the_variables() {
        let variables = [("AWS_ACCESS_KEY_ID", "a"), ("AWS_SECRET_ACCESS_KEY", "b"), ("AWS_PROFILE", "backup")];
        assert_eq!(loaded(None, &variables), Ok(("a".into(), "b".into())));
        let profiles = "\u{feff}[backup]\r\naws_access_key_id = c # ours\r\naws_secret_access_key=d=\r\n\
                        [default]\r\naws_access_key_id = x\r\n";
        assert_eq!(loaded(Some(profiles), &variables), Ok(("c".into(), "d=".into())));
        let shell = "export AWS_ACCESS_KEY_ID=\"e\"\n#AWS_ACCESS_KEY_ID=old\nAWS_SECRET_ACCESS_KEY='f'";
        assert_eq!(loaded(Some(shell), &[]), Ok(("e".into(), "f".into())));
    }

    #[test]
    fn missing_credentials_are_an_error_that_shows_no_value() {
        assert!(loaded(None, &[]).unwrap_err().contains("no S3 credentials"));
        assert!(loaded(None, &[("AWS_ACCESS_KEY_ID", "a")]).unwrap_err().contains("set both"));
        let error = loaded(Some("[other]\naws_access_key_id = hunter2"), &[]).unwrap_err();
        assert!(error.contains("[default]") && !error.contains("hunter2"), "{error}");
        let error = loaded(Some("aws_access_key_id = a\u{7}\naws_secret_access_key = b"), &[]).unwrap_err();
        assert!(error.contains("not printable"), "{error}");
    }

    #[test]
    fn a_file_may_come_from_any_editor() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let secret = |bytes: &[u8]| {
            std::fs::write(&file, bytes).unwrap();
            read(file.path(), DEFAULT_PROFILE).map(|found| found.secret).map_err(|error| error.to_string())
        };
        for bytes in text_file::samples::saved_forms("[default]\naws_access_key_id = a\naws_secret_access_key = b\n") {
            assert_eq!(secret(&bytes).unwrap(), "b");
        }
        assert_eq!(secret(b"; caf\xe9\naws_access_key_id=a\naws_secret_access_key=b").unwrap(), "b");
        let error = secret(b"aws_access_key_id=a\naws_secret_access_key=\xe9").unwrap_err();
        assert!(error.contains("line 2, column 23: the text is not valid UTF-8"), "{error}");
    }
}
