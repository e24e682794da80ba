//! `raftsman user list`.

use std::collections::{BTreeMap, BTreeSet};

use api::time::{self, Instant};
use exit_code::Failure;
use proto::raftsman_v1::{ListUserTokensRequest, UserToken};
use serde_json::{Value, json};

use super::ClusterArgs;
use super::bindings::Binding;
use crate::access::Blocks;
use crate::print::{self, Format, Output, Table};

#[derive(Debug, clap::Args)]
pub struct ListArgs {
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Default)]
struct User<'a> {
    tokens: Vec<&'a UserToken>,
    /// The bindings that name the user, or a group of one of the tokens.
    bindings: Vec<&'a Binding>,
}

pub async fn run(args: ListArgs) -> Result<(), Failure> {
    let client = args.cluster.connection().open()?.client;
    let tokens = client.user_tokens(ListUserTokensRequest::default()).await?;
    let bindings = Binding::all(&client).await?;
    let blocks = Blocks::read(&client).await?;
    let mut users = users(&tokens, &bindings, &blocks);
    if let Some(namespace) = args.cluster.connection.namespace_flag() {
        let applies = |binding: &&Binding| ["", namespace].contains(&binding.metadata.namespace.as_str());
        users.retain(|_, user| user.bindings.iter().any(applies));
    }
    match args.output.output {
        Format::Name => users.keys().for_each(|name| println!("{}", api::text::printable(name))),
        Format::Table | Format::Wide if users.is_empty() => eprintln!("No users found."),
        Format::Table | Format::Wide => print!("{}", table(&users, &blocks, args.output.output, client.now()).render()),
        format => print::values(&users.iter().map(|user| to_value(user, &blocks)).collect::<Vec<_>>(), format)?,
    }
    Ok(())
}

/// Everyone who has a token or a role from `user add`, or is blocked.
fn users<'a>(tokens: &'a [UserToken], bindings: &'a [Binding], blocks: &'a Blocks) -> BTreeMap<&'a str, User<'a>> {
    let mut by_subject: BTreeMap<(&str, &str), Vec<usize>> = BTreeMap::new();
    for (index, binding) in bindings.iter().enumerate() {
        binding.subjects.iter().for_each(|it| by_subject.entry((&it.kind, &it.name)).or_default().push(index));
    }
    let mut users: BTreeMap<&str, User<'_>> = bindings
        .iter()
        .filter_map(Binding::owner)
        .chain(blocks.0.keys().map(String::as_str))
        .map(|name| (name, User::default()))
        .collect();
    tokens.iter().for_each(|token| users.entry(&token.user).or_default().tokens.push(token));
    for (name, user) in &mut users {
        let groups = user.tokens.iter().flat_map(|token| &token.groups).map(|group| ("Group", group.as_str()));
        let found = groups.chain([("User", *name)]).filter_map(|subject| by_subject.get(&subject)).flatten();
        user.bindings = found.collect::<BTreeSet<_>>().into_iter().map(|index| &bindings[*index]).collect();
    }
    users
}

/// One row per token.
fn table(users: &BTreeMap<&str, User<'_>>, blocks: &Blocks, format: Format, now: Instant) -> Table {
    let header = ["USER", "ROLES", "GROUPS", "TOKEN", "EXPIRES", "CREATED", "CREATED BY"];
    let columns = if format == Format::Wide { header.len() } else { 5 };
    let mut table = Table::new(&header[..columns]);
    for (name, user) in users {
        let no_token = UserToken::default();
        let tokens = if user.tokens.is_empty() { &vec![&no_token] } else { &user.tokens };
        for token in tokens {
            let applies =
                |it: &&&Binding| it.names("User", name) || token.groups.iter().any(|group| it.names("Group", group));
            let roles: Vec<String> = user.bindings.iter().filter(applies).map(|binding| role(binding)).collect();
            let expires = match time::opt(&token.expires) {
                Some(at) if at <= now => format!("{} (expired)", time::rfc3339(at)),
                Some(at) => time::rfc3339(at),
                None if user.tokens.is_empty() => String::new(),
                None => "<never>".to_owned(),
            };
            let created = time::opt(&token.created).map(time::rfc3339).unwrap_or_default();
            let creator = if token.from_file { "<tokens.json>" } else { &token.created_by };
            let cells = [name, &*roles.join(","), &*token.groups.join(","), &*token.id, &*expires, &*created, creator]
                .map(|cell| if cell.is_empty() { "<none>".to_owned() } else { cell.replace(char::is_control, " ") });
            table.row(cells.into_iter().take(columns));
        }
    }
    if users.keys().any(|name| blocks.0.contains_key(*name)) {
        let cells = users.iter().flat_map(|(name, user)| vec![blocks.status(name); user.tokens.len().max(1)]);
        table.append_column("STATUS", cells);
    }
    table
}

/// `team-a/edit`, or `*/view` for the whole cluster.
fn role(binding: &Binding) -> String {
    let namespace = if binding.metadata.namespace.is_empty() { "*" } else { &binding.metadata.namespace };
    format!("{namespace}/{}", binding.role.name)
}

fn to_value((name, user): (&&str, &User<'_>), blocks: &Blocks) -> Value {
    let role = |binding: &&Binding| {
        let namespace = Some(&binding.metadata.namespace).filter(|namespace| !namespace.is_empty());
        json!({"namespace": namespace, "kind": binding.role.kind, "name": binding.role.name, "binding": binding.metadata.name})
    };
    let token = |token: &&UserToken| {
        json!({
            "id": token.id,
            "groups": token.groups,
            "created": time::opt(&token.created).map(time::rfc3339),
            "createdBy": token.created_by,
            "expires": time::opt(&token.expires).map(time::rfc3339),
            "fromFile": token.from_file,
        })
    };
    let (roles, tokens): (Value, Value) =
        (user.bindings.iter().map(role).collect(), user.tokens.iter().map(token).collect());
    json!({"name": name, "roles": roles, "tokens": tokens, "blocked": blocks.to_value(name)})
}
