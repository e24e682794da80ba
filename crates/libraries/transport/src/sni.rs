//! Additional server certificates, chosen by the name that a client sends in its TLS handshake (SNI).

use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use crate::reload::Reloading;

/// The files of an additional certificate. Its text form is kube-apiserver's: `CERT,KEY[:NAME,...]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SniFiles {
    /// The certificate with its chain, in PEM.
    pub certificate: PathBuf,
    /// Its key, in PEM.
    pub key: PathBuf,
    /// The lower-case names to use it for; `*.` matches one label. If there are none, it is used for those of its own names
    /// that the port's default certificate lacks, so that a wildcard cannot capture the names by which agents connect.
    pub names: Vec<String>,
}

/// Why a text is not a valid [`SniFiles`].
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidSni {
    #[error("expected CERT,KEY or CERT,KEY:NAME,..., such as console.crt,console.key")]
    Files,
    #[error("{0:?} is not a DNS name; clients send no SNI for an IP address")]
    Name(String),
}

impl FromStr for SniFiles {
    type Err = InvalidSni;

    fn from_str(text: &str) -> Result<Self, InvalidSni> {
        let (files, names) = text.split_once(':').map_or((text, None), |(files, names)| (files, Some(names)));
        let files: Vec<&str> = files.split(',').map(str::trim).collect();
        let (certificate, key) = match files[..] {
            [certificate, key] if !certificate.is_empty() && !key.is_empty() => (certificate.into(), key.into()),
            _ => return Err(InvalidSni::Files),
        };
        let parse = |name: &str| match ServerName::try_from(name.strip_prefix("*.").unwrap_or(name)) {
            Ok(ServerName::DnsName(_)) => Ok(name.trim_end_matches('.').to_ascii_lowercase()),
            _ => Err(InvalidSni::Name(name.to_owned())),
        };
        let names = names.into_iter().flat_map(|names| names.split(',')).map(str::trim).map(parse);
        Ok(SniFiles { certificate, key, names: names.collect::<Result<_, _>>()? })
    }
}

/// An additional certificate. It reloads by itself, so a broken file cannot hold up the renewal of the default one.
#[derive(Clone)]
pub(crate) struct Additional {
    pub names: Vec<String>,
    pub key: Reloading<Arc<CertifiedKey>>,
}

/// Chooses the certificate for each handshake.
pub(crate) struct Resolver {
    pub default: Arc<CertifiedKey>,
    pub additional: Vec<Additional>,
}

impl Resolver {
    fn additional_for(&self, name: &str) -> Option<Arc<CertifiedKey>> {
        let is_listed = |it: &&Additional| it.names.iter().any(|pattern| matches(pattern, name));
        if let Some(listed) = self.additional.iter().find(is_listed) {
            return Some(listed.key.current());
        }
        let mut unlisted = self.additional.iter().filter(|it| it.names.is_empty()).map(|it| it.key.current());
        unlisted.find(|key| covers(key, name)).filter(|_| !covers(&self.default, name))
    }
}

impl ResolvesServerCert for Resolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let additional = hello.server_name().and_then(|name| self.additional_for(name));
        Some(additional.unwrap_or_else(|| self.default.clone()))
    }
}

impl std::fmt::Debug for Resolver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Resolver")
    }
}

fn matches(pattern: &str, name: &str) -> bool {
    match pattern.strip_prefix("*.") {
        Some(domain) => name.split_once('.').is_some_and(|(_, rest)| rest.eq_ignore_ascii_case(domain)),
        None => name.eq_ignore_ascii_case(pattern),
    }
}

fn covers(key: &CertifiedKey, name: &str) -> bool {
    let Some(Ok(certificate)) = key.cert.first().map(ParsedCertificate::try_from) else { return false };
    ServerName::try_from(name).is_ok_and(|name| rustls::client::verify_server_name(&certificate, &name).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_flag_has_two_files_and_optional_dns_names() {
        let parsed: SniFiles = "a.crt, a.key:UI.example.com,*.example.org".parse().unwrap();
        let names = vec!["ui.example.com".to_owned(), "*.example.org".to_owned()];
        assert_eq!(parsed, SniFiles { certificate: "a.crt".into(), key: "a.key".into(), names });
        for text in ["", "a.crt", "a.crt,", "a,b,c", ":name"] {
            assert_eq!(text.parse::<SniFiles>(), Err(InvalidSni::Files), "{text}");
        }
        for name in ["", "10.0.0.1", "a b", "*"] {
            assert_eq!(format!("a,b:{name}").parse::<SniFiles>(), Err(InvalidSni::Name(name.into())));
        }
    }

    #[test]
    fn a_wildcard_matches_one_label() {
        assert!(matches("*.example.org", "a.example.org"));
        assert!(!matches("*.example.org", "example.org") && !matches("*.example.org", "a.b.example.org"));
    }
}
