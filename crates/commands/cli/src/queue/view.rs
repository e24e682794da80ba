//! `raftsman queue list` and `raftsman queue show`.

use std::path::PathBuf;

use api::duration::human;
use api::text::printable;
use api::time::{self, Instant};
use api::why::queue_text;
use exit_code::Failure;
use proto::kueue_v1beta2::{ClusterQueue, LocalQueue};
use proto::raftsman_v1::{QueueDetails, QueueEntry, QueueQuota, QueueSummary};

use super::errors::no_such_queue;
use super::settings::{FLAVOR, flag_of};
use crate::connection::Connection;
use crate::name;
use crate::print::{self, Format, Output, Table};

#[derive(Debug, clap::Args)]
pub struct ListArgs {
    /// List the queues of all namespaces
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    #[command(flatten)]
    output: Output,
    /// On a server: use the admin kubeconfig in this data directory
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, clap::Args)]
pub struct ShowArgs {
    /// A LocalQueue of the namespace, or else a ClusterQueue
    #[arg(value_parser = name::parse::<LocalQueue>)]
    name: String,
    /// Show at most N Jobs in each list
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=1000))]
    limit: u32,
    #[command(flatten)]
    output: Output,
    /// On a server: use the admin kubeconfig in this data directory
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    #[command(flatten)]
    connection: Connection,
}

pub async fn list(args: ListArgs) -> Result<(), Failure> {
    let session = args.connection.with_data_dir(args.data_dir.as_deref()).open()?;
    let namespace = if args.all_namespaces { "" } else { &session.namespace };
    let queues = session.client.list_queues(namespace).await?;
    match args.output.output {
        Format::Name => queues.iter().for_each(|queue| println!("{}", name::reference::<ClusterQueue>(&queue.name))),
        Format::Table | Format::Wide if queues.is_empty() && args.all_namespaces => eprintln!("No queues found."),
        Format::Table | Format::Wide if queues.is_empty() => eprintln!("No queues found in namespace {namespace}."),
        format @ (Format::Table | Format::Wide) => {
            print!("{}", table(&queues, args.all_namespaces, format == Format::Wide).render());
        }
        format => print::values(&queues.iter().map(queue_text::summary_json).collect::<Vec<_>>(), format)?,
    }
    Ok(())
}

fn or_none(text: &str) -> String {
    if text.is_empty() { "<none>" } else { text }.to_owned()
}

/// One row for each LocalQueue, because that is the name that Jobs give. The quota is its ClusterQueue's.
fn table(queues: &[QueueSummary], all_namespaces: bool, wide: bool) -> Table {
    let more: &[&str] = if wide { &["CLUSTERQUEUE", "COHORT", "WEIGHT", "ORDER", "MAX LENGTH"] } else { &[] };
    let mut table = Table::new(&[&["NAME", "STATE", "RUNNING", "WAITING", "NOT READY", "USED/QUOTA"], more].concat());
    let mut rows = Vec::new();
    for queue in queues {
        let usage = or_none(&queue.quotas.iter().map(usage).chain(unlisted(queue)).collect::<Vec<_>>().join(", "));
        let mut row = |namespace: &str, name: &str, state: &str, counts: [i32; 3]| {
            let mut cells = vec![name.to_owned(), state.to_owned()];
            cells.extend(counts.map(|count| count.to_string()));
            cells.push(usage.clone());
            if wide {
                let max_length = queue.max_length.map(|length| length.to_string()).unwrap_or_default();
                cells.extend(
                    [&queue.name, &queue.cohort, &queue.weight, &queue.strategy, &max_length].map(|text| or_none(text)),
                );
            }
            rows.push((or_none(namespace), cells));
        };
        if queue.local_queues.is_empty() {
            row("", &queue.name, &queue.state, [queue.admitted, queue.waiting, queue.not_ready]);
        }
        for local in &queue.local_queues {
            let state = if queue.state == "Active" { &local.state } else { &queue.state };
            row(&local.namespace, &local.name, state, [local.admitted, local.waiting, local.not_ready]);
        }
    }
    rows.sort();
    let (namespaces, rows): (Vec<_>, Vec<_>) = rows.into_iter().unzip();
    rows.into_iter().for_each(|cells| table.row(cells));
    if all_namespaces {
        table.prepend_column("NAMESPACE", namespaces.into_iter());
    }
    table
}

/// `cpu 3/8`, or `cpu 3/8 (spot)` for another flavor than the default, or `cpu 3` in a cohort without quotas.
fn usage(quota: &QueueQuota) -> String {
    if quota.flavor == api::queue::CAPACITY_FLAVOR && quota.nominal == "0" {
        return format!("{} {}", flag_of(&quota.resource), quota.used);
    }
    let flavor =
        if [FLAVOR, ""].contains(&quota.flavor.as_str()) { String::new() } else { format!(" ({})", quota.flavor) };
    format!("{} {}/{}{flavor}", flag_of(&quota.resource), quota.used, quota.nominal)
}

fn unlisted(queue: &QueueSummary) -> impl Iterator<Item = String> {
    queue.used_without_quota.iter().map(|(resource, used)| format!("{} {used} (no quota)", flag_of(resource)))
}

pub async fn show(args: ShowArgs) -> Result<(), Failure> {
    let session = args.connection.with_data_dir(args.data_dir.as_deref()).open()?;
    let details = session.client.queue_details(&session.namespace, &args.name, args.limit).await.map_err(|error| {
        if error.is_not_found() { no_such_queue(&args.name, &session.namespace) } else { Failure::from(error) }
    })?;
    let queue = details.queue.clone().unwrap_or_default();
    match args.output.output {
        Format::Name => println!("{}", name::reference::<ClusterQueue>(&queue.name)),
        Format::Table | Format::Wide => {
            print!("{}{}", header(&queue), entries(&queue, &details, &session.namespace, session.client.now()));
        }
        format => print::value(&queue_text::details_json(&details), format)?,
    }
    Ok(())
}

fn header(queue: &QueueSummary) -> String {
    let note = |text: &str| if text.is_empty() { String::new() } else { format!(" ({text})") };
    let locals = queue.local_queues.iter().map(|local| {
        format!("{}/{}{}", local.namespace, local.name, note(if local.state == "Active" { "" } else { &local.state }))
    });
    let cohort =
        if queue.cohort.is_empty() { String::new() } else { format!("{} (weight {})", queue.cohort, queue.weight) };
    let mut fields = vec![
        ("Queue:", queue.name.clone()),
        ("State:", format!("{}{}", queue.state, note(&queue.message))),
        ("Used as:", locals.collect::<Vec<_>>().join(", ")),
        ("Order:", queue.strategy.clone()),
        ("Cohort:", cohort),
        ("Max length:", queue.max_length.map(|length| length.to_string()).unwrap_or_default()),
        ("Settings:", queue_text::amounts(&queue.settings)),
    ];
    for (index, quota) in queue.quotas.iter().enumerate() {
        let limit = |verb: &str, amount: &str| {
            if amount.is_empty() { String::new() } else { format!(", {verb} up to {amount}") }
        };
        let limits = limit("borrows", &quota.borrowing_limit) + &limit("lends", &quota.lending_limit);
        fields.push((if index == 0 { "Used/quota:" } else { "" }, usage(quota) + &limits));
    }
    fields.push(("Also used:", unlisted(queue).collect::<Vec<_>>().join(", ")));
    fields.retain(|(_, value)| !value.is_empty());
    fields.iter().map(|(label, value)| format!("{label:13}{}\n", printable(value))).collect()
}

fn entries(queue: &QueueSummary, details: &QueueDetails, namespace: &str, now: Instant) -> String {
    let name = |entry: &QueueEntry| {
        let prefix = if entry.namespace == namespace { String::new() } else { format!("{}/", entry.namespace) };
        format!("{prefix}{}{}", entry.name, if entry.kind == "Job" { "" } else { " (Pod)" })
    };
    let age = |entry: &QueueEntry| time::opt(&entry.since).map(|since| human(now - since)).unwrap_or_default();
    let cells = |entry: &QueueEntry| {
        let estimate = entry.expected_start.as_ref().or(entry.expected_end.as_ref());
        vec![
            name(entry),
            entry.priority.to_string(),
            entry.pods.to_string(),
            or_none(&queue_text::amounts(&entry.requests)),
            age(entry),
            estimate.map_or("<unknown>".to_owned(), |estimate| queue_text::when(estimate, now)),
            or_none(&entry.flavors.join(", ")),
            or_none(&queue_text::names(&entry.nodes, entry.node_count)),
            entry.interruptions.to_string(),
            if entry.position > 0 || entry.reason.is_empty() {
                entry.reason.clone()
            } else {
                format!("{}: {}", entry.reason, entry.message)
            },
        ]
    };
    let table = |[age, expected]: [&'static str; 2], entries: &[QueueEntry]| {
        let mut table = Table::new(&[
            "NAME",
            "PRIORITY",
            "PODS",
            "REQUESTS",
            age,
            expected,
            "FLAVOR",
            "NODES",
            "EVICTIONS",
            "REASON",
        ]);
        entries.iter().for_each(|entry| table.row(cells(entry)));
        table
    };
    let holders = |age, entries: &[QueueEntry]| table([age, "EXPECTED END"], entries);
    let mut waiting = table(["WAITING", "EXPECTED START"], &details.waiting);
    waiting.prepend_column("POSITION", details.waiting.iter().map(|entry| entry.position.to_string()));
    let mut not_ready = Table::new(&["NAME", "AGE", "WHY"]);
    details.not_ready.iter().for_each(|entry| not_ready.row(vec![name(entry), age(entry), entry.message.clone()]));
    let (idle, running): (Vec<_>, Vec<_>) = details.admitted.iter().cloned().partition(|entry| entry.idle);
    let (total, hidden) = (queue.admitted - details.idle, details.admitted_hidden - details.idle_hidden);
    let mut text = section("Running", total, hidden, running.len(), &holders("RUNNING", &running));
    if details.idle > 0 {
        text += &section(
            "Admitted, not started",
            details.idle,
            details.idle_hidden,
            idle.len(),
            &holders("ADMITTED", &idle),
        );
    }
    text += &section("Waiting for quota", queue.waiting, details.waiting_hidden, details.waiting.len(), &waiting);
    if queue.not_ready > 0 {
        text += &section("Not ready", queue.not_ready, details.not_ready_hidden, details.not_ready.len(), &not_ready);
    }
    if details.cohort_admitted > 0 {
        text += &format!("\nHolding quota elsewhere in the cohort: {}\n", details.cohort_admitted);
        let mut others = holders("ADMITTED", &details.cohort_holders);
        others.prepend_column("QUEUE", details.cohort_holders.iter().map(|entry| or_none(&entry.cluster_queue)));
        text.extend((!details.cohort_holders.is_empty()).then(|| others.render()));
    }
    text
}

fn section(title: &str, total: i32, hidden: i32, shown: usize, table: &Table) -> String {
    let mut text = format!("\n{title}: {total}");
    if hidden > 0 {
        text += &format!(", of which you may not read {hidden}");
    }
    text.push('\n');
    if shown > 0 {
        text += &table.render();
    }
    if let more @ 1.. = usize::try_from(total - hidden).unwrap_or_default().saturating_sub(shown) {
        text += &format!("... and {more} more (see --limit)\n");
    }
    text
}
