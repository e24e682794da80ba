//! `raftsman version`: of this program, and of the server where one is reached.

use std::time::Duration;

use api::release::{KUBERNETES_VERSION, git_version};
use clap::{Args, ValueEnum};
use client::version::ServerVersion;
use exit_code::Failure;

use super::connection::Connection;
use super::print::{self, Format};

/// How long a server may take to say its version.
const ASK_MAX: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
pub struct VersionArgs {
    /// Print only the client version, without contacting a server
    #[arg(long)]
    client: bool,
    /// Output format [default: text]
    #[arg(short, long, value_enum, value_name = "FORMAT")]
    output: Option<VersionFormat>,
    /// Same as `-o json`
    #[arg(long, conflicts_with = "output")]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum VersionFormat {
    Json,
    Yaml,
}

/// This program's version goes to stdout in any case; that no server is reached is no failure.
pub async fn run(args: VersionArgs) -> Result<(), Failure> {
    let version = env!("CARGO_PKG_VERSION");
    let server = if args.client { Ok(None) } else { server(&args.connection).await };
    let mut known =
        serde_json::json!({"version": version, "kubernetes": KUBERNETES_VERSION, "gitVersion": git_version()});
    let mut text = format!("raftsman {version} (Kubernetes API {KUBERNETES_VERSION})");
    if let Ok(Some((server, url))) = &server {
        known["server"] = serde_json::json!({"gitVersion": server.git_version, "url": url});
        text += &format!("\nserver {} at {url}", server.git_version);
    }
    match args.output.or(args.json.then_some(VersionFormat::Json)) {
        Some(VersionFormat::Json) => println!("{known}"),
        Some(VersionFormat::Yaml) => print::value(&known, Format::Yaml)?,
        None => println!("{text}"),
    }
    if let Err(why) = server {
        eprintln!("raftsman: cannot get the server version: {why}");
    }
    Ok(())
}

/// None where no cluster is known at all.
async fn server(connection: &Connection) -> Result<Option<(ServerVersion, String)>, String> {
    let session = match connection.open() {
        Ok(session) => session,
        Err(Failure::Unreachable(_)) => return Ok(None),
        Err(failure) => return Err(failure.to_string()),
    };
    match tokio::time::timeout(ASK_MAX, session.client.version()).await {
        Ok(answer) => answer.map(Some).map_err(|error| error.to_string()),
        Err(_) => Err(format!("no response within {ASK_MAX:?}")),
    }
}
