//! The layers inside crates, as the pages in docs/internals list them: a module imports only from lower rows.

use std::collections::{BTreeMap, BTreeSet};

use crate::imports::{Graph, Module, shown};
use crate::{report, sources};

/// Rows of modules, from the bottom.
type Layers = &'static [&'static [&'static str]];

/// The layers of a crate (`"agent"`) or of a directory in one (`"agent/volumes"`). Each table lists all child modules.
///
/// `lib.rs` is above all rows, and what it defines or re-exports counts as its own. So is a directory's `mod.rs`, unless a
/// row lists it as `"mod"`.
const TABLES: &[(&str, Layers)] = &[
    // docs/internals/agent.md
    ("agent", AGENT),
    ("agent_network", AGENT_NETWORK),
    // docs/internals/api-server.md
    ("apiserver", APISERVER),
    ("apiserver_core", APISERVER_CORE),
    ("apiserver_core/storage", STORAGE),
    ("apiserver_files", &[&["blobs"], &["files"], &["log_archive"]]),
    ("apiserver/services", SERVICES),
    ("apiserver/frontends", FRONTENDS),
    // docs/internals/controllers.md
    ("controllers", CONTROLLERS),
    // docs/internals/commands.md
    ("raftsman", RAFTSMAN),
    ("cli", CLI),
    ("admin", ADMIN),
    ("bench", BENCH),
    ("data_dir", DATA_DIR),
    ("console_proxy", CONSOLE_PROXY),
    ("server", SERVER),
    ("server/daemon", DAEMON),
    // docs/internals/scheduler.md
    ("scheduler", SCHEDULER),
];

const AGENT: Layers = &[
    &["types", "directory", "folders", "memory"],
    &["launch", "metrics", "cdi", "silence"],
    &["runtime", "sources"],
    &["volumes"],
    &["files"],
    &["sandbox"],
    &["containers", "events", "report", "node", "log_spool"],
    &["shared"],
    &["health", "traffic"],
    &["worker"],
    &["pods", "requests", "monitor", "connectivity"],
    &["duties"],
];

const AGENT_NETWORK: Layers =
    &[&["types", "hostname", "netlink"], &["conntrack", "cluster_view"], &["firewall", "dns", "network"]];

const APISERVER: Layers = &[&["capacity"], &["registry"], &["services"], &["frontends"], &["server"]];

const APISERVER_CORE: Layers =
    &[&["model"], &["metrics"], &["storage"], &["auth", "agents"], &["job_lookup", "reconciler"]];

const STORAGE: Layers = &[
    &["client", "encryption"],
    &["compactor"],
    &["cache", "commit"],
    &["election", "job_record", "node_volumes", "records", "secrets", "usage"],
    &["api_servers", "handles", "network"],
    &["cluster_keys"],
    &["version"],
    &["baseline"],
];

const SERVICES: Layers = &[
    &["history"],
    &["lineage"],
    &[
        "advertiser",
        "backfills",
        "certificates",
        "cron_runs",
        "encryption",
        "event_limit",
        "gauges",
        "health",
        "network",
        "pipeline",
        "queues",
        "pod_files",
        "quota_status",
        "retirement",
        "result_notes",
        "role_aggregation",
        "system_services",
        "tasks",
        "token_controller",
        "usage",
        "users",
    ],
    &["bootstrap", "explain", "join", "keys", "network_view"],
    &["credentials", "status"],
];

const FRONTENDS: Layers = &[
    &["backends", "grpc_status", "rest_status"],
    &["grpc", "intake", "lasting"],
    &["rest"],
    &["console", "describe"],
    &["fairness", "quorum_gate"],
    &["connection"],
];

const CONTROLLERS: Layers = &[
    &["cache"],
    &["directives", "state_metrics"],
    &["metrics"],
    &["runtime"],
    &["job", "queue", "cronjob", "ttl", "endpoints", "garbage", "node", "storage", "namespace", "usage", "retirement"],
];

const RAFTSMAN: Layers = &[
    &["embedded", "glibc", "help", "logs", "memory", "shutdown"],
    &["daemon"],
    &["commands"],
    &["hints"],
    &["settings"],
];

const CLI: Layers = &[
    &["connection", "dispatch", "failures", "interrupt", "name", "pod_stream", "print"],
    &["access", "select"],
    &["listing", "report", "runs"],
    &["restored", "workload"],
    &["files"],
    &["job", "recovery_key"],
    &[
        "completion",
        "credential",
        "cron",
        "retirement",
        "encryption",
        "generate",
        "join_token",
        "login",
        "node",
        "queue",
        "storage_class",
        "token",
        "ui",
        "usage",
        "user",
        "version",
        "volume",
        "webhook",
    ],
];

const ADMIN: Layers = &[
    &["linux_package", "runtime_binary", "store"],
    &["certificate", "doctor", "image", "member", "node", "snapshot", "status"],
    &["key", "pki"],
];

const BENCH: Layers = &[
    &["flood", "memory", "objects", "report"],
    &["rival", "simulation"],
    &["agents", "cluster", "tool", "workload"],
    &["failed_array", "growth", "node_history", "sync"],
    &["age", "authorization", "cron", "fairness", "history", "jobs", "nodes", "queue", "reservations", "store"],
];

const DATA_DIR: Layers = &[
    &["error", "flags", "groups", "join_token", "location", "owner", "recovery_key", "sec1"],
    &["files", "kubeconfig"],
    &["credentials", "known_members", "server_record", "token"],
    &["member", "renew"],
    &["inventory", "managed"],
    &["cluster"],
];

const CONSOLE_PROXY: Layers = &[&["upstream"], &["launch"]];

const SERVER: Layers = &[&["backup"], &["daemon"]];

const DAEMON: Layers = &[
    &["components", "flags", "host_name", "needs", "process", "ready", "restart", "sizes"],
    &["dns", "history", "identity", "memory", "network", "pod_defaults", "registries", "scheduler_flags", "version"],
    &["data_lock", "dev_console", "known_members", "listen", "snapshots"],
    &["address_change", "metrics", "requests"],
    &["bound_store", "remote"],
    &["peers"],
    &["blobs", "shared_settings"],
    &["scheduler"],
    &["controllers", "group", "job_files", "log_archive", "renewal"],
    &["apiserver", "store"],
    &["member"],
    &["join"],
    &["agent", "server"],
    &["dev"],
    &["config"],
    &["lifecycle"],
];

const SCHEDULER: Layers = &[
    &["settings", "pace", "steps"],
    &["model"],
    &["state"],
    &["placement"],
    &["pass"],
    &["gang", "writes"],
    &["preempt", "reservations"],
    &["decide", "report"],
    &["queued"],
    &["scheduler"],
    &["link", "metrics", "published"],
    &["service"],
];

fn graph_of(name: &str) -> Graph {
    let path = crate::crates::table().into_iter().find(|row| row.name() == name).unwrap().path;
    let prefix = format!("crates/{path}/src/");
    let own = |(path, text): (String, String)| Some((path.strip_prefix(&prefix)?.to_owned(), text));
    let graph = Graph::new(&sources().into_iter().filter_map(own).collect());
    assert!(graph.imports().next().is_some(), "the imports of {name} were not found");
    graph
}

/// Where the children of the module `parent` and `layers` disagree.
fn violations(graph: &Graph, parent: &[String], layers: Layers) -> Vec<String> {
    let own = if parent.is_empty() { "lib" } else { "mod" };
    let child = |module: &Module| Some(module.strip_prefix(parent)?.first().map_or(own, String::as_str).to_owned());
    let children: BTreeSet<String> = graph.modules().filter_map(child).collect();
    let (mut rows, mut wrong) = (BTreeMap::new(), Vec::new());
    for (row, names) in layers.iter().enumerate() {
        for &name in *names {
            if name == "lib" {
                wrong.push("lib is always the top: remove it from the table".to_owned());
            } else if !children.contains(name) {
                wrong.push(format!("{name} is listed but does not exist"));
            } else if rows.insert(name, row).is_some() {
                wrong.push(format!("{name} is listed twice"));
            }
        }
    }
    rows.entry(own).or_insert(layers.len());
    let unlisted = children.iter().filter(|name| !rows.contains_key(name.as_str()));
    wrong.extend(unlisted.map(|name| format!("{name} is in no row")));
    for (from, to) in graph.imports() {
        if let (Some(importer), Some(imported)) = (child(from), child(to))
            && let (Some(upper), Some(lower)) = (rows.get(importer.as_str()), rows.get(imported.as_str()))
            && importer != imported
            && lower >= upper
        {
            wrong.push(shown(from, to));
        }
    }
    wrong
}

#[test]
fn imports_point_to_lower_layers() {
    let mut wrong = Vec::new();
    for (path, layers) in TABLES {
        let path: Vec<String> = path.split('/').map(str::to_owned).collect();
        let found = violations(&graph_of(&path[0]), &path[1..], layers);
        wrong.extend(found.iter().map(|violation| format!("{}: {violation}", path.join("/"))));
    }
    report("modules that break the layers in tests/tidy/src/layers.rs and docs/internals", &wrong);
}

#[test]
fn the_agents_files_do_not_import_each_other_in_a_cycle() {
    for name in ["agent", "agent_network"] {
        report("imports of the agent that are part of a cycle", &graph_of(name).cyclic());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::imports::tests::graph;

    /// A crate whose file `low/b.rs` contains `code`.
    fn sample(code: &str) -> Graph {
        graph(&[
            ("lib.rs", "mod low; mod peer; mod high; pub use low::a::A; #[cfg(test)] mod fixtures;"),
            ("low/mod.rs", "pub mod a; mod b; pub struct Shared;"),
            ("low/a.rs", "use super::b;"),
            ("low/b.rs", code),
            ("peer.rs", ""),
            ("high.rs", "use crate::{low::a, peer};"),
        ])
    }

    #[test]
    fn an_added_import_fails_unless_it_points_downward() {
        let check = |code| violations(&sample(code), &[], &[&["low", "peer"], &["high"]]);
        assert!(check("use super::a;").is_empty());
        assert_eq!(check("use crate::high::H;"), ["low::b -> high"]);
        assert_eq!(check("use crate::peer::P;"), ["low::b -> peer"]);
        assert_eq!(check("use crate::A;"), ["low::b -> lib"]);
    }

    #[test]
    fn a_directory_has_layers_of_its_own() {
        let check = |code, layers| violations(&sample(code), &["low".to_owned()], layers);
        assert!(check("use crate::high;", &[&["b"], &["a"]]).is_empty());
        assert_eq!(check("use crate::low::a;", &[&["b"], &["a"]]), ["low::b -> low::a"]);
        assert_eq!(check("use super::Shared;", &[&["b"], &["a"]]), ["low::b -> low"]);
        assert!(check("use super::Shared;", &[&["mod"], &["b"], &["a"]]).is_empty());
    }

    #[test]
    fn a_table_lists_each_module_once() {
        assert_eq!(
            violations(&sample(""), &[], &[&["lib", "low", "gone"], &["high", "high"]]),
            [
                "lib is always the top: remove it from the table",
                "gone is listed but does not exist",
                "high is listed twice",
                "peer is in no row"
            ]
        );
    }
}
