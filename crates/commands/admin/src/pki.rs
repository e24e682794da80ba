//! `raftsman pki`: credentials for a cluster that is set up by hand, and its move to managed certificates.

use std::path::PathBuf;
use std::time::Duration;

use chrono::Utc;
use clap::{Args, Subcommand};
use cli::connection::Connection;
use data_dir::cluster::{self, MemberHosts};
use data_dir::files;
use data_dir::flags::lifetime;
use exit_code::Failure;
use pacing::duration;
use proto::raftsman_v1::AdoptRequest;
use tokio::time::Instant;

use super::certificate::wait;

#[derive(Debug, Subcommand)]
pub enum PkiCommand {
    /// Create two CAs and the certificates they sign, with one directory per member
    #[command(after_help = "Example:\n  raftsman pki create --out pki --server a=10.0.0.1 --node worker-1")]
    Create(CreateArgs),
    /// Move a running cluster from `pki create` to automatic renewal, CA rotation and join tokens
    #[command(
        after_help = "Example:\n  raftsman pki adopt --kubeconfig pki/admin.kubeconfig --store-ca-key pki/store-ca.key"
    )]
    Adopt(AdoptArgs),
}

#[derive(Debug, Args)]
pub struct AdoptArgs {
    /// The store-ca.key that `pki create` wrote
    #[arg(long, value_name = "FILE")]
    store_ca_key: PathBuf,
    /// Lifetime of new certificates, from 20s to 1825d
    #[arg(long, value_name = "DURATION", default_value = "90d", value_parser = lifetime)]
    certificate_lifetime: Duration,
    /// How long to wait for the servers; they restart one at a time
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = duration::parse)]
    timeout: Duration,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, Args)]
pub struct CreateArgs {
    /// Output directory; it must not already contain a PKI
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// Name and hosts of a control-plane member: the host names and IP addresses for its certificates (repeatable)
    #[arg(long, value_name = "NAME=HOST[,HOST]", required = true, value_parser = member)]
    server: Vec<MemberHosts>,
    /// Name of a node to create a kubeconfig for: lowercase letters, digits, '-' and '.' (repeatable)
    #[arg(long, value_name = "NAME", value_parser = label)]
    node: Vec<String>,
}

pub async fn run(command: PkiCommand) -> Result<(), Failure> {
    match command {
        PkiCommand::Create(args) => create(&args),
        PkiCommand::Adopt(args) => adopt(args).await,
    }
}

async fn adopt(args: AdoptArgs) -> Result<(), Failure> {
    let store_ca_key = files::read_key(&args.store_ca_key)?;
    let (client, deadline) = (args.connection.open()?.client, Instant::now() + args.timeout);
    let request = AdoptRequest { store_ca_key, lifetime_seconds: args.certificate_lifetime.as_secs() as i64 };
    let started = client.adopt(request).await?;
    if started.started {
        println!("The CA keys are in the store. The servers now restart one at a time; Pods keep running.");
    } else {
        println!("The CA keys are already in the store.");
    }
    wait::until(&client, deadline, |list| {
        if list.managed { wait::pending_servers(list) } else { Some("a server to see the CA keys".to_owned()) }
    })
    .await?;
    advise!(
        "All servers manage their certificates. Nodes renew theirs within a minute; see `raftsman certificate list`."
    );
    advise!(
        "A restore now needs the recovery key. On a server, run `raftsman recovery-key export`, and keep the key elsewhere."
    );
    Ok(())
}

fn create(args: &CreateArgs) -> Result<(), Failure> {
    let mut names: Vec<&str> = args.server.iter().map(|m| m.name.as_str()).collect();
    names.sort_unstable();
    if let Some(twice) = names.windows(2).find(|pair| pair[0] == pair[1]) {
        return Err(Failure::Usage(format!(
            "--server names {} twice; give each member one --server with all its hosts",
            twice[0]
        )));
    }
    cluster::create(&args.out, &args.server, &args.node, Utc::now())?;
    for member in &args.server {
        println!("{}", args.out.join(&member.name).display());
    }
    eprintln!(
        "Copy each directory to its member and pass it as --pki-dir. Do not copy {} to the members.",
        args.out.join("store-ca.key").display()
    );
    Ok(())
}

fn member(text: &str) -> Result<MemberHosts, String> {
    let (name, hosts) = text.split_once('=').ok_or("expected NAME=HOST[,HOST], such as a=10.0.0.1,a.example")?;
    let hosts: Vec<String> = hosts.split(',').map(str::to_owned).collect();
    if let Some(wrong) = hosts.iter().find(|host| pki::check_name(host).is_err()) {
        return Err(format!("invalid host name or IP address {wrong:?}; it must not have a scheme or port"));
    }
    Ok(MemberHosts { name: label(name)?, hosts })
}

/// Names become folder names and parts of certificates: lower-case DNS labels.
fn label(text: &str) -> Result<String, String> {
    let fine = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || matches!(byte, b'-' | b'.');
    let ends = |byte: Option<&u8>| byte.is_some_and(u8::is_ascii_alphanumeric);
    let bytes = text.as_bytes();
    match bytes.iter().copied().all(fine) && ends(bytes.first()) && ends(bytes.last()) {
        true => Ok(text.to_owned()),
        false => {
            Err("a name must consist of lowercase letters, digits, '-' and '.', and must start and end with a letter \
                 or digit"
                .into())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_a_name_with_hosts() {
        let a = member("a=10.0.0.1,a.example").unwrap();
        assert_eq!((a.name.as_str(), a.hosts.len()), ("a", 2));
        for wrong in ["a", "a=", "A=h", "../x=h", "a=h,,g", "a=h:6443"] {
            assert!(member(wrong).is_err(), "{wrong}");
        }
    }
}
