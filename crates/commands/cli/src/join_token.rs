//! `raftsman join-token`: the tokens with which agents and servers join.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use client::Client;
use data_dir::join_token::{SERVER_TTL, seconds, time, validity};
use exit_code::Failure;
use pacing::duration;
use pki::join_token::{Kind, Token};
use proto::raftsman_v1::{CreateJoinTokenRequest, JoinToken};
use serde_json::{Value, json};

use super::connection::Connection;
use super::failures::Failures;
use super::print::{self, Format, Output, Table};

const AGENT_TTL: Duration = Duration::from_secs(24 * 3600);

#[derive(Debug, Subcommand)]
pub enum JoinTokenCommand {
    /// Create a join token and print it; it cannot be shown again
    #[command(after_help = "Examples:
  raftsman join-token create
  raftsman join-token create --label pool=gpu --taint gpu=true:NoSchedule --ttl 7d
  raftsman join-token create --type server --print-join-command")]
    Create(CreateArgs),
    /// List the join tokens with their state, uses and expiry
    #[command(after_help = "Example:\n  raftsman join-token list")]
    List(ListArgs),
    /// Revoke join tokens; machines that have already joined are not affected
    #[command(after_help = "Example:\n  raftsman join-token revoke agent-3f9c01ab")]
    Revoke(RevokeArgs),
}

#[derive(Debug, Args)]
struct Target {
    #[command(flatten)]
    connection: Connection,
    /// Data directory of a server on this machine, whose admin.kubeconfig is used
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
}

impl Target {
    fn open(&self) -> Result<Client, Failure> {
        Ok(self.connection.with_data_dir(self.data_dir.as_deref()).open()?.client)
    }
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Type {
    /// For `raftsman agent --join`
    Agent,
    /// For `raftsman server --join`; its holder gains full control of the cluster
    Server,
}

#[derive(Debug, Args)]
pub struct CreateArgs {
    #[command(flatten)]
    target: Target,
    /// What may join with the token
    #[arg(long = "type", value_enum, value_name = "TYPE", default_value = "agent")]
    kind: Type,
    /// Lifetime of the token; 0 means that it never expires [default: 24h for agents, 1h for servers]
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    ttl: Option<Duration>,
    /// Number of machines that may join with it; 0 means any number [default: 1 for servers and with --node, otherwise 0]
    #[arg(long, value_name = "N")]
    uses: Option<u32>,
    /// Allow only this node name, even if it is taken. The token may then take over an existing Node of that name
    #[arg(long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    node: Option<String>,
    /// Label that the joining nodes receive (repeatable or comma-separated)
    #[arg(long, value_name = "KEY=VALUE", value_delimiter = ',', value_parser = label)]
    label: Vec<(String, String)>,
    /// Taint that the joining nodes receive (repeatable or comma-separated)
    #[arg(long, value_name = "KEY[=VALUE]:EFFECT", value_delimiter = ',')]
    taint: Vec<String>,
    /// Description of the token, shown by `join-token list`
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// Print the whole join command on stdout, instead of only the token
    #[arg(long)]
    print_join_command: bool,
}

#[derive(Debug, Args)]
pub struct ListArgs {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    output: Output,
}

#[derive(Debug, Args)]
pub struct RevokeArgs {
    #[command(flatten)]
    target: Target,
    /// ID of a token, as shown by `join-token list`, or the whole token
    #[arg(value_name = "ID", required = true)]
    tokens: Vec<String>,
}

fn label(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=').map(|(key, value)| (key.to_owned(), value.to_owned())).ok_or("expected KEY=VALUE")
}

pub async fn run(command: JoinTokenCommand) -> Result<(), Failure> {
    match command {
        JoinTokenCommand::Create(args) => create(args).await,
        JoinTokenCommand::List(args) => list(args).await,
        JoinTokenCommand::Revoke(args) => revoke(args).await,
    }
}

async fn revoke(args: RevokeArgs) -> Result<(), Failure> {
    let ids: Vec<_> =
        args.tokens.into_iter().map(|text| text.parse::<Token>().map_or(text, |token| token.id)).collect();
    // The word may be a secret, so it is not repeated.
    if let Some((number, _)) = (1..).zip(&ids).find(|(_, id)| Kind::of_id(id).is_none()) {
        return Err(Failure::Failed(format!(
            "invalid join token ID in argument {number}: expected one such as agent-3f9c01ab; nothing was revoked"
        )));
    }
    let (client, mut failures) = (args.target.open()?, Failures::default());
    for id in ids {
        if failures.check(client.revoke_join_token(&id).await)?.is_some() {
            eprintln!("join token {id} was revoked");
        }
    }
    failures.finish()
}

async fn create(args: CreateArgs) -> Result<(), Failure> {
    let (kind, ttl) = match args.kind {
        Type::Agent => (Kind::Agent, AGENT_TTL),
        Type::Server => (Kind::Server, SERVER_TTL),
    };
    let mut labels = BTreeMap::new();
    for (key, value) in args.label {
        if labels.insert(key.clone(), value).is_some() {
            return Err(Failure::Usage(format!("--label sets {key:?} twice")));
        }
    }
    let token = JoinToken {
        r#type: kind.to_string(),
        description: args.description.unwrap_or_default(),
        max_uses: args.uses.unwrap_or(u32::from(kind == Kind::Server || args.node.is_some())),
        node_name: args.node.unwrap_or_default(),
        labels,
        taints: args.taint,
        ..JoinToken::default()
    };
    let client = args.target.open()?;
    let request = CreateJoinTokenRequest { token: Some(token), ttl_seconds: seconds(args.ttl.unwrap_or(ttl)) };
    let created = client.create_join_token(request).await?;
    let (token, command) =
        (created.token.unwrap_or_default(), format!("raftsman {kind} --join {}", url(&client).await));
    if args.print_join_command {
        println!("{command} --token {}", created.text);
        eprintln!("created join token {} ({})", token.id, validity(&token));
    } else {
        println!("{}", created.text);
        eprintln!("created join token {} ({}); join with\n  {command} --token TOKEN", token.id, validity(&token));
    }
    Ok(())
}

/// A live server's advertised URL. The one in the kubeconfig may work only on this machine.
async fn url(client: &Client) -> String {
    let (own, servers) = (client.server().url.to_string(), client.servers().await.unwrap_or_default());
    let live: Vec<String> = servers.into_iter().filter(|server| server.live).map(|server| server.url).collect();
    live.iter().find(|url| **url == own).or(live.first()).cloned().unwrap_or(own)
}

async fn list(args: ListArgs) -> Result<(), Failure> {
    let tokens = args.target.open()?.list_join_tokens().await?;
    match args.output.output {
        Format::Name => tokens.iter().for_each(|token| println!("jointoken/{}", token.id)),
        format @ (Format::Json | Format::Yaml) => {
            print::value(&json!({ "tokens": tokens.iter().map(to_json).collect::<Vec<_>>() }), format)?;
        }
        format @ (Format::Table | Format::Wide) => print!("{}", table(&tokens, format == Format::Wide)),
    }
    Ok(())
}

fn to_json(token: &JoinToken) -> Value {
    json!({
        "id": token.id,
        "type": token.r#type,
        "state": token.state,
        "uses": token.uses,
        "maxUses": (token.max_uses > 0).then_some(token.max_uses),
        "created": time(token.created),
        "expires": time(token.expires),
        "node": (!token.node_name.is_empty()).then_some(&token.node_name),
        "labels": token.labels,
        "taints": token.taints,
        "creator": token.creator,
        "description": token.description,
    })
}

fn table(tokens: &[JoinToken], wide: bool) -> String {
    let or_none = |text: String| if text.is_empty() { "<none>".to_owned() } else { text };
    let mut table = Table::new(&["ID", "TYPE", "STATE", "USES", "EXPIRES", "NODE", "LABELS", "TAINTS"]);
    for token in tokens {
        let labels: Vec<String> = token.labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
        table.row([
            token.id.clone(),
            token.r#type.clone(),
            token.state.clone(),
            if token.max_uses > 0 { format!("{}/{}", token.uses, token.max_uses) } else { token.uses.to_string() },
            time(token.expires).unwrap_or_else(|| "<never>".to_owned()),
            or_none(token.node_name.clone()),
            or_none(labels.join(",")),
            or_none(token.taints.join(",")),
        ]);
    }
    if wide {
        table.append_column("CREATOR", tokens.iter().map(|token| token.creator.clone()));
    }
    table.append_column("DESCRIPTION", tokens.iter().map(|token| token.description.clone()));
    table.render()
}
