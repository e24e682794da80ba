//! Replaces the addresses of former servers in a kubeconfig.
//!
//! An address that the cluster does not list may also be a load balancer or a tunnel. It stays if it works, and also while it
//! is down if the servers' certificates name its host.

use cli::connection::{Connection, remember_servers};
use client::{Client, Config};
use connection_error::{Cause, Defect};
use data_dir::credentials::Credentials;
use exit_code::Failure;
use proto::raftsman_v1::ApiServer;
use tonic::transport::Uri;

/// Runs after the credentials have been replaced. `in_use` is the URL at which the cluster has `listed` its servers.
pub(super) async fn update(connection: &Connection, mut listed: Vec<ApiServer>, in_use: &str) -> Result<(), Failure> {
    listed.sort_by_key(|server| (server.url != in_use, !server.live));
    let listed: Vec<String> = listed.into_iter().map(|server| server.url).collect();
    let config = connection.config()?;
    // A server that has just started may know of none.
    if listed.is_empty() || config.kubeconfigs().is_empty() {
        return Ok(());
    }
    remember_servers(&config, in_use, &listed);
    for url in config.servers.iter().filter(|url| *url != in_use && !listed.contains(url)) {
        if !probe(&config, url, config.server_name.clone()).await.is_err_and(|error| is_gone(&error)) {
            continue;
        }
        if is_alias(&config, url, &listed, in_use).await {
            eprintln!(
                "Warning: {url} does not respond, but stays in the kubeconfig because it may be a load balancer; if it is a \
                 former server, replace it with {in_use} there"
            );
            continue;
        }
        Credentials::of(&config).replace_server(config.kubeconfigs(), url, in_use)?;
        remember_servers(&connection.config()?, in_use, &listed);
        println!("Replaced {url}, which is no longer a server of this cluster, with {in_use}");
    }
    Ok(())
}

/// A call that needs a quorum, to this URL alone.
async fn probe(config: &Config, url: &str, server_name: Option<String>) -> Result<(), client::Error> {
    let config = Config { servers: vec![url.to_owned()], server_name, source: None, ..config.clone() };
    Client::connect(&config)?.check_certificate("").await.map(drop)
}

fn cause(error: &client::Error) -> Cause {
    match error {
        client::Error::Transport { status, .. } => Cause::of(&**status),
        _ => Cause::Other,
    }
}

/// A removed server that still runs has no quorum. One that is a moment behind in a CA rotation rejects the new certificate.
fn is_gone(error: &client::Error) -> bool {
    (error.is_unreachable() || error.is_servers_fault()) && !matches!(cause(error), Cause::Rejected(_))
}

/// Whether the server at `in_use` would be accepted at `url`, whose host is not that of a server. In doubt, it is.
async fn is_alias(config: &Config, url: &str, listed: &[String], in_use: &str) -> bool {
    let host = |url: &str| Some(url.parse::<Uri>().ok()?.host()?.trim_matches(['[', ']']).to_owned());
    if listed.iter().any(|server| host(server) == host(url)) {
        return false;
    }
    let probed = probe(config, in_use, config.server_name.clone().or_else(|| host(url))).await;
    !probed.is_err_and(|error| cause(&error) == Cause::ServerCertificate(Defect::WrongName))
}
