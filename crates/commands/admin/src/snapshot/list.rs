//! `raftsman snapshot list`.

use std::path::PathBuf;

use clap::Args;
use cli::print::{self, Format, Output, Table};
use exit_code::Failure;
use serde_json::{Value, json};
use server::backup::Entry;
use server::backup::location::Location;
use server::backup::s3::S3Flags;
use server::backup::status::timestamp;

#[derive(Debug, Args)]
pub struct ListArgs {
    /// Directory or s3://BUCKET/PREFIX, as for `raftsman server --snapshot-destination` [default: DATA_DIR/snapshots]
    #[arg(value_name = "DIR|URL", env = "RAFTSMAN_SNAPSHOT_DESTINATION")]
    location: Option<PathBuf>,
    /// Data directory of the server on this machine
    #[arg(long, value_name = "DIR", env = "RAFTSMAN_DATA_DIR", default_value = "/var/lib/raftsman")]
    data_dir: PathBuf,
    #[command(flatten)]
    s3: S3Flags,
    #[command(flatten)]
    output: Output,
}

pub async fn run(args: &ListArgs) -> Result<(), Failure> {
    let given = args.location.as_deref().map(Location::parse).transpose()?;
    // A server creates its directory when it first has the turn.
    let is_unused =
        given.is_none() && args.data_dir.is_dir() && matches!(args.data_dir.join("snapshots").try_exists(), Ok(false));
    let location = given.unwrap_or_else(|| Location::default_in(&args.data_dir));
    let entries = if is_unused { Vec::new() } else { location.list(&args.s3).await? };
    match args.output.output {
        format @ (Format::Json | Format::Yaml) => {
            print::values(&entries.iter().map(|entry| to_json(entry, &location)).collect::<Vec<_>>(), format)?;
        }
        Format::Name => entries.iter().for_each(|entry| println!("{}", location.join(entry.name))),
        Format::Table | Format::Wide if entries.is_empty() => {
            eprintln!("No scheduled snapshots in {location}. `raftsman status` shows where the latest one is.");
        }
        Format::Table | Format::Wide => {
            let mut table = Table::new(&["SCHEDULED", "CLUSTER", "BYTES", "LOCATION"]);
            for Entry { name, bytes } in entries {
                let (cluster, location) = (format!("{:x}", name.cluster), location.join(name).to_string());
                table.row([timestamp(name.scheduled), cluster, bytes.to_string(), location]);
            }
            print!("{}", table.render());
        }
    }
    Ok(())
}

fn to_json(Entry { name, bytes }: &Entry, location: &Location) -> Value {
    json!({
        "scheduled": timestamp(name.scheduled),
        "clusterId": format!("{:x}", name.cluster),
        "bytes": bytes,
        "location": location.join(*name).to_string(),
    })
}
