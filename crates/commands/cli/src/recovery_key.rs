//! `raftsman recovery-key`: the copy of `cluster.key` that is kept off the servers.

use std::io::Write;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use exit_code::Failure;
use pki::seal::{self, ClusterKey};

use super::connection::Connection;

#[derive(Debug, Subcommand)]
pub enum RecoveryKeyCommand {
    /// Print the recovery key, or write it to a file; run it on a server, which need not be running
    #[command(after_help = "Examples:\n  raftsman recovery-key export /media/usb/raftsman.key\n  \
                            ssh server1 sudo raftsman recovery-key export > raftsman.key")]
    Export(ExportArgs),
    /// Check your copy of the recovery key, and end the warning of `raftsman status`
    #[command(after_help = "Examples:\n  raftsman recovery-key confirm raftsman.key\n  \
                            pass show raftsman | raftsman recovery-key confirm -")]
    Confirm(ConfirmArgs),
}

#[derive(Debug, Args)]
pub struct ExportArgs {
    /// File to create, or - for standard output
    #[arg(value_name = "FILE", default_value = "-")]
    file: PathBuf,
    #[command(flatten)]
    directory: KeyDirectory,
}

#[derive(Debug, Args)]
pub struct ConfirmArgs {
    /// Your copy of the key, or - for standard input
    #[arg(value_name = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    cluster: AdminConnection,
}

/// The flags by which these commands find the API.
#[derive(Debug, Args)]
pub struct AdminConnection {
    #[command(flatten)]
    connection: Connection,
    /// A server's data directory; its admin.kubeconfig is used instead of --kubeconfig
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
}

impl AdminConnection {
    pub fn connection(&self) -> Connection {
        self.connection.with_data_dir(self.data_dir.as_deref())
    }

    pub fn client(&self) -> Result<client::Client, Failure> {
        Ok(self.connection().open()?.client)
    }
}

/// The flags by which a command finds a server's `cluster.key`.
#[derive(Debug, Args)]
pub struct KeyDirectory {
    /// The server's data directory
    #[arg(long, value_name = "DIR", env = "RAFTSMAN_DATA_DIR", default_value = "/var/lib/raftsman")]
    data_dir: PathBuf,
    /// The server's PKI directory [default: pki in --data-dir]
    #[arg(long, value_name = "DIR", env = "RAFTSMAN_PKI_DIR")]
    pki_dir: Option<PathBuf>,
}

impl KeyDirectory {
    /// The path of `cluster.key`, which need not exist.
    pub fn key_file(&self) -> Result<PathBuf, Failure> {
        let directory = self.pki_dir.clone().unwrap_or_else(|| self.data_dir.join("pki"));
        let shown = directory.display();
        match directory.join("api.key").try_exists() {
            Ok(true) => Ok(directory.join(seal::FILE_NAME)),
            Ok(false) => Err(Failure::Failed(format!(
                "{shown} is not a server's PKI directory; run this on a server, with its --data-dir or --pki-dir"
            ))),
            Err(error) => Err(Failure::Failed(format!("cannot read {shown}: {error}; run this as the server's user"))),
        }
    }
}

pub async fn run(command: RecoveryKeyCommand) -> Result<(), Failure> {
    match command {
        RecoveryKeyCommand::Export(args) => export(&args),
        RecoveryKeyCommand::Confirm(args) => confirm(args).await,
    }
}

fn export(args: &ExportArgs) -> Result<(), Failure> {
    let path = args.directory.key_file()?;
    let key = ClusterKey::read_if_present(&path).map_err(Failure::failed)?.ok_or_else(|| {
        Failure::Failed(format!(
            "{} does not exist, so this cluster has no recovery key and needs none",
            path.display()
        ))
    })?;
    if args.file == Path::new("-") {
        let mut stdout = std::io::stdout();
        let written = stdout.write_all(key.file_contents().as_bytes()).and_then(|()| stdout.flush());
        written.map_err(Failure::stdout)?;
    } else {
        key.write(&args.file).map_err(Failure::failed)?;
        println!("wrote recovery key {} to {}", key.fingerprint(), args.file.display());
    }
    eprintln!("Keep it off the servers, and check your copy with `raftsman recovery-key confirm FILE`.");
    Ok(())
}

async fn confirm(args: ConfirmArgs) -> Result<(), Failure> {
    let key = if args.file == Path::new("-") {
        ClusterKey::from_reader(std::io::stdin(), Path::new("standard input"))
    } else {
        ClusterKey::read(&args.file)
    };
    let key = key.map_err(Failure::failed)?;
    if is_in_server_directory(&args.file) {
        return Err(Failure::Failed(format!(
            "{} is in a server's own directory and would be lost with it; copy it off the servers, and confirm that copy",
            args.file.display()
        )));
    }
    let state = args.cluster.client()?.confirm_recovery_key(seal::proof(&key)).await?;
    println!("recovery key {} confirmed", state.fingerprint);
    Ok(())
}

/// Whether a file is directly in a server's PKI directory or data directory.
fn is_in_server_directory(file: &Path) -> bool {
    let Some(directory) = file.canonicalize().ok().and_then(|file| Some(file.parent()?.to_owned())) else {
        return false;
    };
    ["api.key", "pki/api.key"].iter().any(|name| directory.join(name).exists())
}
