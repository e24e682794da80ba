//! `raftsman certificate`: inspect and renew certificates, and rotate the CAs.

mod list;
mod readmit;
mod renew;
mod rotate;
pub mod wait;

use std::path::PathBuf;
use std::time::Duration;

use chrono::DateTime;
use clap::{ArgGroup, Args, Subcommand};
use cli::connection::Connection;
use data_dir::flags::lifetime;
use exit_code::Failure;
use proto::raftsman_v1::CertificateConfigureRequest;

#[derive(Debug, Subcommand)]
pub enum CertificateCommand {
    /// List the certificates of the CAs, servers and nodes, with their expiry
    #[command(visible_alias = "ls", after_help = "Example:\n  raftsman certificate list")]
    List(list::ListArgs),
    /// Renew your kubeconfig, or a server's certificates without a quorum
    #[command(after_help = "Examples:\n  raftsman certificate renew --kubeconfig admin.kubeconfig\n  \
        raftsman certificate renew --data-dir /var/lib/raftsman\n  \
        raftsman certificate renew --pki-dir /etc/raftsman/pki --store-ca-key store-ca.key")]
    Renew(renew::RenewArgs),
    /// Let nodes whose certificates have expired get new ones
    #[command(after_help = "Examples:\n  raftsman certificate readmit\n  \
        raftsman certificate readmit --data-dir /var/lib/raftsman --node worker-1 --for 2d")]
    Readmit(readmit::ReadmitArgs),
    /// Replace both CAs without downtime
    #[command(
        after_help = "Examples:\n  raftsman certificate rotate-ca\n  raftsman certificate rotate-ca --retire-old"
    )]
    RotateCa(rotate::RotateArgs),
    /// Change the certificate lifetime, or the extra names in the API certificates
    #[command(after_help = "Examples:\n  raftsman certificate configure --lifetime 30d\n  \
        raftsman certificate configure --add-san raftsman.example.com")]
    Configure(ConfigureArgs),
}

/// The cluster to manage.
#[derive(Debug, Args)]
pub struct Target {
    /// Data directory of a server on this machine, to use instead of a kubeconfig
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    #[command(flatten)]
    connection: Connection,
}

impl Target {
    fn connection(&self) -> Connection {
        self.connection.with_data_dir(self.data_dir.as_deref())
    }
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("change").required(true).multiple(true)))]
pub struct ConfigureArgs {
    /// Lifetime of new certificates, from 20s to 1825d; longer ones are renewed at once
    #[arg(long, value_name = "DURATION", value_parser = lifetime, group = "change")]
    lifetime: Option<Duration>,
    /// DNS name or IP address to add to the API certificate of every server (repeatable)
    #[arg(long, value_name = "NAME", value_parser = pki::check_name, group = "change")]
    add_san: Vec<String>,
    /// Name to remove again (repeatable)
    #[arg(long, value_name = "NAME", value_parser = pki::check_name, group = "change")]
    remove_san: Vec<String>,
    #[command(flatten)]
    target: Target,
}

pub async fn run(command: CertificateCommand) -> Result<(), Failure> {
    match command {
        CertificateCommand::List(args) => list::run(args).await,
        CertificateCommand::Renew(args) => renew::run(args).await,
        CertificateCommand::Readmit(args) => readmit::run(args).await,
        CertificateCommand::RotateCa(args) => rotate::run(args).await,
        CertificateCommand::Configure(args) => configure(args).await,
    }
}

async fn configure(args: ConfigureArgs) -> Result<(), Failure> {
    let request = CertificateConfigureRequest {
        lifetime_seconds: args.lifetime.map_or(0, |lifetime| lifetime.as_secs() as i64),
        add_names: args.add_san,
        remove_names: args.remove_san,
    };
    args.target.connection().open()?.client.configure_certificates(request).await?;
    println!("Certificate settings changed. Servers and nodes apply them within a minute.");
    Ok(())
}

pub fn timestamp(seconds: i64) -> String {
    DateTime::from_timestamp(seconds, 0).map(api::time::rfc3339).unwrap_or_default()
}
