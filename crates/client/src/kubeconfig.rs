//! Turns kubeconfig files into a [`Config`], following kubectl's rules.
//!
//! Only the selected context, its cluster and its user are used. A setting of theirs that this client cannot honor is
//! an error, because ignoring it would send requests by another route or as another user.

use std::path::PathBuf;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};

use crate::config::{Config, Identity, Source};
pub use error::KubeconfigError;
use merged::{Entry, Merged};
use plugin::{Issued, Plugin};

mod error;
mod merged;
mod plugin;
#[cfg(test)]
mod tests;

/// Unsupported settings of a user, and what to do instead.
const UNSUPPORTED_FOR_USERS: [(&[&str], &str); 3] = [
    (&["auth-provider"], "use `raftsman login`, an exec plugin, a client certificate or a token"),
    (&["username", "password"], "use a client certificate or a token"),
    (&["as", "as-uid", "as-groups", "as-user-extra"], "use that user's own credentials instead of impersonation"),
];

/// Merges `paths` and follows `context`, or the current one.
pub(crate) fn read(paths: &[PathBuf], context: Option<&str>) -> Result<Config, KubeconfigError> {
    match resolve(&Merged::read(paths)?, paths, context)? {
        (config, Some(plugin)) => Ok(Config { identity: plugin.run()?.identity, ..config }),
        (config, None) => Ok(config),
    }
}

/// What [`reread`] keeps between calls.
#[derive(Default)]
pub(crate) struct Known {
    merged: Option<Merged>,
    /// Without this, the plugin runs again.
    pub issued: Option<Issued>,
    pub has_plugin: bool,
}

/// As [`read`], but reuses what is `known` while the kubeconfigs are unchanged. The files that they name are always read.
pub(crate) async fn reread(source: &Source, known: &mut Known) -> Result<Config, KubeconfigError> {
    if !known.merged.as_ref().is_some_and(Merged::is_current) {
        *known = Known::default();
    }
    let merged = known.merged.take().map_or_else(|| Merged::read(&source.paths), Ok)?;
    let (config, plugin) = resolve(known.merged.insert(merged), &source.paths, Some(&source.context))?;
    known.has_plugin = plugin.is_some();
    let Some(plugin) = plugin else { return Ok(config) };
    let valid = match known.issued.take().filter(|issued| chrono::Utc::now() < issued.expires) {
        Some(valid) => valid,
        None => plugin.run_quietly().await?,
    };
    Ok(Config { identity: known.issued.insert(valid).identity.clone(), ..config })
}

/// Also returns the plugin that provides the identity. As in kubectl, a token or a certificate takes precedence.
fn resolve(
    merged: &Merged,
    paths: &[PathBuf],
    context: Option<&str>,
) -> Result<(Config, Option<Plugin>), KubeconfigError> {
    let context = merged.context(context)?;
    let cluster_name = context.text("cluster")?.ok_or_else(|| context.invalid("does not specify a cluster"))?;
    let cluster = merged.cluster(cluster_name)?;
    let user = context.text("user")?.map(|name| merged.user(name)).transpose()?;
    require_supported(cluster)?;
    let config = Config {
        servers: servers(merged, context, cluster)?,
        line: None,
        ca: pem(cluster, "certificate-authority")?,
        identity: user.map(identity).transpose()?.unwrap_or_default(),
        server_name: cluster.text("tls-server-name")?.map(str::to_owned),
        namespace: context.text("namespace")?.map(str::to_owned),
        // A pipe cannot be read again.
        source: paths
            .iter()
            .all(|path| path.is_file())
            .then(|| Source { paths: paths.to_vec(), context: context.name.clone() }),
        server_cache: None,
    };
    let user = user.filter(|user| user.has("exec") && config.identity == Identity::Anonymous);
    let plugin = user.map(|user| Plugin::of(user, || cluster_info(&config, &merged.typed(cluster))));
    Ok((config, plugin.transpose()?))
}

/// `spec.cluster` of an ExecCredential.
fn cluster_info(config: &Config, cluster: &Value) -> Value {
    let mut extensions = cluster["extensions"].as_array().into_iter().flatten();
    let extension = extensions.find(|it| it["name"] == "client.authentication.k8s.io/exec");
    let fields = [
        ("server", json!(config.servers[0])),
        ("tls-server-name", json!(config.server_name)),
        ("certificate-authority-data", json!(config.ca.as_ref().map(|ca| BASE64_STANDARD.encode(ca)))),
        ("disable-compression", cluster["disable-compression"].clone()),
        ("config", json!(extension.map(|it| &it["extension"]))),
    ];
    fields.into_iter().filter(|(_, value)| !value.is_null()).collect()
}

fn require_supported(cluster: &Entry) -> Result<(), KubeconfigError> {
    if cluster.flag("insecure-skip-tls-verify")? {
        return Err(cluster.invalid("insecure-skip-tls-verify is not supported; set certificate-authority"));
    }
    if cluster.has("proxy-url") {
        return Err(cluster.invalid("proxy-url is not supported; connect to the API server directly"));
    }
    Ok(())
}

/// The servers of the cluster, followed by the other members of its control plane.
///
/// `raftsman pki create` writes one cluster and one context for each member, because kubectl knows one server per
/// cluster. Members are recognized by having the same file, inline CA and user.
fn servers(merged: &Merged, context: &Entry, cluster: &Entry) -> Result<Vec<String>, KubeconfigError> {
    let mut servers = urls(cluster)?;
    let (user, ca) = (context.text("user")?, cluster.text("certificate-authority-data")?);
    let members = merged
        .contexts()
        .filter(|other| other.text("user").ok() == Some(user))
        .filter_map(|other| merged.cluster(other.text("cluster").ok()??).ok())
        .filter(|other| ca.is_some() && other.text("certificate-authority-data").ok() == Some(ca))
        .filter(|other| other.file == cluster.file && require_supported(other).is_ok());
    for url in members.flat_map(|member| urls(member).unwrap_or_default()) {
        if !servers.contains(&url) {
            servers.push(url);
        }
    }
    Ok(servers)
}

/// The URLs in `server`. Several, separated by commas, are a Raftsman extension.
fn urls(cluster: &Entry) -> Result<Vec<String>, KubeconfigError> {
    let mut urls = Vec::new();
    for server in cluster.text("server")?.unwrap_or_default().split(',').map(str::trim).filter(|url| !url.is_empty()) {
        let url = if server.contains("://") { server.to_owned() } else { format!("https://{server}") };
        let uri: http::Uri = url.parse().map_err(|error| cluster.invalid(format!("server {server:?}: {error}")))?;
        if !matches!(uri.scheme_str(), Some("http" | "https")) || uri.path() != "/" {
            return Err(cluster.invalid(format!("server {server:?} is not supported; use https://HOST:PORT")));
        }
        if !urls.contains(&url) {
            urls.push(url);
        }
    }
    if urls.is_empty() { Err(cluster.invalid("has no server")) } else { Ok(urls) }
}

fn identity(user: &Entry) -> Result<Identity, KubeconfigError> {
    for (keys, advice) in UNSUPPORTED_FOR_USERS {
        if let Some(key) = keys.iter().find(|key| user.has(key)) {
            return Err(user.invalid(format!("{key} is not supported; {advice}")));
        }
    }
    match (pem(user, "client-certificate")?, pem(user, "client-key")?) {
        (Some(certificate), Some(key)) => return Ok(Identity::Certificate { certificate, key }),
        (None, None) => {}
        _ => return Err(user.invalid("client-certificate and client-key must be specified together")),
    }
    // As in kubectl, the inline token is the fallback for a file that is unreadable or empty.
    let from_file = user.file_content("tokenFile", |text| Ok(text.strict()?.trim().to_owned()));
    match (from_file, user.text("token")?) {
        (Ok(Some(token)), _) if !token.is_empty() => Ok(Identity::Token(token)),
        (_, Some(token)) => Ok(Identity::Token(token.trim().to_owned())),
        (Ok(Some(_)), None) => Err(user.invalid("tokenFile is empty")),
        (Ok(None), None) => Ok(Identity::Anonymous),
        (Err(error), None) => Err(error),
    }
}

/// The base64 in `KEY-data`, or else the content of the file that `KEY` names.
fn pem(entry: &Entry, key: &str) -> Result<Option<Vec<u8>>, KubeconfigError> {
    let Some(data) = entry.text(&format!("{key}-data"))? else {
        return Ok(entry.file_content(key, |text| text.pem())?.map(String::into_bytes));
    };
    let compact: String = data.split_whitespace().collect();
    let decoded = BASE64_STANDARD.decode(compact);
    decoded.map(Some).map_err(|_| entry.invalid(format!("{key}-data is not valid base64")))
}
