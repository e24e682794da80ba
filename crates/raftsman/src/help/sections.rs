//! The headings of the flags in `--help`, the man pages and the CLI reference.
//!
//! The daemons share structs of flags that follow their components, not their subjects, so attributes could not set these
//! headings or their order. The flags of `job run` and `cron create` have attributes.

use clap::{Arg, Command};
use cli::connection::Connection;

/// Each heading with its flags, the most used first. A trailing `*` matches any rest of a name.
type Sections = &'static [(&'static str, &'static str)];

const DAEMONS: Sections = &[
    (
        "Creating and joining a cluster",
        "init join token token-file wait-for-token-file join-timeout recovery-key-file agent-token-* server-token-file",
    ),
    ("Connection to the API server", "server kubeconfig"),
    ("Addresses", "advertise-address listen-api advertise-api listen-ui listen-metrics"),
    ("Images", "image-root registry-*"),
    (
        "Node",
        "node-name node-ip max-pods reserve temporary eviction-hard checkpoint-interval cdi-spec-dir health-check*",
    ),
    ("TLS and certificates", "tls-san certificate-lifetime tls-sni-cert-key pki-dir insecure"),
    ("Backups", "snapshot-schedule snapshot-destination snapshot-retention snapshot-include"),
    ("Uploads and results", "files*"),
    ("Logs and history of Jobs", "log-archive* history-* container-log-* log-spool-size"),
    S3,
    (
        "Pod network and DNS",
        "pod-network pod-cidr service-cidr node-prefix-length vxlan-port pod-mtu resolv-conf loopback-dns",
    ),
    ("Scheduling", "scoring-strategy reserve-after reservation-timeout"),
    ("Unreachable nodes", "node-grace default-unreachable-toleration freeze-timeout"),
    ("Limits", "memory-limit max-watches-per-user container-open-files single-process-oom-kill"),
    ("Single sign-on (OIDC)", "oidc-*"),
    ("Service account tokens", "service-account-*"),
    ("Audit log", "audit-log-* no-audit-log"),
    ("Store", "name initial-cluster* listen-peer listen-client advertise-client"),
    (
        "Store tuning",
        "quota-backend-bytes snapshot-count heartbeat-interval auto-compaction-* watch-progress-notify-interval",
    ),
    ("External store", "store-*"),
    ("Upgrades", "max-cluster-version"),
    ("Scale tests", "runtime nodes allow-simulated-nodes"),
];

const S3: (&str, &str) = ("S3", "s3-*");

const QUEUE: Sections = &[
    ("Quota", "jobs pods cpu memory gpu resource unlimited"),
    ("Limits on Jobs", "max-length default-run-time max-run-time requeue-after"),
    ("Sharing and order", "cohort weight strict fair-users usage-half-life"),
    ("Preemption", "reclaim preempt fair-preemption min-run-time max-grace-period"),
];

const WEBHOOK: Sections = &[
    ("Receiver", "url url-file format console-url header* remove-header ca-file system-ca secret-file rotate-secret"),
    ("Events", "events namespace all-namespaces selector start-within finish-within"),
];

const HISTORY: Sections = &[
    ("Filters", "failed cron selector verdict cause min-duration max-duration"),
    ("Times", "since until scheduled* time-zone"),
];

/// `None` leaves the command as its attributes define it.
fn sections(path: &str) -> Option<Sections> {
    Some(match path {
        "dev" | "server" | "agent" | "store" | "apiserver" | "controllers" | "scheduler" => DAEMONS,
        "snapshot save" | "snapshot restore" | "snapshot list" | "snapshot verify" | "key publish" => &[S3],
        "queue create" | "queue update" => QUEUE,
        "webhook add" | "webhook update" => WEBHOOK,
        "job history" => HISTORY,
        // Their attributes would put the global options between their own.
        "job retry" | "cron run" => &[],
        _ => return None,
    })
}

/// A daemon that runs one component starts with that component's flags.
fn first_heading(path: &str) -> Option<&'static str> {
    match path {
        "store" => Some("Store"),
        "apiserver" => Some("External store"),
        _ => None,
    }
}

/// Gives the flags of the nouns and verbs of `root` their headings and their order.
pub fn arrange(root: Command) -> Command {
    root.mut_subcommands(|noun| {
        let name = noun.get_name().to_owned();
        arrange_flags(noun, &name).mut_subcommands(|verb| {
            let path = format!("{name} {}", verb.get_name());
            arrange_flags(verb, &path)
        })
    })
}

fn arrange_flags(command: Command, path: &str) -> Command {
    let Some(sections) = sections(path) else { return command };
    let mut sections = sections.to_vec();
    sections.sort_by_key(|(heading, _)| Some(*heading) != first_heading(path));
    let mut moved = Vec::new();
    for (heading, patterns) in sections {
        for pattern in patterns.split(' ') {
            let flags = command.get_arguments().filter(|arg| matches(pattern, arg));
            moved.extend(flags.map(|arg| (arg.get_id().clone(), heading)));
        }
    }
    let global = command.get_arguments().filter(|arg| arg.get_help_heading() == Some(Connection::HEADING));
    moved.extend(global.map(|arg| (arg.get_id().clone(), Connection::HEADING)));
    // `mut_arg` moves a flag to the end, and clap orders the headings by their first flags.
    moved.into_iter().enumerate().fold(command, |command, (position, (id, heading))| {
        command.mut_arg(id, |arg| arg.help_heading(heading).display_order(position))
    })
}

fn matches(pattern: &str, arg: &Arg) -> bool {
    arg.get_long().is_some_and(|name| pattern.strip_suffix('*').map_or(name == pattern, |stem| name.starts_with(stem)))
}
