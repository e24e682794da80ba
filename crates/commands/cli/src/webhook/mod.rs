//! `raftsman webhook`: the receivers of alerts about Jobs and CronJobs.

mod headers;
mod list;
mod settings;

use clap::{Args, Subcommand};
use client::Client;
use exit_code::Failure;
use proto::core_v1::Namespace;
use proto::raftsman_v1 as pb;

use super::recovery_key::AdminConnection;
use settings::SettingsArgs;

const ADD_EXAMPLES: &str = "\
Examples:
  raftsman webhook add pager --url https://alerts.example.com/raftsman > pager.secret
  raftsman webhook add team-a --url-file slack-url.txt --format slack --namespace team-a
  raftsman webhook add nightly --url-file - --events late,missed --finish-within 2h --selector tier=nightly
  raftsman webhook add heartbeat --url-file url.txt --header-file headers.txt --events succeeded --selector app=backup";

const UPDATE_EXAMPLES: &str = "\
Examples:
  raftsman webhook update pager --url-file new-url.txt
  raftsman webhook update pager --rotate-secret > pager.secret
  raftsman webhook update team-a --events failed,recovered --all-namespaces";

#[derive(Debug, Subcommand)]
pub enum WebhookCommand {
    /// Send alerts to a URL, and print the secret that signs them
    #[command(after_help = ADD_EXAMPLES, alias = "create")]
    Add(Box<AddArgs>),
    /// List webhooks with their backlog, last delivery, last error and dropped events
    #[command(visible_alias = "ls", after_help = "Examples:\n  raftsman webhook list\n  raftsman webhook list -o json")]
    List(list::ListArgs),
    /// Have a server send a test event, and report the result
    #[command(after_help = "Example:\n  raftsman webhook test pager")]
    Test(NameArgs),
    /// Change a webhook's URL, secret, headers or filters; its backlog is kept, and a stopped one resumes
    #[command(after_help = UPDATE_EXAMPLES)]
    Update(Box<UpdateArgs>),
    /// Remove a webhook, and discard its backlog
    #[command(after_help = "Example:\n  raftsman webhook remove pager", aliases = ["delete", "rm"])]
    Remove(NameArgs),
}

#[derive(Debug, Args)]
pub struct AddArgs {
    #[command(flatten)]
    webhook: SettingsArgs,
}

#[derive(Debug, Args)]
pub struct UpdateArgs {
    #[command(flatten)]
    webhook: SettingsArgs,
    /// Generate and print a new signing secret; the old one also signs for 24 hours
    #[arg(long, conflicts_with = "secret_file")]
    rotate_secret: bool,
    /// Send the events of all namespaces
    #[arg(short = 'A', long, conflicts_with = "namespace")]
    all_namespaces: bool,
    /// Trust the system's CA roots again, instead of those of --ca-file
    #[arg(long, conflicts_with = "ca_file")]
    system_ca: bool,
    /// Stop sending this custom header; repeatable
    #[arg(long, value_name = "NAME")]
    remove_header: Vec<String>,
    /// Resume delivery after a 410 response, without changing anything; any other change also resumes it
    #[arg(long)]
    resume: bool,
}

#[derive(Debug, Args)]
pub struct NameArgs {
    /// Name of the webhook
    name: String,
    #[command(flatten)]
    cluster: AdminConnection,
}

pub async fn run(command: WebhookCommand) -> Result<(), Failure> {
    match command {
        WebhookCommand::Add(args) => add(args.webhook).await,
        WebhookCommand::List(args) => list::run(args).await,
        WebhookCommand::Test(NameArgs { name, cluster }) => {
            let response = cluster.client()?.test_webhook(&name).await?;
            if !response.error.is_empty() {
                return Err(Failure::Failed(format!(
                    "webhook {name} did not accept the test event: {}",
                    response.error
                )));
            }
            if response.stopped {
                return Err(Failure::Failed(format!("webhook {name} accepted the test event, but {}", stopped(&name))));
            }
            println!("webhook {name} accepted the test event {}", response.id);
            Ok(())
        }
        WebhookCommand::Update(args) => update(*args).await,
        WebhookCommand::Remove(NameArgs { name, cluster }) => {
            match cluster.client()?.delete_webhook(&name).await?.discarded {
                0 => println!("removed webhook {name}"),
                events => println!("removed webhook {name}; undelivered events discarded: {events}"),
            }
            Ok(())
        }
    }
}

async fn add(args: SettingsArgs) -> Result<(), Failure> {
    let pb::UpdateWebhookRequest { name, url, secret, mut settings, headers, .. } = args.request()?;
    let url = url.ok_or_else(|| Failure::Usage("name the receiver with --url or --url-file".to_owned()))?;
    if url.starts_with("https://hooks.slack.com/") {
        settings.get_or_insert_default().format.get_or_insert_with(|| "slack".to_owned());
    }
    let request =
        pb::CreateWebhookRequest { name: name.clone(), url, secret: secret.unwrap_or_default(), settings, headers };
    let client = args.cluster.client()?;
    client.require_baseline().await?;
    let response = client.create_webhook(request).await.map_err(|error| {
        let exists = error.is_already_exists();
        let failure = Failure::from(error);
        if exists { failure.and("change it with `raftsman webhook update`") } else { failure }
    })?;
    eprintln!("added webhook {name}; check it with `raftsman webhook test {name}`");
    print_secret(&response);
    warn_of_unknown_namespaces(&client, response).await;
    Ok(())
}

async fn update(args: UpdateArgs) -> Result<(), Failure> {
    let mut request = args.webhook.request()?;
    let settings = request.settings.get_or_insert_default();
    if args.all_namespaces {
        settings.namespaces = Some(pb::WebhookNames::default());
    }
    if args.system_ca {
        settings.ca = Some(String::new());
    }
    if args.rotate_secret {
        request.secret = Some(String::new());
    }
    request.remove_headers = args.remove_header;
    let changes_headers = !request.headers.is_empty() || !request.remove_headers.is_empty();
    let is_same = (&request.url, &request.secret, &*settings) == (&None, &None, &pb::WebhookSettings::default());
    if is_same && !changes_headers && !args.resume {
        return Err(Failure::Usage("nothing to change; see `raftsman webhook update --help`".to_owned()));
    }
    let client = args.webhook.cluster.client()?;
    client.require_baseline().await?;
    let response = client.update_webhook(request).await?;
    eprintln!("updated webhook {}", args.webhook.name);
    print_secret(&response);
    warn_of_unknown_namespaces(&client, response).await;
    Ok(())
}

fn stopped(name: &str) -> String {
    format!(
        "it gets no events since its receiver responded with 410 Gone; run `raftsman webhook update {name} --resume`, or \
         give it a new --url"
    )
}

/// Only the secret goes to stdout, so that it can be redirected to a file.
fn print_secret(response: &pb::WebhookResponse) {
    if response.webhook.as_ref().is_some_and(|webhook| !webhook.sealed) {
        eprintln!(
            "Warning: the servers share no cluster key, so the URL, the secret and any headers are stored in clear text"
        );
    }
    if !response.secret.is_empty() {
        eprintln!("Requests are signed with this secret, which cannot be shown again:");
        println!("{}", response.secret);
    }
}

/// A misspelled namespace would silence the webhook. It is no error, because the namespace may be created later.
async fn warn_of_unknown_namespaces(client: &Client, response: pb::WebhookResponse) {
    for name in response.webhook.and_then(|webhook| webhook.settings?.namespaces).unwrap_or_default().items {
        if client.get::<Namespace>("", &name).await.is_err_and(|error| error.is_not_found()) {
            eprintln!("Warning: namespace {name} does not exist; the webhook gets its events once it does");
        }
    }
}
