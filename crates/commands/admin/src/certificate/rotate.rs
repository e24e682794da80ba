//! `raftsman certificate rotate-ca`

use std::time::Duration;

use clap::Args;
use cli::connection::Connection;
use client::Client;
use exit_code::Failure;
use pacing::duration;
use pki::Request;
use proto::raftsman_v1::{CertificateListResponse, RotateCaRequest, RotateCaResponse};
use tokio::time::Instant;

use super::{Target, renew, timestamp, wait};

/// A server may be renewing the same file.
const RENEW_ATTEMPTS: u32 = 3;
const TAKE_SNAPSHOT: &str = "Take a snapshot now (`raftsman snapshot save`): an earlier one restores the old CAs.";

#[derive(Debug, Args)]
pub struct RotateArgs {
    /// Stop trusting the old CAs, and old copies of admin.kubeconfig. This happens as soon as all servers and nodes have
    /// renewed [default: when their last certificate has expired]
    #[arg(long)]
    retire_old: bool,
    /// Do not wait for offline servers and nodes, or for Pods that may know only an old CA
    #[arg(long)]
    force: bool,
    /// How long to wait for the rotation, which continues afterwards
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = duration::parse)]
    timeout: Duration,
    #[command(flatten)]
    target: Target,
}

pub async fn run(args: RotateArgs) -> Result<(), Failure> {
    let (connection, deadline) = (args.target.connection(), Instant::now() + args.timeout);
    let client = connection.open()?.client;
    // A lost copy of the kubeconfig has the same certificate, but not this key.
    let key = Request::generate().map_err(Failure::failed)?;
    let admin_csr = if args.retire_old { key.csr.clone() } else { String::new() };
    let RotateCaResponse { started, admin_restricted } =
        client.rotate_ca(RotateCaRequest { retire_old: false, force: args.force, admin_csr }).await?;
    println!("{}", if started { "Created new CAs." } else { "Continuing the rotation that is in progress." });
    let again = |failure: Failure| failure.and("run this command again to finish");
    let list = wait::until(&client, deadline, until_signing).await.map_err(again)?;
    println!("The new CAs sign, and the old ones are still trusted.");

    // Before the old CA goes, or this command would lock its own user out.
    let renewed = renew_own(&connection, &key).await;
    if !args.retire_old {
        if let Err(failure) = renewed {
            eprintln!("Warning: cannot renew your kubeconfig: {failure}");
        }
        if let Some(rotation) = list.rotation {
            let at = timestamp(rotation.retire_at);
            println!(
                "The old CAs retire after {at}, when their last certificate has expired; --retire-old does it earlier."
            );
        }
        advise!("{TAKE_SNAPSHOT}");
        return Ok(());
    }
    renewed.map_err(|failure| failure.and("the old CAs are still trusted, because your kubeconfig was not renewed"))?;
    retire(&connection.open()?.client, args.force, deadline).await?;
    // Drops the old CA from the kubeconfig.
    renew_own(&connection, &key).await?;
    advise!("The old CAs are no longer trusted.\n{TAKE_SNAPSHOT}");
    advise!("If a kubeconfig was lost, also revoke it and whatever its holder has created (`raftsman credential`).");
    if let Some(rotation) = list.rotation.filter(|_| !started || !admin_restricted) {
        let since = timestamp(rotation.since);
        eprintln!(
            "Warning: certificates issued or renewed since {since} remain valid; run this command again to replace their CAs, too"
        );
    }
    Ok(())
}

fn until_signing(list: &CertificateListResponse) -> Option<String> {
    let rotation = list.rotation.as_ref()?;
    (rotation.phase == "Trusting").then(|| reasons(&rotation.waiting_for))
}

async fn retire(client: &Client, force: bool, deadline: Instant) -> Result<(), Failure> {
    client.rotate_ca(RotateCaRequest { retire_old: true, force, admin_csr: String::new() }).await?;
    let list =
        wait::until(client, deadline, |list| list.rotation.as_ref().map(|rotation| reasons(&rotation.waiting_for)))
            .await?;
    if !list.pending_nodes.is_empty() {
        let count = list.pending_nodes.len();
        eprintln!("Warning: {count} node(s) did not renew; `raftsman certificate readmit` lets them back in");
    }
    // Until then a server still accepts the old certificates. A forced rotation has left offline servers behind.
    let grace = if force { Instant::now() + Duration::from_secs(10) } else { deadline };
    match wait::until(client, grace, wait::pending_servers).await {
        Err(_) if force => {
            let servers = client.list_certificates().await?.pending_servers.join(", ");
            eprintln!("Warning: these servers missed the rotation; remove them and join them again: {servers}");
            Ok(())
        }
        result => result.map(drop),
    }
}

async fn renew_own(connection: &Connection, key: &Request) -> Result<(), Failure> {
    for _ in 1..RENEW_ATTEMPTS {
        // The kubeconfig's first server may be a moment behind the one that reported the new phase.
        tokio::time::sleep(Duration::from_secs(1)).await;
        if renew::kubeconfig(connection, false, key.clone()).await.is_ok() {
            return Ok(());
        }
    }
    renew::kubeconfig(connection, false, key.clone()).await.map(drop)
}

fn reasons(waiting_for: &[String]) -> String {
    if waiting_for.is_empty() { "the next step".to_owned() } else { waiting_for.join("; ") }
}
