//! Users and passwords for registries, as Docker's configuration keeps them: in `~/.docker/config.json` and in Secrets.

use std::collections::BTreeMap;
use std::fmt;

use base64::Engine;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use glob::Pattern;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::digest::Digest;
use crate::document::nullable;

/// Both forms are written: with padding and without.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// A user with a password, or an identity token.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Login {
    pub user: String,
    pub password: String,
    /// An OAuth 2 refresh token, which the registry's token service trades for access tokens.
    pub identity_token: Option<String>,
}

impl Login {
    /// Tells one login from another without saying what it is.
    pub fn fingerprint(&self) -> Digest {
        // Fingerprints are stored, so that of a password must not change.
        let token = self.identity_token.as_ref().map(|token| format!("\0{token}")).unwrap_or_default();
        Digest::of(format!("{}\0{}{token}", self.user, self.password).as_bytes())
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Login({})", self.user)
    }
}

/// Logins with the places that they are for, the last place of the alphabet first: so `quay.io/coreos` comes before `quay.io`.
#[derive(Clone, Debug, Default)]
pub struct Keyring {
    entries: Vec<(String, Login)>,
}

/// Docker's `config.json`.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct DockerConfig {
    #[serde(deserialize_with = "nullable")]
    pub auths: Places,
    /// Credential helpers by registry.
    #[serde(deserialize_with = "nullable")]
    pub cred_helpers: BTreeMap<String, String>,
    /// The helper for all other registries.
    #[serde(deserialize_with = "nullable")]
    pub creds_store: String,
}

type Places = BTreeMap<String, Option<Entry>>;

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Entry {
    #[serde(deserialize_with = "nullable")]
    username: String,
    #[serde(deserialize_with = "nullable")]
    password: String,
    /// `USER:PASSWORD` in base64, which wins over the other two.
    #[serde(deserialize_with = "nullable")]
    auth: String,
    #[serde(deserialize_with = "nullable", alias = "identityToken")]
    identitytoken: String,
}

/// Says where a configuration is wrong without quoting it, because it holds passwords.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConfigError {
    #[error("invalid JSON: {0}")]
    Syntax(serde_json::Error),
    #[error("the value at line {} column {} has the wrong type for a Docker configuration", .0.line(), .0.column())]
    Shape(serde_json::Error),
    #[error(transparent)]
    Encoding(#[from] text_file::Error),
}

impl DockerConfig {
    pub fn parse(bytes: &[u8]) -> Result<DockerConfig, ConfigError> {
        from_json(bytes)
    }
}

/// Accepts an empty file.
fn from_json<T: DeserializeOwned + Default>(bytes: &[u8]) -> Result<T, ConfigError> {
    match text_file::decode(bytes).strict()? {
        text if text.trim_ascii().is_empty() => Ok(T::default()),
        text => serde_json::from_str(text)
            .map_err(|error| if error.is_data() { ConfigError::Shape(error) } else { ConfigError::Syntax(error) }),
    }
}

impl Keyring {
    /// Docker's `config.json`, which is also what a Secret of type `kubernetes.io/dockerconfigjson` holds.
    pub fn parse(config: &[u8]) -> Result<Keyring, String> {
        Keyring::of_all(DockerConfig::parse(config).map_err(|error| error.to_string())?.auths)
    }

    /// The older `.dockercfg`, which is also what a Secret of type `kubernetes.io/dockercfg` holds.
    pub fn parse_old(config: &[u8]) -> Result<Keyring, String> {
        Keyring::of_all(from_json(config).map_err(|error| error.to_string())?)
    }

    fn of_all(places: Places) -> Result<Keyring, String> {
        let (keyring, problems) = Keyring::of(places);
        problems.into_iter().next().map_or(Ok(keyring), Err)
    }

    /// The valid entries, and what is wrong with the others.
    pub(crate) fn of(places: Places) -> (Keyring, Vec<String>) {
        let (mut keyring, mut problems) = (Keyring::default(), Vec::new());
        for (place, entry) in places {
            match entry.unwrap_or_default().login() {
                // Docker leaves an empty entry where a helper program keeps the password.
                Ok(login) => keyring.entries.extend(login.map(|login| (host_and_path(&place), login))),
                Err(problem) => problems.push(format!("auths[{place:?}]: {problem}")),
            }
        }
        keyring.sort();
        (keyring, problems)
    }

    pub fn add(&mut self, other: Keyring) {
        self.entries.extend(other.entries);
        self.sort();
    }

    fn sort(&mut self) {
        self.entries.sort_by(|(one, _), (other, _)| other.cmp(one));
    }

    /// Tells one set of logins from another without saying what they are.
    pub fn fingerprint(&self) -> Digest {
        let entries = self.entries.iter().map(|(place, login)| format!("{place}\0{}\0", login.fingerprint()));
        Digest::of(entries.collect::<String>().as_bytes())
    }

    /// The logins that are for this repository (`HOST/PATH`), the most exact place first.
    pub fn find(&self, repository: &str) -> Vec<Login> {
        let of = |matches: &dyn Fn(&str) -> bool| -> Vec<Login> {
            self.entries.iter().filter(|(place, _)| matches(place)).map(|(_, login)| login.clone()).collect()
        };
        let found = of(&|place| is_for(place, repository));
        // So `docker login` writes Docker Hub's name.
        match found.is_empty() && repository.starts_with("docker.io/") {
            true => of(&|place| place == "index.docker.io"),
            false => found,
        }
    }
}

impl Entry {
    fn login(self) -> Result<Option<Login>, String> {
        let identity_token = Some(self.identitytoken).filter(|token| !token.is_empty());
        if self.auth.is_empty() {
            let login = Login { user: self.username, password: self.password, identity_token };
            return Ok((!login.user.is_empty() || login.identity_token.is_some()).then_some(login));
        }
        let decoded = BASE64.decode(self.auth.trim()).ok().and_then(|bytes| String::from_utf8(bytes).ok());
        let parts = decoded.as_deref().and_then(|text| text.split_once(':'));
        let (user, password) =
            parts.ok_or("unable to parse auth field, must be formatted as base64(username:password)")?;
        Ok(Some(Login { user: user.to_owned(), password: password.to_owned(), identity_token }))
    }
}

/// `https://index.docker.io/v1/` is `index.docker.io`.
fn host_and_path(place: &str) -> String {
    let place = place.strip_prefix("https://").or_else(|| place.strip_prefix("http://")).unwrap_or(place);
    let (host, path) = place.split_once('/').unwrap_or((place, ""));
    let path = path.strip_prefix("v1/").or_else(|| path.strip_prefix("v2/")).unwrap_or(path);
    if path.is_empty() { host.to_owned() } else { format!("{host}/{path}") }
}

/// A kubelet's rule: each label of the host may have wildcards, the port is the same, and the path begins alike.
fn is_for(place: &str, repository: &str) -> bool {
    let (place_host, place_path) = place.split_once('/').unwrap_or((place, ""));
    let (host, path) = repository.split_once('/').unwrap_or((repository, ""));
    let (place_name, place_port) = place_host.split_once(':').unwrap_or((place_host, ""));
    let (name, port) = host.split_once(':').unwrap_or((host, ""));
    let matches = |(pattern, label): (&str, &str)| Pattern::new(pattern).is_ok_and(|pattern| pattern.matches(label));
    place_port == port
        && path.starts_with(place_path)
        && place_name.split('.').count() == name.split('.').count()
        && place_name.split('.').zip(name.split('.')).all(matches)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn users(config: &str, repository: &str) -> Vec<String> {
        let keyring = Keyring::parse(config.as_bytes()).unwrap();
        keyring.find(repository).into_iter().map(|login| login.user).collect()
    }

    #[test]
    fn logins_are_found_as_a_kubelet_finds_them() {
        let all = r#"{"auths": {
            "https://index.docker.io/v1/": {"username": "hub"},
            "quay.io": {"username": "quay"},
            "quay.io/coreos": {"username": "coreos"},
            "*.azurecr.io": {"username": "azure"},
            "r?g.de:5000": {"username": "port"},
            "empty.de": {}
        }}"#;
        for (repository, found) in [
            ("docker.io/library/busybox", vec!["hub"]),
            ("quay.io/coreos/etcd", vec!["coreos", "quay"]),
            ("quay.io/other", vec!["quay"]),
            ("quay.io.evil.de/coreos", vec![]),
            ("a.azurecr.io/x", vec!["azure"]),
            ("a.b.azurecr.io/x", vec![]),
            ("reg.de:5000/x", vec!["port"]),
            ("reg.de/x", vec![]),
            ("empty.de/x", vec![]),
        ] {
            assert_eq!(users(all, repository), found, "{repository}");
        }
    }

    #[test]
    fn passwords_come_plain_or_encoded_and_are_never_shown() {
        // user:pass:word
        for auth in ["dXNlcjpwYXNzOndvcmQ=", "dXNlcjpwYXNzOndvcmQ"] {
            let keyring = Keyring::parse_old(format!(r#"{{"a.de": {{"auth": "{auth}"}}}}"#).as_bytes()).unwrap();
            let login = keyring.find("a.de/x").remove(0);
            assert_eq!((login.user.as_str(), login.password.as_str()), ("user", "pass:word"));
            assert!(!format!("{keyring:?}").contains("word"));
        }
        let wrong = Keyring::parse(br#"{"auths": {"a.de": {"auth": "eA=="}}}"#).unwrap_err();
        assert!(wrong.contains("must be formatted as base64(username:password)"), "{wrong}");
        assert!(Keyring::parse(b"{").is_err());
        assert!(!Keyring::parse(br#"{"auths": {"a.de": "secret"}}"#).unwrap_err().contains("secret"));
    }

    #[test]
    fn nulls_and_an_empty_file_are_accepted() {
        let config = r#"{"auths": {"a.de": {"username": "u", "auth": null}, "b.de": null}, "credsStore": null}"#;
        assert_eq!(users(config, "a.de/x"), ["u"]);
        assert!(users("\n", "a.de/x").is_empty() && users(r#"{"auths": null}"#, "a.de/x").is_empty());
    }

    #[test]
    fn an_identity_token_is_part_of_the_fingerprint() {
        let fingerprint = |token: Option<&str>| {
            Login { user: "u".into(), password: "p".into(), identity_token: token.map(str::to_owned) }.fingerprint()
        };
        assert_eq!(fingerprint(None), Digest::of(b"u\0p"), "as stored by earlier releases");
        assert_ne!(fingerprint(Some("a")), fingerprint(Some("b")));
    }

    #[test]
    fn a_configuration_may_come_from_any_editor() {
        for bytes in text_file::samples::saved_forms("{\"auths\":\n{\"a.de\": {\"username\": \"zoé\"}}}\n") {
            assert_eq!(Keyring::parse(&bytes).unwrap().find("a.de/x")[0].user, "zoé");
        }
        let error = Keyring::parse(b"{\"auths\":\n{\"a.de\": {\"username\": \"zo\xe9\"}}}").unwrap_err();
        assert!(error.starts_with("line 2, column 26: the text is not valid UTF-8"), "{error}");
    }
}
