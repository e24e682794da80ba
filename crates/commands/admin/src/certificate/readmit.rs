//! `raftsman certificate readmit`

use std::time::Duration;

use chrono::Utc;
use clap::Args;
use cli::connection::connect;
use data_dir::files::{self, Access};
use data_dir::managed;
use data_dir::member::MemberFiles;
use exit_code::Failure;
use pacing::duration;
use pki::readmission::{FORMAT, READMISSION_FILE, READMISSION_MAX, Readmission};
use proto::raftsman_v1::AllowReadmissionRequest;

use super::{Target, timestamp};

/// With `--data-dir`, the server has this long to show that it has a quorum.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
pub struct ReadmitArgs {
    /// Readmit only this node (repeatable) [default: all nodes]
    #[arg(long, value_name = "NAME")]
    node: Vec<String>,
    /// How long nodes are readmitted, at most 30d; 0 ends it
    #[arg(long = "for", value_name = "DURATION", default_value = "1h", value_parser = duration::parse)]
    duration: Duration,
    /// The server's PKI directory, for use without a quorum [default: DATA_DIR/pki]
    #[arg(long, value_name = "DIR", requires = "data_dir")]
    pki_dir: Option<std::path::PathBuf>,
    #[command(flatten)]
    target: Target,
}

pub async fn run(args: ReadmitArgs) -> Result<(), Failure> {
    let seconds = args.duration.as_secs() as i64;
    if seconds > READMISSION_MAX {
        return Err(Failure::Usage("--for is at most 30d".to_owned()));
    }
    let request = AllowReadmissionRequest { seconds, nodes: args.node.clone() };
    let directory = args.pki_dir.clone().or_else(|| args.target.data_dir.as_ref().map(|data| data.join("pki")));
    let until = match directory.map(|directory| MemberFiles::at(&directory)).filter(managed::is_managed) {
        Some(files) => with_or_without_quorum(&args.target, &files, request).await?,
        None => args.target.connection().open()?.client.allow_readmission(request).await?.until,
    };
    let nodes = if args.node.is_empty() { "all nodes".to_owned() } else { args.node.join(", ") };
    if seconds == 0 {
        println!("Nodes are no longer readmitted.");
    } else {
        println!(
            "Until {}, {nodes} can exchange an expired certificate. Running agents do so within seconds.",
            timestamp(until)
        );
    }
    Ok(())
}

async fn with_or_without_quorum(
    target: &Target,
    files: &MemberFiles,
    request: AllowReadmissionRequest,
) -> Result<i64, Failure> {
    // An expired admin.kubeconfig is no reason to warn: the server renews it when it starts.
    if let Ok(client) = target.connection().config().and_then(connect) {
        match tokio::time::timeout(QUORUM_TIMEOUT, client.allow_readmission(request.clone())).await {
            Ok(Ok(response)) => return Ok(response.until),
            Ok(Err(error)) if !error.is_unreachable() && !error.is_servers_fault() => return Err(error.into()),
            _ => {}
        }
    }
    let until = Utc::now().timestamp() + request.seconds;
    let readmission = Readmission { format: FORMAT, until, nodes: request.nodes };
    let text = serde_json::to_string(&readmission).map_err(Failure::failed)?;
    files::write(&files.path(READMISSION_FILE), &text, Access::Owner)?;
    eprintln!("The server is stopped or has no quorum. This takes effect as soon as it runs with one.");
    Ok(until)
}
