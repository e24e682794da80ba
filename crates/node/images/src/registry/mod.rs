//! Registries: which of them has an image, and what is said to them.
//!
//! This speaks the OCI distribution protocol on a plain HTTP client. The crates for that protocol read manifests, tokens and
//! errors whole, however long a hostile registry makes them, and keep one login for each registry, where each Pod has its own.

mod auth;
mod http;
mod progress;
mod repository;
mod retry;

use std::path::PathBuf;
use std::sync::Arc;

use reqwest::Url;

use crate::logins::Logins;
use crate::name::Name;
pub use http::{Cause, Problem};
use http::{Http, is_near};
pub use progress::{Progress, Stall, StallKind};
pub use repository::Repository;
pub use retry::Retry;

/// Docker Hub's registry answers under another name than its images have.
const DOCKER_HUB: &str = "https://registry-1.docker.io";

/// Another place for the images of a registry.
#[derive(Clone, Debug, PartialEq)]
pub struct Mirror {
    /// The registry whose images it has, such as `docker.io`.
    pub of: String,
    /// The path in it comes before that of each image.
    pub url: Url,
}

impl Mirror {
    /// `HOST=URL`
    pub fn parse(text: &str) -> Result<Mirror, String> {
        let expected = "expected HOST=URL, such as docker.io=https://mirror.example.com";
        let (of, url) = text.split_once('=').filter(|(of, _)| !of.is_empty()).ok_or(expected)?;
        let url: Url = url.parse().map_err(|error| format!("{url:?}: {error}; {expected}"))?;
        match url.scheme() {
            "https" => {}
            "http" if is_near(&url) => {}
            "http" => {
                return Err(format!("{url}: plain http is only allowed for this host's own addresses; use https"));
            }
            _ => return Err(format!("{url}: {expected}")),
        }
        Ok(Mirror { of: of.to_owned(), url })
    }
}

/// All registries, as this node reaches them.
pub struct Registries {
    http: Http,
    mirrors: Vec<Mirror>,
}

impl Registries {
    /// `authorities` are PEM files with certificates that are trusted beside the system's.
    pub fn new(mirrors: Vec<Mirror>, authorities: &[PathBuf]) -> Result<Registries, http::SetupError> {
        Ok(Registries { http: Http::new(authorities)?, mirrors })
    }

    /// Where the image may be, in the order in which to ask. A login is only for the host that it names: a mirror never gets
    /// those of the registry.
    pub async fn sources(&self, name: &Name, logins: &Arc<Logins>) -> Vec<Repository> {
        let mut sources = Vec::new();
        for mirror in self.mirrors.iter().filter(|mirror| mirror.of == name.registry) {
            let prefix = mirror.url.path().trim_matches('/');
            let path = if prefix.is_empty() { name.path.clone() } else { format!("{prefix}/{}", name.path) };
            let host = host(&mirror.url);
            let place = Place { url: mirror.url.clone(), path, mirrored: Some(name.registry.clone()) };
            sources.extend(self.repositories(&host, place, logins).await);
        }
        let url = match name.registry.as_str() {
            "docker.io" => DOCKER_HUB.to_owned(),
            registry => format!("https://{registry}"),
        };
        // A name that was parsed has a host that an address can have; if not, nobody is asked.
        if let Ok(url) = url.parse() {
            let place = Place { url, path: name.path.clone(), mirrored: None };
            sources.extend(self.repositories(&name.registry, place, logins).await);
        }
        sources
    }

    /// One for each login, or an anonymous one.
    async fn repositories(&self, host: &str, place: Place, logins: &Arc<Logins>) -> Vec<Repository> {
        let with = |login, is_pods| Repository::new(self.http.clone(), place.clone(), login, is_pods, logins.clone());
        match logins.find(host, &place.path).await {
            found if found.is_empty() => vec![with(None, false)],
            found => found.into_iter().map(|(login, is_pods)| with(Some(login), is_pods)).collect(),
        }
    }
}

/// A repository's address.
#[derive(Clone, Debug)]
struct Place {
    url: Url,
    path: String,
    /// The registry that this one stands for.
    mirrored: Option<String>,
}

fn host(url: &Url) -> String {
    let host = url.host_str().unwrap_or_default();
    url.port().map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::credentials::Keyring;

    #[tokio::test]
    async fn a_mirror_gets_its_own_logins_alone() {
        let mirrors = ["docker.io=https://mirror.de/hub", "quay.io=https://other.de"];
        let mirrors = mirrors.iter().map(|text| Mirror::parse(text).unwrap()).collect();
        let registries = Registries::new(mirrors, &[]).unwrap();
        let pod = Keyring::parse(br#"{"auths": {"docker.io": {"username": "pod"}}}"#).unwrap();
        let node = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&node, r#"{"auths": {"mirror.de": {"username": "m"}, "docker.io": {"username": "n"}}}"#)
            .unwrap();
        let logins = Arc::new(Logins::load(pod, Some(node.path())));
        let asked = async |name: &str| -> Vec<String> {
            let sources = registries.sources(&Name::parse(name).unwrap(), &logins).await;
            sources.iter().map(|source| format!("{source} {:?}", source.pod_login())).collect()
        };
        assert_eq!(
            asked("busybox").await,
            [
                "m@https://mirror.de/v2/hub/library/busybox None",
                "pod@https://registry-1.docker.io/v2/library/busybox Some(Login(pod))",
                "n@https://registry-1.docker.io/v2/library/busybox None",
            ]
        );
        assert_eq!(asked("ghcr.io/a/b").await, ["https://ghcr.io/v2/a/b None"]);
    }

    #[test]
    fn plain_http_stays_on_the_machine() {
        for text in ["a=http://127.0.0.1:5000", "a=http://localhost/x", "a=http://[::1]:1", "a=https://b.de"] {
            assert!(Mirror::parse(text).is_ok(), "{text}");
        }
        for text in ["a=http://10.0.0.1", "a=http://localhost.evil.de", "a", "=https://b.de", "a=ftp://b.de", "a=b"] {
            assert!(Mirror::parse(text).is_err(), "{text}");
        }
    }
}
