//! What `save`, `verify` and `restore` print about a backup.

use cli::print::{self, Format, Table};
use exit_code::Failure;
use serde_json::{Map, Value};
use store::backup::Info;

use super::files::Files;

/// `details` are further fields for JSON and YAML.
pub fn tell(info: &Info, files: &Files, details: Map<String, Value>, format: Format) -> Result<(), Failure> {
    let mut json = serde_json::json!({
        "revision": info.revision,
        "compactedRevision": info.compacted,
        "clusterId": format!("{:x}", info.cluster_id),
        "appliedIndex": info.applied_index,
        "members": info.members,
        "bytes": info.bytes,
        "files": files.to_json(),
    });
    for (field, value) in details {
        json[field] = value;
    }
    match format {
        Format::Json | Format::Yaml => print::value(&json, format)?,
        Format::Name => println!("revision/{}", info.revision),
        Format::Table | Format::Wide => {
            let mut table = Table::new(&["REVISION", "COMPACTED", "CLUSTER", "MEMBERS", "BYTES", "FILES"]);
            table.row([
                info.revision.to_string(),
                info.compacted.to_string(),
                format!("{:x}", info.cluster_id),
                info.members.join(","),
                info.bytes.to_string(),
                files.cell(),
            ]);
            print!("{}", table.render());
        }
    }
    Ok(())
}
