//! `raftsman credential`: every token, certificate and session that lets someone in.

use std::collections::BTreeSet;

use api::text::printable;
use api::time::{Instant, rfc3339};
use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, Args, Subcommand};
use exit_code::Failure;
use proto::raftsman_v1::{Credential, ListCredentialsRequest, RevokeCredentialsRequest};
use serde_json::{Value, json};

use crate::access::{Blocks, note_other_access, warn_of_remaining_access};
use crate::connection::print_warning;
use crate::print::{self, Format, Output, Table};
use crate::recovery_key::AdminConnection;

const TYPES: [&str; 6] = ["certificate", "token", "session", "oidc", "service-account", "join"];

#[derive(Debug, Subcommand)]
pub enum CredentialCommand {
    /// List the valid credentials with their last use
    #[command(visible_alias = "ls")]
    #[command(after_help = "Examples:\n  raftsman credential list\n  raftsman credential list --user alice -o wide")]
    List(ListArgs),
    /// End a credential on every server, with its renewals, sessions and streams
    #[command(
        after_help = "Examples:\n  raftsman credential revoke TOKEN=k3v9x2mq\n  raftsman credential revoke --user admin"
    )]
    Revoke(RevokeArgs),
}

#[derive(Debug, Args)]
pub struct ListArgs {
    /// List only the credentials of this user
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    user: Option<String>,
    /// List only the credentials of this type
    #[arg(long, value_name = "TYPE", value_parser = TYPES)]
    r#type: Option<String>,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    cluster: AdminConnection,
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("selection").required(true)))]
pub struct RevokeArgs {
    /// IDs from `credential list` or the audit log, or SHA-256 fingerprints of certificates
    #[arg(value_name = "ID", group = "selection")]
    ids: Vec<String>,
    /// Revoke all that this user has now, including certificates that are not listed
    #[arg(long, value_name = "NAME", group = "selection")]
    user: Option<String>,
    /// Accept a whole ID, or a user, that is not listed
    #[arg(long)]
    unlisted: bool,
    #[command(flatten)]
    cluster: AdminConnection,
}

pub async fn run(command: CredentialCommand) -> Result<(), Failure> {
    match command {
        CredentialCommand::List(args) => list(args).await,
        CredentialCommand::Revoke(args) => revoke(args).await,
    }
}

async fn list(args: ListArgs) -> Result<(), Failure> {
    let request =
        ListCredentialsRequest { user: args.user.unwrap_or_default(), r#type: args.r#type.unwrap_or_default() };
    let client = args.cluster.client()?;
    let (all, blocks) = (client.list_credentials(request.clone()).await?, Blocks::read(&client).await?);
    let listed: BTreeSet<&String> = all.iter().map(|it| &it.user).collect();
    let is_selected = |user: &str| request.r#type.is_empty() && ["", user].contains(&request.user.as_str());
    for user in blocks.0.keys().filter(|user| is_selected(user) && !listed.contains(user)) {
        eprintln!("User {} has no listed credential, and is {}", printable(user), blocks.status(user));
    }
    match args.output.output {
        Format::Name => all.iter().for_each(|credential| println!("{}", printable(&credential.id))),
        Format::Table | Format::Wide if all.is_empty() => eprintln!("No credentials found."),
        format @ (Format::Table | Format::Wide) => {
            print!("{}", table(all, &blocks, matches!(format, Format::Wide)).render())
        }
        format => print::values(&all.iter().map(|it| to_value(it, &blocks)).collect::<Vec<_>>(), format)?,
    }
    Ok(())
}

fn time(seconds: i64) -> Option<String> {
    Instant::from_timestamp(seconds, 0).filter(|_| seconds != 0).map(rfc3339)
}

fn table(all: Vec<Credential>, blocks: &Blocks, is_wide: bool) -> Table {
    let has_blocked = all.iter().any(|it| blocks.0.contains_key(&it.user));
    // A join token has no user.
    let status = |it: &Credential| if it.user.is_empty() { "<none>".to_owned() } else { blocks.status(&it.user) };
    let statuses: Vec<String> = all.iter().map(status).collect();
    let columns = if is_wide { 8 } else { 5 };
    let mut table =
        Table::new(&["ID", "TYPE", "USER", "LAST USED", "EXPIRES", "CREATED", "GROUPS", "SOURCE"][..columns]);
    for Credential { id, r#type, user, groups, created, expires, last_used, source } in all {
        let id = match id.split_once('=') {
            Some((kind, hash)) if kind.ends_with("SHA256") && !is_wide => format!("{kind}={hash:.16}"),
            _ => id,
        };
        let [last_used, expires, created] = [last_used, expires, created].map(|at| time(at).unwrap_or_default());
        let cells = [id, r#type, user, last_used, expires, created, groups.join(","), source];
        table.row(cells.into_iter().take(columns).map(|cell| if cell.is_empty() { "<none>".to_owned() } else { cell }));
    }
    if has_blocked {
        table.append_column("STATUS", statuses.into_iter());
    }
    table
}

fn to_value(it: &Credential, blocks: &Blocks) -> Value {
    json!({
        "id": it.id,
        "type": it.r#type,
        "user": it.user,
        "groups": it.groups,
        "created": time(it.created),
        "expires": time(it.expires),
        "lastUsed": time(it.last_used),
        "source": it.source,
        "blocked": blocks.to_value(&it.user),
    })
}

async fn revoke(RevokeArgs { ids, user, unlisted, cluster }: RevokeArgs) -> Result<(), Failure> {
    let (client, count) = (cluster.client()?, ids.len());
    let selections = ids.into_iter().map(|id| (id, String::new())).chain(user.map(|user| (String::new(), user)));
    let (mut users, mut owners) = (BTreeSet::new(), BTreeSet::new());
    for (index, (id, user)) in selections.enumerate() {
        let revoked = client.revoke_credentials(RevokeCredentialsRequest { id, user, unlisted }).await;
        let rest = format!("ID {} of {count} and those after it were not revoked", index + 1);
        for credential in
            revoked.map_err(|error| if count > 1 { Failure::from(error).and(&rest) } else { error.into() })?
        {
            report(&credential);
            // The result of --user always has this ID.
            users.extend(credential.id.strip_prefix("OIDC=").map(str::to_owned));
            owners.insert(credential.user);
        }
    }
    owners.difference(&users).for_each(|user| note_other_access(user));
    for user in &users {
        warn_of_remaining_access(&client, user).await;
    }
    crate::connection::warn_of_absent_servers(&client).await;
    Ok(())
}

fn report(Credential { id, r#type, user, .. }: &Credential) {
    let (id, user) = (printable(id), printable(user));
    match id.split_once('=') {
        Some(("CN", name)) => println!("Revoked any certificate that was issued to {name} so far"),
        Some(("OIDC", name)) => println!("Revoked any single sign-on of {name} so far ({id})"),
        _ if user.is_empty() => println!("Revoked {id}"),
        _ => println!("Revoked {id} of {user}"),
    }
    match r#type.as_str() {
        "certificate" if user == "admin" => print_warning(
            "every copy and renewal of that kubeconfig has ended; if yours was one, copy admin.kubeconfig from a server \
             again, where `raftsman certificate renew --data-dir DIR` writes a new one",
        ),
        "" if id.starts_with("X509") => print_warning(
            "if that certificate is itself a renewal, the others still work; revoke the original-credential-id in its audit \
             events, use --user, or delete its Node",
        ),
        _ => {}
    }
}
