//! Collects what `raftsman status` shows. A source that fails is noted, and the others are still read.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use api::findings::{Certificate, api_ports};
use chrono::Utc;
use client::Client;
use data_dir::known_members::{self, KnownMember};
use data_dir::member::MemberFiles;
use exit_code::Failure;
use http_client::{Proxy, Trust};
use proto::raftsman_v1::KeyState;
use tokio::net::TcpStream;

use super::StatusArgs;
use super::keys::{FetchError, KeySets, key_ids};
#[cfg(feature = "full")]
use super::local::{from_store, lost_address, newest_snapshot};
use super::report::Facts;
use crate::store::{ReceivedStatus, best_status};

const DEFAULT_STORE: &str = "https://127.0.0.1:2379";
/// For the requests that follow a response, which the server answers from its cache.
const DETAIL_TIMEOUT: Duration = Duration::from_secs(10);
const KEY_SET_TIMEOUT: Duration = Duration::from_secs(3);
const KEY_SET_BYTES_MAX: usize = 1 << 20;

/// The facts, and why there is no [`Facts::cluster`] if there is none.
///
/// # Errors
/// If there is nothing at all to look at.
pub async fn gather(args: &StatusArgs) -> Result<(Facts, Option<Failure>), Failure> {
    // The default kubeconfig may belong to another cluster than a named store.
    let names_store = args.pki_dir.is_some() || !args.store_endpoints.is_empty();
    let connection = args.cluster.connection();
    // The data directory of a `pki create` server has no kubeconfig.
    let lacks_kubeconfig = args.cluster.data_dir.as_ref().is_some_and(|dir| !dir.join("admin.kubeconfig").exists());
    let config = (!names_store || (connection.is_named() && !lacks_kubeconfig)).then(|| connection.config());
    if let Some(url) =
        args.store_endpoints.iter().find(|url| !url.starts_with("https://") && !url.starts_with("http://"))
    {
        return Err(Failure::Usage(format!("--store-endpoints {url:?}: expected https://HOST:PORT")));
    }
    let data_dir = args.cluster.data_dir.clone().or_else(|| data_dir_of(config.as_ref()?.as_ref().ok()?));
    let pki_dir = args.pki_dir.clone().or_else(|| Some(data_dir.as_ref()?.join("pki")).filter(|pki| pki.is_dir()));
    let mut facts = Facts {
        #[cfg(feature = "full")]
        local_snapshot: data_dir.as_deref().and_then(newest_snapshot),
        ..Facts::default()
    };
    if let Some(directory) = &pki_dir {
        facts.certificates = local_certificates(directory)?;
    } else if !args.store_endpoints.is_empty() && args.store_endpoints.iter().all(|url| url.starts_with("https:")) {
        return Err(Failure::Usage("--store-endpoints needs a server's --pki-dir or --data-dir".to_owned()));
    }

    let mut failure = None;
    if let Some(config) = config {
        let asked = match config.and_then(|config| Ok((config, connection.open()?.client))) {
            Ok((config, client)) => {
                facts.certificates.extend(client_certificate(&config));
                from_api(&client, config.ca.as_deref().unwrap_or_default(), &mut facts).await
            }
            Err(failure) if pki_dir.is_none() && !names_store => return Err(failure),
            Err(failure) => Err(failure),
        };
        let Err(error) = asked else { return Ok((facts, None)) };
        facts.api_error = Some(error.to_string());
        #[cfg(feature = "full")]
        {
            facts.lost_address = data_dir.as_deref().and_then(lost_address);
        }
        failure = Some(error);
    } else {
        facts.unavailable.insert("api".to_owned(), "no --kubeconfig was given".to_owned());
    }

    let members = store_members(args, data_dir.as_deref());
    if !members.is_empty() {
        failure = match (from_store(members, pki_dir.as_deref(), &mut facts).await, failure) {
            (Ok(()), _) => None,
            (Err(_), Some(denied @ Failure::Denied(_))) => Some(denied),
            (Err(unreachable), _) => Some(unreachable),
        };
    }
    Ok((facts, failure))
}

#[cfg(not(feature = "full"))]
async fn from_store(_: Vec<KnownMember>, _: Option<&Path>, _: &mut Facts) -> Result<(), Failure> {
    Err(crate::linux_package::forward("reading the status from the store"))
}

async fn from_api(client: &Client, ca: &[u8], facts: &mut Facts) -> Result<(), Failure> {
    let ReceivedStatus { status, at } = best_status(client).await?;
    facts.received = Some(at);
    facts.source = Some(client.server().url.to_string());
    let (certificates, tenancy, servers, key_sets) = tokio::join!(
        detail(client.list_certificates()),
        detail(client.tenancy_warnings("")),
        detail(client.servers()),
        key_sets(status.keys.as_ref(), ca)
    );
    facts.key_sets = key_sets;
    facts.api_ports = api_ports::plan(servers.as_deref().unwrap_or_default(), &status.members);
    futures::future::join_all(facts.api_ports.iter_mut().map(connect)).await;
    facts.is_unadvertised = servers.is_ok_and(|servers| servers.is_empty());
    facts.cluster = Some(status);
    facts.tenancy = noted(&mut facts.unavailable, "tenancy", tenancy).unwrap_or_default();
    if let Some(list) = noted(&mut facts.unavailable, "certificates", certificates) {
        // The list includes this server's.
        facts.certificates.retain(|certificate| certificate.kind != "File");
        facts.certificates.extend(list.certificates.into_iter().map(Certificate::from));
        facts.ca_rotation = list.rotation;
    }
    Ok(())
}

async fn connect(probe: &mut api_ports::Probe) {
    let connection = tokio::time::timeout(api_ports::TIMEOUT, TcpStream::connect(probe.address.as_str())).await;
    probe.is_open = matches!(connection, Ok(Ok(_)));
}

async fn key_sets(keys: Option<&KeyState>, ca: &[u8]) -> KeySets {
    let mut fetches = Vec::new();
    for url in keys.into_iter().flat_map(|keys| keys.earlier_key_set_urls.iter().chain([&keys.key_set_url])) {
        fetches.extend((!url.is_empty()).then_some(async move { (url.clone(), key_set(url, ca).await) }));
    }
    futures::future::join_all(fetches).await.into_iter().collect()
}

/// Fetches the published keys without credentials, as a verifier does.
async fn key_set(url: &str, ca: &[u8]) -> Result<Vec<String>, FetchError> {
    let failed = |error| FetchError::Request(connection_error::root(&error).to_string());
    let mut trust = Trust::system();
    // The issuer may be a load balancer in front of the servers. A kubeconfig need not have a CA.
    trust.add_pem(&String::from_utf8_lossy(ca)).ok();
    let http = http_client::builder(&trust, Proxy::FromEnvironment).timeout(KEY_SET_TIMEOUT).build().map_err(failed)?;
    let mut response = http.get(url).send().await.map_err(failed)?;
    match response.status().as_u16() {
        200 => {}
        404 | 410 => return Ok(Vec::new()),
        code => return Err(FetchError::Status(code)),
    }
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(failed)? {
        body.extend(chunk);
        if body.len() > KEY_SET_BYTES_MAX {
            return Err(FetchError::Invalid);
        }
    }
    key_ids(&body).ok_or(FetchError::Invalid)
}

async fn detail<T>(request: impl Future<Output = Result<T, client::Error>>) -> Result<T, String> {
    match tokio::time::timeout(DETAIL_TIMEOUT, request).await {
        Ok(response) => response.map_err(|error| error.to_string()),
        Err(_) => Err("the API server did not respond in time".to_owned()),
    }
}

fn noted<T>(unavailable: &mut BTreeMap<String, String>, section: &str, result: Result<T, String>) -> Option<T> {
    result.map_err(|error| unavailable.insert(section.to_owned(), error)).ok()
}

/// The server's data directory, if the kubeconfig is the one in it.
fn data_dir_of(config: &client::Config) -> Option<PathBuf> {
    let [kubeconfig] = config.kubeconfigs() else { return None };
    let directory = kubeconfig.parent()?;
    (kubeconfig.ends_with("admin.kubeconfig") && directory.join("pki/api.crt").exists()).then(|| directory.to_owned())
}

/// The members to ask. Those from a flag or a default have only a URL.
fn store_members(args: &StatusArgs, data_dir: Option<&Path>) -> Vec<KnownMember> {
    let unnamed = |client_url: String| KnownMember { id: 0, name: String::new(), client_url };
    if !args.store_endpoints.is_empty() {
        return args.store_endpoints.iter().cloned().map(unnamed).collect();
    }
    let known = data_dir.map(known_members::read).unwrap_or_default();
    if !known.is_empty() {
        return known;
    }
    let own = data_dir.and_then(data_dir::server_record::store_url);
    own.or_else(|| args.pki_dir.is_some().then(|| DEFAULT_STORE.to_owned())).into_iter().map(unnamed).collect()
}

fn local_certificates(directory: &Path) -> Result<Vec<Certificate>, Failure> {
    let found = data_dir::inventory::member(&MemberFiles::at(directory));
    if found.is_empty() {
        return Err(Failure::Failed(format!(
            "{} has no certificates that you can read; name a server's PKI directory, and run this as its user",
            directory.display()
        )));
    }
    let owner = directory.display().to_string();
    Ok(found.into_iter().map(|(name, info)| certificate("File", &owner, name, &info)).collect())
}

fn client_certificate(config: &client::Config) -> Option<Certificate> {
    let client::Identity::Certificate { certificate: pem, .. } = &config.identity else { return None };
    let info = pki::Info::from_pem(str::from_utf8(pem).ok()?).ok()?;
    Some(certificate("Kubeconfig", &info.common_name, "client", &info))
}

fn certificate(kind: &str, owner: &str, name: &str, info: &pki::Info) -> Certificate {
    Certificate {
        kind: kind.to_owned(),
        owner: owner.to_owned(),
        name: name.to_owned(),
        not_after: info.not_after,
        expiring: info.is_expiring(Utc::now()),
        renews: None,
    }
}
