//! `raftsman webhook list`.

use api::duration::human;
use api::time::{self, Instant};
use chrono::TimeDelta;
use exit_code::Failure;
use proto::meta_v1::Time;
use proto::raftsman_v1::{Webhook, WebhookNames};
use serde_json::{Value, json};

use crate::print::{self, Format, Output, Table};
use crate::recovery_key::AdminConnection;

#[derive(Debug, clap::Args)]
pub struct ListArgs {
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    cluster: AdminConnection,
}

pub async fn run(args: ListArgs) -> Result<(), Failure> {
    let client = args.cluster.client()?;
    let webhooks = client.webhooks().await?;
    for webhook in webhooks.iter().filter(|webhook| webhook.status.as_ref().is_some_and(|status| status.stopped)) {
        eprintln!("Warning: webhook {} is stopped: {}", webhook.name, super::stopped(&webhook.name));
    }
    match args.output.output {
        Format::Name => webhooks.iter().for_each(|webhook| println!("webhook/{}", webhook.name)),
        Format::Table | Format::Wide if webhooks.is_empty() => eprintln!("No webhooks found."),
        format @ (Format::Table | Format::Wide) => print!("{}", table(webhooks, format, client.now()).render()),
        format => print::values(&webhooks.into_iter().map(to_value).collect::<Vec<_>>(), format)?,
    }
    Ok(())
}

fn items(names: Option<WebhookNames>) -> Vec<String> {
    names.unwrap_or_default().items
}

fn table(webhooks: Vec<Webhook>, format: Format, now: Instant) -> Table {
    let wide: &[&str] =
        if format == Format::Wide { &["SELECTOR", "START WITHIN", "FINISH WITHIN", "SEALED", "HEADERS"] } else { &[] };
    let deliveries = ["BACKLOG", "DELIVERED", "DROPPED", "LAST DELIVERY", "LAST ERROR"];
    let mut table = Table::new(&[&["NAME", "FORMAT", "EVENTS", "NAMESPACES"][..], wide, &deliveries[..]].concat());
    let ago = |at: &Option<Time>| time::opt(at).map(|at| format!("{} ago", human(now - at)));
    let or = |text: String, empty: &str| if text.is_empty() { empty.to_owned() } else { text };
    let limit = |seconds: Option<i64>| {
        seconds.filter(|seconds| *seconds > 0).and_then(TimeDelta::try_seconds).map_or("<off>".to_owned(), human)
    };
    for webhook in webhooks {
        let (settings, status) = (webhook.settings.unwrap_or_default(), webhook.status.unwrap_or_default());
        let mut cells = vec![
            webhook.name,
            settings.format.unwrap_or_default(),
            items(settings.events).join(","),
            or(items(settings.namespaces).join(","), "<all>"),
        ];
        if format == Format::Wide {
            cells.extend([
                or(settings.selector.unwrap_or_default(), "<none>"),
                limit(settings.start_within_seconds),
                limit(settings.finish_within_seconds),
                webhook.sealed.to_string(),
                or(webhook.header_names.join(","), "<none>"),
            ]);
        }
        cells.extend([status.backlog, status.delivered, status.dropped.values().sum()].map(|count| count.to_string()));
        cells.push(ago(&status.last_delivery).unwrap_or_else(|| "<never>".to_owned()));
        let stopped = if status.stopped { "STOPPED " } else { "" };
        let error = ago(&status.last_error_time).map(|ago| format!("{stopped}{ago}: {}", status.last_error));
        cells.push(error.unwrap_or_else(|| "<none>".to_owned()));
        table.row(cells);
    }
    table
}

fn to_value(webhook: Webhook) -> Value {
    let (settings, status) = (webhook.settings.unwrap_or_default(), webhook.status.unwrap_or_default());
    let time = |at: &Option<Time>| time::opt(at).map(time::rfc3339);
    json!({
        "name": webhook.name,
        "format": settings.format,
        "events": items(settings.events),
        "namespaces": items(settings.namespaces),
        "selector": settings.selector,
        "startWithinSeconds": settings.start_within_seconds,
        "finishWithinSeconds": settings.finish_within_seconds,
        "consoleUrl": settings.console_url,
        "customCa": settings.ca.is_some_and(|ca| !ca.is_empty()),
        "sealed": webhook.sealed,
        "headerNames": webhook.header_names,
        "stopped": status.stopped,
        "created": time(&webhook.created),
        "createdBy": webhook.created_by,
        "backlog": status.backlog,
        "oldest": time(&status.oldest),
        "delivered": status.delivered,
        "dropped": status.dropped,
        "lastDelivery": time(&status.last_delivery),
        "lastError": Some(status.last_error).filter(|error| !error.is_empty()),
        "lastErrorTime": time(&status.last_error_time),
    })
}
