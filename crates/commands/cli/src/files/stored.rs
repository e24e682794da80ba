//! `raftsman files list` and `files delete`.

use chrono::Utc;
use exit_code::Failure;
use proto::raftsman_v1::{DeleteFilesRequest, ListFilesRequest, ListFilesResponse, StoredFiles};
use serde_json::json;

use super::progress::size;
use super::remote;
use crate::connection::{Connection, Session};
use crate::failures::Failures;
use crate::print::{self, Format, Output, Table};

/// `sha256:` and twelve digits. The table shows this much of a digest, and `delete` accepts it.
const SHORT_DIGEST: usize = 19;

#[derive(Debug, clap::Args)]
pub struct ListArgs {
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, clap::Args)]
pub struct DeleteArgs {
    /// IDs from `files list`, or job/NAME for the results of that Job's latest run
    #[arg(required = true, value_name = "ID")]
    ids: Vec<String>,
    /// Also delete what only the retry of a finished Job would need
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    connection: Connection,
}

async fn all(session: &Session) -> Result<ListFilesResponse, Failure> {
    remote::connect(session).await?;
    let (mut items, mut page) = (Vec::new(), String::new());
    loop {
        let request = ListFilesRequest { namespace: session.namespace.clone(), page };
        let mut response = session.client.list_files(request).await.map_err(remote::failure)?;
        items.append(&mut response.items);
        if response.next_page.is_empty() {
            items.sort_by_key(|item| std::cmp::Reverse(api::time::opt(&item.time)));
            return Ok(ListFilesResponse { items, ..response });
        }
        page = response.next_page;
    }
}

pub async fn list(args: ListArgs) -> Result<(), Failure> {
    let session = args.connection.open()?;
    let ListFilesResponse { items, used_bytes, limit_bytes, .. } = all(&session).await?;
    match args.output.output {
        Format::Name => items.iter().for_each(|item| println!("{}", item.id)),
        format @ (Format::Json | Format::Yaml) => {
            let value = |item: &StoredFiles| {
                json!({
                    "id": item.id, "type": item.r#type, "name": item.name, "bytes": item.bytes, "lost": item.lost,
                    "time": api::time::opt(&item.time).map(api::time::rfc3339),
                    "createdBy": item.created_by, "usedBy": item.used_by,
                })
            };
            let items: Vec<_> = items.iter().map(value).collect();
            print::value(&json!({"items": items, "usedBytes": used_bytes, "limitBytes": limit_bytes}), format)?;
        }
        format => {
            if !items.is_empty() {
                print!("{}", table(&items, format == Format::Wide).render());
            }
            eprintln!("Namespace {} uses {} of {}.", session.namespace, size(used_bytes), size(limit_bytes));
        }
    }
    Ok(())
}

fn table(items: &[StoredFiles], is_wide: bool) -> Table {
    let or_none = |text: &str| if text.is_empty() { "<none>" } else { text }.to_owned();
    let mut table = Table::new(&["ID", "TYPE", "NAME", "SIZE", "AGE", "USED BY"]);
    for item in items {
        let id = if !is_wide && api::files::is_digest(&item.id) { &item.id[..SHORT_DIGEST] } else { &item.id };
        let kind = format!("{}{}", item.r#type, if item.lost { ",Lost" } else { "" });
        let age = api::time::opt(&item.time).map(|time| api::duration::human(Utc::now() - time)).unwrap_or_default();
        table.row([id, &kind, &item.name, &size(item.bytes), &age, &item.used_by].map(or_none));
    }
    if is_wide {
        table.append_column("CREATED BY", items.iter().map(|item| or_none(&item.created_by)));
    }
    table
}

pub async fn delete(args: DeleteArgs) -> Result<(), Failure> {
    args.connection.reject_empty_namespace().map_err(Failure::Usage)?;
    let session = args.connection.open()?;
    let (stored, mut ids, mut failures) = (all(&session).await?.items, Vec::new(), Failures::default());
    for argument in &args.ids {
        ids.push(resolve(&session, &stored, argument).await.map_err(|failure| failure.and("nothing was deleted"))?);
    }
    for id in ids {
        let request = DeleteFilesRequest { namespace: session.namespace.clone(), id: id.clone(), force: args.force };
        if let Some(deleted) = failures.check(session.client.delete_files(request).await)? {
            println!("{id} deleted ({})", size(deleted.bytes));
        }
    }
    failures.finish()
}

async fn resolve(session: &Session, stored: &[StoredFiles], argument: &str) -> Result<String, Failure> {
    if let Some(job) = crate::name::job(argument).ok().filter(|_| argument.contains('/')) {
        let request =
            proto::raftsman_v1::ListResultsRequest { namespace: session.namespace.clone(), job, ..Default::default() };
        return Ok(session.client.list_results(request).await?.results_id);
    }
    let is_meant = |id: &&String| *id == argument || argument.len() >= SHORT_DIGEST && id.starts_with(argument);
    match stored.iter().map(|item| &item.id).filter(is_meant).collect::<Vec<_>>()[..] {
        [id] => Ok(id.clone()),
        [] => Err(Failure::Failed(format!(
            "files {argument:?} not found; give an ID from `raftsman files list`, or job/NAME"
        ))),
        _ => Err(Failure::Failed(format!("{argument:?} is ambiguous; `raftsman files list -o wide` shows full IDs"))),
    }
}
