//! A web server for the published keys, and a verifier such as a cloud has.

use std::path::PathBuf;
use std::process::Command;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use ring::signature::{ECDSA_P256_SHA256_FIXED, UnparsedPublicKey};
use serde_json::Value;
use tempfile::TempDir;
use tests::cluster::Daemon;
use tests::patience::until_ok;
use tests::process::{Ran, free_port, text};

pub struct Issuer {
    pub url: String,
    _server: Daemon,
    directory: TempDir,
}

impl Issuer {
    pub fn start() -> Issuer {
        let (directory, address) = (tempfile::tempdir().unwrap(), format!("127.0.0.1:{}", free_port()));
        let openssl = |line: &str| {
            let mut command = Command::new("openssl");
            command.args(line.split(' ')).current_dir(&directory);
            command
        };
        let request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=issuer \
                       -addext subjectAltName=IP:127.0.0.1 -out tls.crt -keyout tls.key";
        Ran::run(&mut openssl(request)).ok();
        let serve = openssl(&format!("s_server -WWW -cert tls.crt -key tls.key -accept {address}"));
        let _server = Daemon::launch(directory.path(), "issuer", serve);
        Issuer { url: format!("https://{address}/prod"), _server, directory }
    }

    /// The directory that the URL serves.
    pub fn root(&self) -> PathBuf {
        self.directory.path().join("prod")
    }

    pub fn certificate(&self) -> PathBuf {
        self.directory.path().join("tls.crt")
    }

    /// Follows the discovery document.
    pub fn key_set(&self) -> String {
        let ca = self.certificate();
        let get = |url: &str| {
            until_ok(|| Ran::run(Command::new("curl").args(["-sSf", "--noproxy", "*", "--cacert", text(&ca), url])))
        };
        let found: Value =
            serde_json::from_str(&get(&format!("{}/.well-known/openid-configuration", self.url))).unwrap();
        get(found["jwks_uri"].as_str().unwrap())
    }
}

/// Whether any key of the set has signed the token, whatever its ID.
pub fn verifies(key_set: &str, token: &str) -> bool {
    let decode = |text: &str| BASE64_URL_SAFE_NO_PAD.decode(text).unwrap();
    let (signed, signature) = token.trim().rsplit_once('.').unwrap();
    let key_set: Value = serde_json::from_str(key_set).unwrap();
    key_set["keys"].as_array().unwrap().iter().any(|key| {
        let point = [vec![4], decode(key["x"].as_str().unwrap()), decode(key["y"].as_str().unwrap())].concat();
        UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, point).verify(signed.as_bytes(), &decode(signature)).is_ok()
    })
}
