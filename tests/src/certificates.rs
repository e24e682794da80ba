//! Reads the certificates of a cluster.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::path::Path;
use std::time::SystemTime;

use base64::prelude::{BASE64_STANDARD, Engine};
use pki::Info;
use serde_json::Value;

use crate::cluster::Client;
use crate::patience::{eventually, seconds};

pub fn now() -> i64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() as i64
}

/// `raftsman certificate list`, once `is_ready` accepts it.
#[track_caller]
pub fn wait_listed(admin: &Client, is_ready: impl Fn(&Value) -> bool) -> Value {
    eventually(seconds(120), || {
        let ran = admin.raftsman(&["certificate", "list", "-o", "json"]);
        serde_json::from_str(&ran.stdout).ok().filter(&is_ready).ok_or_else(|| ran.to_string())
    })
}

pub fn of_kind<'a>(list: &'a Value, kind: &str) -> Vec<&'a Value> {
    list["certificates"].as_array().unwrap().iter().filter(|certificate| certificate["kind"] == kind).collect()
}

pub fn certificate(path: &Path) -> Info {
    Info::from_pem(&std::fs::read_to_string(path).unwrap()).unwrap()
}

pub fn client_certificate(kubeconfig: &Path) -> Info {
    let config: Value = serde_saphyr::from_slice(&std::fs::read(kubeconfig).unwrap()).unwrap();
    let data = config["users"][0]["user"]["client-certificate-data"].as_str().expect("it embeds a certificate");
    Info::from_pem(str::from_utf8(&BASE64_STANDARD.decode(data).unwrap()).unwrap()).unwrap()
}
