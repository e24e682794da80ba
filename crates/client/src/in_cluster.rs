//! The configuration that a Pod gets from its node: the API server's address in the environment, and the files of its
//! ServiceAccount.

use std::io::ErrorKind;
use std::net::Ipv6Addr;
use std::path::{Path, PathBuf};

use crate::config::{Config, Identity, Source};

/// Where a Pod finds `token`, `ca.crt` and `namespace`.
const DIRECTORY: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const HOST: &str = "KUBERNETES_SERVICE_HOST";
const PORT: &str = "KUBERNETES_SERVICE_PORT";

/// Why a Pod cannot use its ServiceAccount. No message quotes the token.
#[derive(Debug, thiserror::Error)]
pub enum InClusterError {
    #[error(
        "this Pod has no ServiceAccount token, because {} does not exist; submit a new Job with `--service-account NAME` \
         or serviceAccountName, and remove any `automountServiceAccountToken: false` from the Pod and the account",
        .0.display()
    )]
    NotMounted(PathBuf),
    #[error("cannot read {}: {source}; mount the ServiceAccount's files so that this user can read them", .path.display())]
    Read { path: PathBuf, source: std::io::Error },
    #[error("invalid {PORT}: {0:?}; set it to the API server's port, or leave it to the node")]
    Port(String),
}

/// `None` outside a Pod.
pub(crate) fn read() -> Option<Result<Config, InClusterError>> {
    let host = std::env::var(HOST).ok().filter(|host| !host.is_empty())?;
    Some(read_at(&host, &std::env::var(PORT).unwrap_or_default(), Path::new(DIRECTORY)))
}

fn read_at(host: &str, port: &str, directory: &Path) -> Result<Config, InClusterError> {
    let port: u16 = port.parse().map_err(|_| InClusterError::Port(port.to_owned()))?;
    let host = if host.parse::<Ipv6Addr>().is_ok() { format!("[{host}]") } else { host.to_owned() };
    let credentials = credentials(directory)?;
    Ok(Config {
        servers: vec![format!("https://{host}:{port}")],
        namespace: Some(text(&directory.join("namespace"))?),
        source: Some(Source::of_service_account(directory)),
        ..credentials
    })
}

/// The token and the CA, both of which the node replaces while the Pod runs.
pub(crate) fn credentials(directory: &Path) -> Result<Config, InClusterError> {
    let token = text(&directory.join("token")).map_err(|error| match error {
        InClusterError::Read { path, source } if source.kind() == ErrorKind::NotFound => {
            InClusterError::NotMounted(path)
        }
        other => other,
    })?;
    let ca = text(&directory.join("ca.crt"))?;
    Ok(Config { identity: Identity::Token(token), ca: Some(ca.into_bytes()), ..Config::default() })
}

fn text(path: &Path) -> Result<String, InClusterError> {
    match std::fs::read_to_string(path) {
        Ok(text) => Ok(text.trim().to_owned()),
        Err(source) => Err(InClusterError::Read { path: path.to_owned(), source }),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::Client;

    fn mounted() -> tempfile::TempDir {
        let directory = tempfile::tempdir().unwrap();
        for (name, content) in [("token", "first\n"), ("ca.crt", "CA"), ("namespace", "vision")] {
            std::fs::write(directory.path().join(name), content).unwrap();
        }
        directory
    }

    #[test]
    fn a_pod_has_a_server_a_namespace_and_a_token() {
        let directory = mounted();
        let config = read_at("kubernetes.default.svc", "443", directory.path()).unwrap();
        assert_eq!(config.servers, ["https://kubernetes.default.svc:443"]);
        assert_eq!(config.namespace.as_deref(), Some("vision"));
        assert_eq!(config.identity, Identity::Token("first".into()));
        assert_eq!(read_at("::1", "6443", directory.path()).unwrap().servers, ["https://[::1]:6443"]);
    }

    #[test]
    fn errors_name_what_is_missing() {
        let directory = mounted();
        let error = |port: &str| read_at("127.0.0.1", port, directory.path()).unwrap_err().to_string();
        assert!(error("").starts_with("invalid KUBERNETES_SERVICE_PORT"));
        std::fs::remove_file(directory.path().join("ca.crt")).unwrap();
        assert!(error("443").contains("ca.crt"));
        std::fs::remove_file(directory.path().join("token")).unwrap();
        assert!(error("443").contains("automountServiceAccountToken"));
    }

    #[tokio::test]
    async fn a_running_client_takes_the_rotated_token() {
        let directory = mounted();
        let config = read_at("127.0.0.1", "1", directory.path()).unwrap();
        // Without TLS, the CA is not parsed.
        let client = Client::connect(&Config { servers: vec!["http://127.0.0.1:1".into()], ..config }).unwrap();
        let first = client.servers.current();
        std::fs::write(directory.path().join("token"), "second").unwrap();
        tokio::time::timeout(Duration::from_secs(30), first.superseded()).await.expect("the token is read again");
        assert_eq!(client.servers.config().identity, Identity::Token("second".into()));
    }
}
