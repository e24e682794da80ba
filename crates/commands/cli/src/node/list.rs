//! `raftsman node list`

use api::duration;
use api::{findings, node_health, time};
use chrono::Utc;
use exit_code::Failure;
use proto::core_v1::Node;
use proto::raftsman_v1::{NodeHealth, NodeUsages};

use crate::failures::Failures;
use crate::listing::ListArgs;
use crate::print::Table;

pub async fn run(args: ListArgs<Node>) -> Result<(), Failure> {
    let (session, mut failures) = (args.filter.connection.open()?, Failures::default());
    let nodes = args.filter.find(&session, &mut failures).await?;
    // Unknown without the permission.
    let usage = if args.is_table() { session.client.node_usage().await.ok() } else { None };
    args.print(nodes, failures, |nodes, wide| table(nodes, usage.as_ref(), wide))
}

fn name(node: &Node) -> &str {
    node.metadata.as_ref().map_or("", |meta| meta.name.as_str())
}

fn table(nodes: &[Node], usage: Option<&NodeUsages>, wide: bool) -> Table {
    let now = Utc::now();
    let mut header = vec!["NAME", "STATUS", "AGE", "CPU", "MEMORY", "PODS"];
    if wide {
        header.extend(["VERSION", "OS-IMAGE", "RUNTIME"]);
    }
    header.extend(node_health::COLUMNS);
    let mut table = Table::new(&header);
    for node in nodes {
        let status = node.status.clone().unwrap_or_default();
        let health = node_health::summarize(node);
        let created = node.metadata.as_ref().and_then(|meta| time::opt(&meta.creation_timestamp));
        let amount = |resource: &str| {
            let quantity = status.allocatable.get(resource);
            quantity.map_or_else(String::new, |quantity| quantity.string.clone())
        };
        let mut row = vec![
            name(node).to_owned(),
            findings::nodes::status(&health),
            created.map_or_else(|| "<unknown>".to_owned(), |at| duration::human(now - at)),
            amount("cpu"),
            amount("memory"),
            amount("pods"),
        ];
        if wide {
            let info = status.node_info.unwrap_or_default();
            row.extend([info.kubelet_version, info.os_image, info.container_runtime_version]);
        }
        let usage = usage.map(|all| all.nodes.get(name(node)).copied().unwrap_or_default());
        row.extend(node_health::cells(&NodeHealth { usage, ..health }));
        table.row(row);
    }
    table
}
