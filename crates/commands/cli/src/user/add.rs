//! `raftsman user add`. It checks what it can before it changes anything, and repeating it completes an interrupted run.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use api::advice::Command;
use api::pod_security::{ENFORCE, Level};
use client::{Client, Config};
use data_dir::groups::ADMIN_GROUP;
use data_dir::kubeconfig::Server;
use exit_code::Failure;
use pacing::duration;
use proto::core_v1::Namespace;
use proto::meta_v1::ObjectMeta;
use proto::raftsman_v1::{ApiServer, CreateUserTokenRequest, ListUserTokensRequest, UserToken};
use sha2::{Digest, Sha256};

use super::ClusterArgs;
use super::bindings::{Binding, find_role};
use super::kubeconfig::{Destination, Existing, Kubeconfig};
use crate::connection::print_warning;
use crate::workload::delivery::warn;

pub const AFTER_HELP: &str = "\
A namespace that does not exist is created, and enforces Pod Security baseline.
Repeating the command keeps the token and the --server in the file, refreshes its other servers and
its CA, and replaces the role that an earlier `user add` gave in that namespace.

Examples:
  raftsman user add alice --namespace team-a --role edit
  raftsman user add auditor --all-namespaces --role view
  raftsman user add ci --namespace team-a --role edit --expires 90d --out -
  raftsman user add bob --admin";

#[derive(Debug, clap::Args)]
pub struct AddArgs {
    /// The user's name: up to 128 letters, digits and the characters . _ - @ +
    name: String,
    /// The role to give in --namespace or --all-namespaces: view, edit, admin, or any other ClusterRole or Role
    #[arg(long, value_name = "ROLE", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    role: Option<String>,
    /// Give the role in the whole cluster
    #[arg(short = 'A', long, requires = "role")]
    all_namespaces: bool,
    /// Make the user an administrator, by adding the token to the group system:masters
    #[arg(long, conflicts_with = "role")]
    admin: bool,
    /// Add the token to a group, which role bindings can name. Repeatable
    #[arg(long, value_name = "GROUP")]
    group: Vec<String>,
    /// Create a token that expires after this long, such as 8h or 90d [default: it is valid until revoked]
    #[arg(long, visible_alias = "ttl", value_name = "DURATION", value_parser = lifetime)]
    expires: Option<Duration>,
    /// The kubeconfig to write, or - for stdout [default: NAME.kubeconfig]
    #[arg(short, long, alias = "output", value_name = "FILE")]
    out: Option<PathBuf>,
    /// Write only this API address, such as that of a load balancer [default: all servers]
    #[arg(long, value_name = "URL", value_parser = server_url)]
    server: Option<String>,
    /// Overwrite a file that this command has not written for this user and cluster
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

fn lifetime(text: &str) -> Result<Duration, String> {
    let lifetime = duration::parse(text).map_err(|error| error.to_string())?;
    if lifetime.as_secs() == 0 { Err("the minimum is 1s".to_owned()) } else { Ok(lifetime) }
}

fn server_url(text: &str) -> Result<String, &'static str> {
    let is_origin = |uri: http::Uri| {
        let has_host = uri.host().is_some_and(|host| !host.is_empty());
        uri.scheme_str() == Some("https") && has_host && uri.path() == "/" && !text.contains(['@', '?', '#', ','])
    };
    text.parse().is_ok_and(is_origin).then(|| text.trim_end_matches('/').to_owned()).ok_or("expected https://HOST:PORT")
}

impl AddArgs {
    /// The role, and its namespace, which is empty for the whole cluster. The context's namespace is never implied.
    fn grant(&self) -> Result<Option<(&str, &str)>, String> {
        self.cluster.connection.reject_empty_namespace()?;
        let namespace = self.cluster.connection.namespace_flag();
        if let Some(problem) = namespace.and_then(|namespace| api::names::dns_label(namespace).pop()) {
            return Err(format!("invalid --namespace: {problem}"));
        }
        match (self.role.as_deref(), namespace, self.all_namespaces) {
            (Some(role), Some(namespace), false) => Ok(Some((role, namespace))),
            (Some(role), None, true) => Ok(Some((role, ""))),
            (Some(_), _, _) => Err("--role needs either --namespace or --all-namespaces".to_owned()),
            (None, Some(_), _) if self.groups().is_empty() => {
                Err("--namespace needs --role, such as view, edit or admin".to_owned())
            }
            (None, _, _) => Ok(None),
        }
    }

    fn groups(&self) -> BTreeSet<&str> {
        self.group.iter().map(String::as_str).chain(self.admin.then_some(ADMIN_GROUP)).collect()
    }

    /// Whether the token in the existing file is what the flags ask for.
    fn is_satisfied_by(&self, token: &UserToken, client: &Client) -> bool {
        let is_valid = api::time::opt(&token.expires).is_none_or(|expires| client.now() < expires);
        let groups = self.groups();
        is_valid && self.expires.is_none() && (groups.is_empty() || token.groups.iter().eq(groups))
    }
}

pub async fn run(args: AddArgs) -> Result<(), Failure> {
    let grant = args.grant().map_err(Failure::Usage)?;
    let config = args.cluster.connection().config()?;
    let client = &Client::connect(&config)?.with_warning_handler(print_warning);
    let mut request = CreateUserTokenRequest {
        user: args.name.clone(),
        groups: args.groups().into_iter().map(str::to_owned).collect(),
        lifetime_seconds: args.expires.map_or(0, |lifetime| lifetime.as_secs().cast_signed()),
        dry_run: Vec::new(),
    };
    client.create_user_token(CreateUserTokenRequest { dry_run: vec!["All".into()], ..request.clone() }).await?;
    let path = args.out.clone().unwrap_or_else(|| format!("{}.kubeconfig", args.name).into());
    let destination = Destination::open(&path)?;
    let existing = destination.existing(&args.name);
    let server = args.server.as_deref().or_else(|| existing.as_ref().filter(|_| !args.force)?.fixed_server.as_deref());
    let (servers, authority) = (servers(server, &config, client).await?, authority(client).await?);
    let previous = previous_token(client, &args.name, existing.as_ref()).await?;
    let is_replaceable =
        |file: &Existing| file.is_generated && (previous.is_some() || shares_ca(&file.config, &authority));
    if !args.force && !existing.as_ref().is_none_or(is_replaceable) {
        return Err(Failure::Failed(format!(
            "{} exists, and `user add` did not write it for {} and this cluster; choose another --out, or use --force",
            path.display(),
            args.name
        )));
    }
    if let Some((role, namespace)) = grant {
        give_role(client, &args.name, role, namespace).await?;
    }

    let kept = previous.clone().filter(|(_, token)| args.is_satisfied_by(token, client));
    let is_new = kept.is_none();
    if let Some((_, old)) = previous {
        inherit(&mut request, old);
    }
    let (secret, token) = match kept {
        Some(kept) => kept,
        None => client.create_user_token(request).await.map(|new| (new.secret, new.token.unwrap_or_default()))?,
    };
    let earlier_namespace = existing.as_ref().and_then(|file| file.config.namespace.as_deref());
    let kubeconfig = Kubeconfig {
        servers: &servers,
        is_server_fixed: server.is_some(),
        authority: &authority,
        server_name: config.server_name.as_deref().filter(|_| server.is_none()),
        user: &args.name,
        namespace: args.cluster.connection.namespace_flag().or(earlier_namespace),
        token: &secret,
    };
    if let Err(failure) = destination.write(&kubeconfig.render()) {
        let is_orphan = is_new && client.revoke_user_tokens(&args.name, &token.id).await.is_err();
        return Err(if is_orphan {
            failure.and(&format!("its token {} could not be revoked", token.id))
        } else {
            failure
        });
    }
    report(client, &token, is_new, &path).await;
    if servers.iter().any(|server| server.url.starts_with("http://")) {
        warn(&["the server runs with --insecure, so every caller without a token is an administrator".to_owned()]);
    }
    if let Some((_, namespace)) = grant {
        warn_of_admin_tokens(client, &args.name).await;
        warn_of_tenancy(client, namespace).await;
    }
    Ok(())
}

/// A token that replaces another has its groups and its lifetime, unless flags set them.
fn inherit(request: &mut CreateUserTokenRequest, old: UserToken) {
    let (created, expires) = (api::time::opt(&old.created), api::time::opt(&old.expires));
    if let (0, Some(created), Some(expires)) = (request.lifetime_seconds, created, expires) {
        request.lifetime_seconds = (expires - created).num_seconds().max(1);
    }
    if request.groups.is_empty() {
        request.groups = old.groups;
    }
}

/// The secret and the record of the token in the existing file, if this cluster knows it as the user's.
async fn previous_token(
    client: &Client,
    user: &str,
    existing: Option<&Existing>,
) -> Result<Option<(String, UserToken)>, client::Error> {
    let Some(secret) = existing.and_then(|file| file.token.as_ref()) else { return Ok(None) };
    let request = ListUserTokensRequest { user: user.to_owned(), sha256: format!("{:x}", Sha256::digest(secret)) };
    Ok(client.user_tokens(request).await?.pop().map(|token| (secret.clone(), token)))
}

async fn give_role(client: &Client, user: &str, role: &str, namespace: &str) -> Result<(), Failure> {
    let binding = Binding::new(user, namespace, find_role(client, namespace, role).await?);
    if !namespace.is_empty() && create_namespace(client, namespace).await? {
        eprintln!("Created namespace {namespace}, which enforces Pod Security baseline.");
    }
    let replaced = binding.ensure(client).await?;
    let instead: String = replaced.iter().map(|old| format!(", instead of {}", old.role.name)).collect();
    eprintln!("User {user} has {binding}{instead}.");
    Ok(())
}

/// Returns whether the namespace is new. An existing one is left as it is.
async fn create_namespace(client: &Client, name: &str) -> Result<bool, client::Error> {
    match client.get::<Namespace>("", name).await {
        Err(error) if error.is_not_found() => {}
        found => return found.map(|_| false),
    }
    let labels = [(ENFORCE.to_owned(), Level::Baseline.name().to_owned())].into();
    let metadata = Some(ObjectMeta { name: name.to_owned(), labels, ..ObjectMeta::default() });
    match client.create(Namespace { metadata, ..Namespace::default() }).await {
        Err(error) if error.is_already_exists() => Ok(false),
        created => created.map(|_| true),
    }
}

async fn servers(fixed: Option<&str>, config: &Config, client: &Client) -> Result<Vec<Server>, client::Error> {
    if let Some(url) = fixed {
        return Ok(Server::alone(url).into());
    }
    let (mut advertised, answering) = (client.servers().await?, client.server().url);
    if is_loopback(&answering) && !advertised.is_empty() && !any_resolves(&advertised).await {
        warn(&[
            "the servers' advertised names do not resolve here, so the kubeconfig has your own addresses and works \
                only on this machine; for another machine, use --server"
                .to_owned(),
        ]);
        advertised.clear();
    }
    Ok(ordered(advertised, &config.servers, &answering))
}

/// False for servers in containers or behind a tunnel, which this machine reaches only through forwarded ports.
async fn any_resolves(servers: &[ApiServer]) -> bool {
    let lookups = servers.iter().map(|server| async {
        let uri = server.url.parse::<http::Uri>().ok()?;
        tokio::net::lookup_host(format!("{}:0", uri.host()?)).await.ok()?.next()
    });
    futures::future::join_all(lookups).await.iter().any(Option::is_some)
}

/// The advertised servers, then the other addresses of the caller's kubeconfig. kubectl uses the first, so that is the one that
/// has just answered, unless it is a loopback address and the cluster advertises others.
fn ordered(mut advertised: Vec<ApiServer>, configured: &[String], answering: &str) -> Vec<Server> {
    advertised.sort_by_key(|server| !server.live);
    let advertised = advertised.into_iter().filter(|server| !server.url.is_empty());
    let mut servers: Vec<Server> = advertised.map(|server| Server { name: server.name, url: server.url }).collect();
    let has_advertised = !servers.is_empty();
    for (index, url) in configured.iter().enumerate() {
        let is_useless = has_advertised && is_loopback(url);
        if !is_useless && servers.iter().all(|server| server.url != *url) {
            servers.push(Server { name: format!("address-{}", index + 1), url: url.clone() });
        }
    }
    servers.sort_by_key(|server| server.url != answering);
    servers
}

fn is_loopback(url: &str) -> bool {
    url.parse::<http::Uri>().is_ok_and(|uri| uri.host().is_some_and(api::browser::is_loopback))
}

/// The CAs that the server names, which include the next one during a rotation. If the caller trusts none of them, it reaches the
/// cluster through a proxy with its own CA, and so will the user.
async fn authority(client: &Client) -> Result<Vec<u8>, client::Error> {
    let (named, own) = (client.check_certificate("").await?.ca_bundle.into_bytes(), client.authority());
    Ok(if certificates(&named).is_disjoint(&certificates(&own)) { own } else { named })
}

fn certificates(bundle: &[u8]) -> BTreeSet<Vec<u8>> {
    x509_parser::pem::Pem::iter_from_buffer(bundle).map_while(Result::ok).map(|pem| pem.contents).collect()
}

fn shares_ca(config: &Config, authority: &[u8]) -> bool {
    !certificates(config.ca.as_deref().unwrap_or_default()).is_disjoint(&certificates(authority))
}

/// Everything goes to stderr, because stdout may carry the kubeconfig.
async fn report(client: &Client, token: &UserToken, is_new: bool, path: &std::path::Path) {
    let UserToken { id, user, .. } = token;
    let until = api::time::opt(&token.expires).map_or_else(|| "revoked".to_owned(), api::time::rfc3339);
    let groups = if token.groups.is_empty() { String::new() } else { format!(" in {}", token.groups.join(", ")) };
    eprintln!("{} token {id} for {user}{groups}, valid until {until}.", if is_new { "Created" } else { "Kept" });
    let others = client.user_tokens(ListUserTokensRequest { user: user.clone(), sha256: String::new() }).await;
    let others: Vec<UserToken> = others.into_iter().flatten().filter(|other| other.id != *id).collect();
    if is_new && token.expires.is_none() && others.iter().any(|other| other.expires.is_some()) {
        warn(&["unlike an earlier token, this one does not expire; --expires sets a lifetime".to_owned()]);
    }
    if is_new && token.groups.is_empty() && others.iter().any(|other| !other.groups.is_empty()) {
        warn(&["unlike an earlier token, this one is in no group; --group and --admin add it to one".to_owned()]);
    }
    let others: Vec<String> = others.into_iter().map(|other| other.id).collect();
    if is_new && !others.is_empty() {
        eprintln!(
            "Other tokens are unchanged: {}. To end one: raftsman user revoke {user} --token ID",
            others.join(", ")
        );
    }
    if path != std::path::Path::new("-") {
        eprintln!("Wrote {0}. Use it with: export KUBECONFIG={0}", path.display());
    }
}

/// A role only adds permissions, so giving one does not demote an administrator.
async fn warn_of_admin_tokens(client: &Client, user: &str) {
    let tokens = client.user_tokens(ListUserTokensRequest { user: user.to_owned(), sha256: String::new() }).await;
    for UserToken { id, groups, expires, .. } in tokens.into_iter().flatten() {
        if groups.iter().any(|group| group == ADMIN_GROUP)
            && api::time::opt(&expires).is_none_or(|at| client.now() < at)
        {
            let revoke = Command::new("raftsman user revoke").arg(user).flag("--token", &id);
            warn(&[format!(
                "{user} is still an administrator, because token {id} is in {ADMIN_GROUP}; to demote the user, run {revoke} \
                 and repeat this command"
            )]);
        }
    }
}

async fn warn_of_tenancy(client: &Client, namespace: &str) {
    match client.tenancy_warnings(namespace).await {
        Ok(warnings) => warn(&warnings),
        Err(error) => warn(&[format!("cannot check whether tenants are separated: {error}")]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_server_is_one_that_answers_and_that_other_machines_can_reach() {
        let server = |name: &str, live| ApiServer {
            name: name.into(),
            url: format!("https://{name}"),
            live,
            ..Default::default()
        };
        let hosts = |advertised: &[ApiServer], own: &str| {
            let own = format!("https://{own}");
            let servers = ordered(advertised.to_vec(), std::slice::from_ref(&own), &own);
            servers.iter().map(|server| server.url.replace("https://", "")).collect::<Vec<_>>().join(" ")
        };
        let all = [server("a", false), server("b", true), server("c", true)];
        assert_eq!(hosts(&all, "c"), "c b a");
        assert_eq!(hosts(&all, "127.0.0.1:6443"), "b c a");
        assert_eq!(hosts(&all, "balancer"), "balancer b c a");
        assert_eq!(hosts(&[], "[::1]:6443"), "[::1]:6443");
    }
}
