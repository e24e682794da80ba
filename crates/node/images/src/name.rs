//! Names of images as Docker reads them: `busybox` is `docker.io/library/busybox:latest`.

use std::fmt;

use crate::digest::Digest;

const DOCKER_HUB: &str = "docker.io";
const PATH_LENGTH_MAX: usize = 255;
const TAG_LENGTH_MAX: usize = 128;

/// An image's name, complete.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Name {
    /// A host, with a port where one is named.
    pub registry: String,
    /// The repository there, such as `library/busybox`.
    pub path: String,
    pub version: Version,
}

/// Which of a repository's images is meant.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Version {
    Tag(String),
    Digest(Digest),
}

impl Name {
    /// Errors are worded as a kubelet's.
    pub fn parse(text: &str) -> Result<Name, String> {
        parse(text).map_err(|problem| format!("couldn't parse image name {text:?}: {problem}"))
    }

    /// The name without tag and digest.
    pub fn repository(&self) -> String {
        format!("{}/{}", self.registry, self.path)
    }

    /// Another image of the same repository.
    pub fn at(&self, digest: &Digest) -> Name {
        Name { version: Version::Digest(digest.clone()), ..self.clone() }
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.version {
            Version::Tag(tag) => write!(f, "{}/{}:{tag}", self.registry, self.path),
            Version::Digest(digest) => write!(f, "{}/{}@{digest}", self.registry, self.path),
        }
    }
}

fn parse(text: &str) -> Result<Name, String> {
    const INVALID: &str = "invalid reference format";
    if text.len() == 64 && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f')) {
        return Err(format!("invalid repository name ({text}), cannot specify 64-byte hexadecimal strings"));
    }
    let (registry, rest) = split_registry(text);
    let repository = rest.split(':').next().unwrap_or_default();
    if repository.chars().any(char::is_uppercase) {
        return Err(format!("{INVALID}: repository name ({repository}) must be lowercase"));
    }
    let (rest, digest) = match rest.split_once('@') {
        Some((rest, digest)) => (rest, Some(digest)),
        None => (rest.as_str(), None),
    };
    let (path, tag) = match rest.split_once(':') {
        Some((path, tag)) => (path, Some(tag)),
        None => (rest, None),
    };
    if !is_registry(&registry) || !path.split('/').all(is_component) || !tag.is_none_or(is_tag) {
        return Err(INVALID.to_owned());
    }
    if path.len() > PATH_LENGTH_MAX {
        return Err(format!("repository name must not be more than {PATH_LENGTH_MAX} characters"));
    }
    // A digest says exactly which image is meant, whatever the tag beside it means by now.
    let version = match digest {
        Some(digest) => Version::Digest(Digest::parse(digest)?),
        None => Version::Tag(tag.unwrap_or("latest").to_owned()),
    };
    Ok(Name { registry, path: path.to_owned(), version })
}

/// The registry and the rest. What comes before the first slash is a registry only if it looks like a host.
fn split_registry(text: &str) -> (String, String) {
    let is_host = |host: &str| host == "localhost" || host.contains(['.', ':']) || host.chars().any(char::is_uppercase);
    let (registry, rest) = match text.split_once('/') {
        Some(("index.docker.io", rest)) => (DOCKER_HUB, rest),
        Some((host, rest)) if is_host(host) => (host, rest),
        _ => (DOCKER_HUB, text),
    };
    let is_official = registry == DOCKER_HUB && !rest.contains('/');
    (registry.to_owned(), if is_official { format!("library/{rest}") } else { rest.to_owned() })
}

fn is_registry(text: &str) -> bool {
    let port_at = text.rfind(':').filter(|at| !text[*at..].contains(']'));
    let (host, port) = port_at.map_or((text, "0"), |at| (&text[..at], &text[at + 1..]));
    let is_label = |label: &str| {
        let inside = label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
        inside && !label.is_empty() && !label.starts_with('-') && !label.ends_with('-')
    };
    let address = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    let is_host = match address {
        Some(address) => !address.is_empty() && address.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b':'),
        None => host.split('.').all(is_label),
    };
    is_host && !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit())
}

/// Letters and digits, with a dot, one or two underscores or any number of dashes between them.
fn is_component(text: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let is_separator = |part: &str| matches!(part, "" | "." | "_" | "__") || part.bytes().all(|byte| byte == b'-');
    text.starts_with(is_plain) && text.ends_with(is_plain) && text.split(is_plain).all(is_separator)
}

fn is_tag(text: &str) -> bool {
    let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    text.len() <= TAG_LENGTH_MAX && text.starts_with(is_word) && text.chars().all(|c| is_word(c) || ".-".contains(c))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_names_mean_what_docker_means() {
        let digest = format!("sha256:{}", "a".repeat(64));
        let with_digest = |name: &str| format!("{name}@{digest}");
        for (text, whole) in [
            ("busybox", "docker.io/library/busybox:latest".to_owned()),
            ("busybox:1.36", "docker.io/library/busybox:1.36".to_owned()),
            ("docker.io/busybox", "docker.io/library/busybox:latest".to_owned()),
            ("index.docker.io/a/b", "docker.io/a/b:latest".to_owned()),
            ("a/b:x", "docker.io/a/b:x".to_owned()),
            ("localhost/b", "localhost/b:latest".to_owned()),
            ("host:5000/x", "host:5000/x:latest".to_owned()),
            ("[::1]:5000/x/y:1", "[::1]:5000/x/y:1".to_owned()),
            ("ghcr.io/a__b/c---d.e:V1_2", "ghcr.io/a__b/c---d.e:V1_2".to_owned()),
            (&with_digest("a/b:x"), with_digest("docker.io/a/b")),
        ] {
            assert_eq!(Name::parse(text).map(|name| name.to_string()), Ok(whole.clone()), "{text}");
            assert_eq!(Name::parse(&whole).map(|name| name.to_string()), Ok(whole), "{text}");
        }
    }

    #[test]
    fn a_wrong_name_is_told_in_a_kubelets_words() {
        let invalid = "invalid reference format";
        let id = "a".repeat(64);
        for (text, problem) in [
            ("", invalid.to_owned()),
            ("a b", invalid.to_owned()),
            ("busybox:", invalid.to_owned()),
            ("busybox:-x", invalid.to_owned()),
            ("a//b", invalid.to_owned()),
            ("a/../b", invalid.to_owned()),
            ("-a.de/b", invalid.to_owned()),
            ("a.de:x/b", invalid.to_owned()),
            ("a___b", invalid.to_owned()),
            ("Busybox", "invalid reference format: repository name (library/Busybox) must be lowercase".to_owned()),
            ("a@sha256:1", "invalid checksum digest length".to_owned()),
            ("a@md5:1", "unsupported digest algorithm".to_owned()),
            (&id, format!("invalid repository name ({id}), cannot specify 64-byte hexadecimal strings")),
        ] {
            assert_eq!(Name::parse(text), Err(format!("couldn't parse image name {text:?}: {problem}")));
        }
    }
}
