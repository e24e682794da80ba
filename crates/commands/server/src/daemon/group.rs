//! The store's group as the command line tells it: who its members are, and how they meet.
//!
//! ```text
//!   --initial-cluster a=https://h1:2380,b=https://h2:2380,c=https://h3:2380   the same words on every member
//!   --name b                                                                  which of them this one is
//!   --initial-cluster-state new | existing                                    the group begins, or has taken b in
//! ```
//!
//! A member that has data ignores all but its own URL: the group itself knows better who belongs to it.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use data_dir::member::MemberFiles;
use exit_code::Failure;
use http::Uri;

use super::bound_store::Store;
use super::listen;
use super::needs::Listener;
use super::version::VersionFlags;

/// Where clients of the store are served.
const CLIENT_PORT: u16 = 2379;
/// The auto compaction's mode where none is given.
const PERIODIC: &str = "periodic";
/// The shortest interval in which a watch's progress is told.
const NOTIFY_MIN: Duration = Duration::from_millis(100);

/// Whether the group of members begins with this start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ClusterState {
    /// Bootstrap a new cluster
    New,
    /// Join a running cluster, after `raftsman member add`
    Existing,
}

/// Flags of a member of the group, which `server` and `store` share.
#[derive(Clone, Debug, Args)]
pub struct GroupFlags {
    /// Name of this member [default: the hostname for a server set up by --init or --join, otherwise "default"]
    #[arg(long, env = "RAFTSMAN_NAME")]
    pub name: Option<String>,
    /// Directory for the store's data
    #[arg(long, value_name = "DIR", env = "RAFTSMAN_DATA_DIR", default_value = "/var/lib/raftsman")]
    pub data_dir: PathBuf,
    /// Comma-separated names and peer URLs of all members, such as a=https://10.0.0.1:2380 [default: a single member]
    #[arg(long, value_name = "NAME=URL", value_delimiter = ',', env = "RAFTSMAN_INITIAL_CLUSTER")]
    initial_cluster: Vec<String>,
    /// Whether to bootstrap a new cluster or join an existing one; ignored once the member has data
    #[arg(long, value_enum, env = "RAFTSMAN_INITIAL_CLUSTER_STATE", default_value = "new")]
    initial_cluster_state: ClusterState,
    /// Address to listen on for other members [default: port 2380 with --init or --join, otherwise the port of this
    /// member's URL in --initial-cluster]
    #[arg(long, value_name = "HOST:PORT", env = "RAFTSMAN_LISTEN_PEER")]
    pub listen_peer: Option<String>,
    /// Address to serve the store's etcd API on [default: 127.0.0.1:2379; 0.0.0.0:2379 with --init, --join, or
    /// --initial-cluster and TLS]
    #[arg(long, value_name = "HOST:PORT", env = "RAFTSMAN_LISTEN_CLIENT")]
    pub listen_client: Option<String>,
    /// Client URL of the store to advertise to members and clients [default: from --listen-client]
    #[arg(long, value_name = "URL", env = "RAFTSMAN_ADVERTISE_CLIENT")]
    advertise_client: Option<String>,
    /// Size of the store at which it raises the NOSPACE alarm and rejects new objects; 0 means 2 GiB
    #[arg(long, value_name = "BYTES", env = "RAFTSMAN_QUOTA_BACKEND_BYTES", default_value_t = 0, value_parser = clap::value_parser!(i64).range(0..))]
    pub quota_backend_bytes: i64,
    /// Number of Raft log entries between snapshots, which also bounds the log; 0 means 50,000
    #[arg(long, value_name = "ENTRIES", env = "RAFTSMAN_SNAPSHOT_COUNT", default_value_t = 0)]
    snapshot_count: u64,
    /// Interval of Raft heartbeats, from 20ms to 1s (a bare number is milliseconds); it must exceed the round trip between members. Elections start after
    /// 12 to 16 intervals [default: 100ms]
    #[arg(long, value_name = "DURATION", env = "RAFTSMAN_HEARTBEAT_INTERVAL", value_parser = timing)]
    heartbeat_interval: Option<store::Timing>,
    #[command(flatten)]
    pub version: VersionFlags,
    /// Whether --auto-compaction-retention is a duration or a number of revisions. API servers compact the store regardless
    #[arg(long, value_name = "MODE", env = "RAFTSMAN_AUTO_COMPACTION_MODE", default_value = PERIODIC, value_parser = [PERIODIC, "revision"])]
    auto_compaction_mode: String,
    /// History that the store's own compaction keeps: a duration such as 1h30m, or a number of revisions; 0 disables it
    #[arg(long, value_name = "AMOUNT", env = "RAFTSMAN_AUTO_COMPACTION_RETENTION", default_value = "0")]
    auto_compaction_retention: String,
    /// Interval of progress notifications on idle etcd watches that request them, such as 5s; at least 100ms [default: 10m]
    #[arg(long, value_name = "DURATION", env = "RAFTSMAN_WATCH_PROGRESS_NOTIFY_INTERVAL")]
    watch_progress_notify_interval: Option<String>,
    /// Directory with this member's certificates and keys; `raftsman pki create` makes one [default with --init or --join: pki in
    /// the data directory]
    #[arg(long, value_name = "DIR", env = "RAFTSMAN_PKI_DIR")]
    pub pki_dir: Option<PathBuf>,
    /// Disable TLS and authentication, making every client an admin; allowed only on loopback addresses
    #[arg(long, env = "RAFTSMAN_INSECURE", conflicts_with = "pki_dir")]
    pub insecure: bool,
}

/// A bare number is milliseconds, as in etcd's flag of the same name.
fn timing(text: &str) -> Result<store::Timing, String> {
    let interval = pacing::duration::parse_with_unit(text, "ms").ok();
    let (least, most) = store::Timing::HEARTBEATS.into_inner();
    interval
        .and_then(store::Timing::with_heartbeat)
        .ok_or_else(|| format!("expected {least:?} to {most:?}, such as 250ms"))
}

/// The group, as far as it is known before the first contact.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Group {
    /// Name and peer URL of each member, this one included.
    initial: Vec<(String, String)>,
    /// This member's peer URL.
    own: Uri,
}

impl Group {
    /// The hosts of all members but this one.
    fn hosts_but(&self, name: &str) -> Vec<String> {
        let others = self.initial.iter().filter(|(other, _)| other != name);
        others.filter_map(|(_, url)| Some(url.parse::<Uri>().ok()?.host()?.to_owned())).collect()
    }
}

impl GroupFlags {
    /// The name of a manually configured member.
    pub fn name(&self) -> &str {
        self.name.as_deref().unwrap_or("default")
    }

    /// A flag that is set and has no meaning with `--init` or `--join`.
    pub fn manual_flag(&self) -> Option<&'static str> {
        let flags = [
            ("--insecure", self.insecure),
            ("--initial-cluster", !self.initial_cluster.is_empty()),
            ("--initial-cluster-state", self.initial_cluster_state != ClusterState::New),
        ];
        flags.into_iter().find_map(|(flag, is_set)| is_set.then_some(flag))
    }

    /// `--advertise-client`, checked.
    pub fn advertised_client(&self) -> Result<Option<String>, Failure> {
        self.advertise_client.as_ref().map(|url| Ok(self.url("--advertise-client", url)?.1)).transpose()
    }

    /// The host of this member's URL in `--initial-cluster`.
    pub fn peer_host(&self) -> Result<Option<String>, Failure> {
        Ok(self.group()?.and_then(|group| group.own.host().map(str::to_owned)))
    }

    /// Applies the flags that are the same however the member finds its cluster.
    pub fn tune(&self, config: &mut store::Config) -> Result<(), Failure> {
        config.timing = self.heartbeat_interval.unwrap_or_default();
        config.max_cluster_version = self.version.max_cluster_version;
        self.limit(config)
    }

    /// The member's certificates; None with `--insecure`.
    pub fn files(&self) -> Result<Option<MemberFiles>, Failure> {
        credentials(self.pki_dir.as_ref(), self.insecure)
    }

    /// Refuses the flags of a member where there is none, with `--store-endpoints`.
    pub fn refuse_with_foreign_store(&self) -> Result<(), Failure> {
        let flag = match () {
            () if !self.initial_cluster.is_empty() => "--initial-cluster",
            () if self.listen_peer.is_some() => "--listen-peer",
            () if self.listen_client.is_some() => "--listen-client",
            () if self.advertise_client.is_some() => "--advertise-client",
            () if self.initial_cluster_state != ClusterState::New => "--initial-cluster-state",
            () if self.quota_backend_bytes != 0 => "--quota-backend-bytes",
            () if self.snapshot_count != 0 => "--snapshot-count",
            () if self.heartbeat_interval.is_some() => "--heartbeat-interval",
            () if self.auto_compaction_mode != PERIODIC => "--auto-compaction-mode",
            () if self.auto_compaction_retention != "0" => "--auto-compaction-retention",
            () if self.watch_progress_notify_interval.is_some() => "--watch-progress-notify-interval",
            () => return Ok(()),
        };
        Err(Failure::Usage(format!(
            "{flag} configures the built-in store and cannot be used with --store-endpoints; remove one of them"
        )))
    }

    /// What the store may keep, and how often it tells progress.
    fn limit(&self, config: &mut store::Config) -> Result<(), Failure> {
        let compaction = store::AutoCompaction::parse(&self.auto_compaction_mode, &self.auto_compaction_retention);
        config.auto_compaction = compaction.map_err(|why| {
            Failure::Usage(format!("--auto-compaction-retention {}: {why}", self.auto_compaction_retention))
        })?;
        let interval = self.watch_progress_notify_interval.as_ref().map(|text| {
            let interval = pacing::duration::parse_with_unit(text, "").ok().filter(|interval| *interval >= NOTIFY_MIN);
            let allowed = "a duration such as 5s or 1m30s, and at least 100ms";
            let refused = || Failure::Usage(format!("--watch-progress-notify-interval {text}: it must be {allowed}"));
            interval.ok_or_else(refused)
        });
        config.progress_interval = interval.transpose()?.unwrap_or_default();
        config.quota_bytes = self.quota_backend_bytes;
        config.snapshot_entries = self.snapshot_count;
        Ok(())
    }

    fn client_address(&self, group: Option<&Group>) -> String {
        let host = if group.is_some() && !self.insecure { "0.0.0.0" } else { "127.0.0.1" };
        self.listen_client.clone().unwrap_or_else(|| format!("{host}:{CLIENT_PORT}"))
    }

    fn peer_address(&self, group: Option<&Group>) -> Option<String> {
        self.listen_peer.clone().or_else(|| Some(peer_address(&group?.own)))
    }

    /// The addresses that [`GroupFlags::store`] binds.
    pub fn listeners(&self) -> Result<Vec<Listener>, Failure> {
        let group = self.group()?;
        let (client, peer) = (self.client_address(group.as_ref()), self.peer_address(group.as_ref()));
        Ok(Listener::all([("--listen-client", Some(client)), ("--listen-peer", peer)]))
    }

    /// The store that the flags describe, with its ports bound.
    pub async fn store(&self, files: Option<&MemberFiles>) -> Result<Store, Failure> {
        let group = self.group()?;
        let address = self.client_address(group.as_ref());
        let client = listen::bind("--listen-client", &address, !self.insecure).await?;
        let advertise_client = match (self.advertised_client()?, &group) {
            (Some(url), _) => url,
            // Every address is no address; others reach this machine where its peers do.
            (None, Some(group)) if client.is_unspecified() => client.url_at(group.own.host().unwrap_or_default()),
            (None, _) => client.url.clone(),
        };
        let mut store = Store::alone(self.name(), &self.data_dir, files, client)?;
        let others = group.as_ref().map(|group| group.hosts_but(self.name())).unwrap_or_default();
        store.others = others.iter().map(|host| store.client.url_at(host)).collect();
        store.config.advertise_client = vec![advertise_client];
        store.config.peers = self.peers(group, files).await?;
        self.tune(&mut store.config)?;
        Ok(store)
    }

    /// The peer port, and who is expected there; None where nobody is.
    async fn peers(&self, group: Option<Group>, files: Option<&MemberFiles>) -> Result<Option<store::Peers>, Failure> {
        let Some(address) = self.peer_address(group.as_ref()) else {
            return Ok(None);
        };
        let port = listen::bind("--listen-peer", &address, !self.insecure).await?;
        let (advertise, initial) = match group {
            Some(group) => (text(&group.own), group.initial),
            // A group of one that others may join later: its URL is where it listens.
            None if port.is_unspecified() => {
                return Err(Failure::Usage(format!(
                    "--listen-peer {address} is not an address that other members can connect to; add --initial-cluster \
                     {}=https://HOST:PORT",
                    self.name()
                )));
            }
            None => (port.url.clone(), vec![(self.name().to_owned(), port.url.clone())]),
        };
        let tls = files.map(peer_tls);
        let join = match self.initial_cluster_state {
            ClusterState::New => store::Join::New,
            ClusterState::Existing => store::Join::Existing,
        };
        let (listener, advertise) = (port.listener, vec![advertise]);
        Ok(Some(store::Peers { listener, tls: tls.transpose()?, advertise, initial, join }))
    }

    /// What `--initial-cluster` says; None without it.
    fn group(&self) -> Result<Option<Group>, Failure> {
        let state = self.initial_cluster_state;
        if self.initial_cluster.is_empty() {
            return match state {
                ClusterState::New => Ok(None),
                ClusterState::Existing => Err(Failure::Usage(
                    "--initial-cluster-state existing requires --initial-cluster with all members, including this one"
                        .into(),
                )),
            };
        }
        let mut initial = Vec::new();
        let mut own = None;
        let (mut names, mut urls) = (BTreeSet::new(), BTreeSet::new());
        for entry in &self.initial_cluster {
            let Some((name, url)) = entry.split_once('=').filter(|(name, _)| !name.is_empty()) else {
                return Err(Failure::Usage(format!("--initial-cluster {entry:?}: expected NAME=URL")));
            };
            let (uri, url) = self.url("--initial-cluster", url)?;
            if !names.insert(name) {
                return Err(Failure::Usage(format!("--initial-cluster lists {name:?} twice")));
            }
            if !urls.insert(url.clone()) {
                return Err(Failure::Usage(format!("--initial-cluster assigns {url} to two members")));
            }
            if name == self.name() {
                own = Some(uri);
            }
            initial.push((name.to_owned(), url));
        }
        let own = own.ok_or_else(|| {
            Failure::Usage(format!(
                "--initial-cluster does not include this member; add {}=https://HOST:2380, or set --name to a listed name",
                self.name()
            ))
        })?;
        Ok(Some(Group { initial, own }))
    }

    /// A URL of a port of ours: scheme, host and port, and nothing else.
    fn url(&self, flag: &str, url: &str) -> Result<(Uri, String), Failure> {
        let scheme = if self.insecure { "http" } else { "https" };
        let wrong = |why: &str| Failure::Usage(format!("invalid {flag} {url:?}: {why}; expected {scheme}://HOST:PORT"));
        let uri: Uri = url.parse().map_err(|error| wrong(&format!("{error}")))?;
        match (uri.scheme_str(), uri.host(), uri.port_u16()) {
            (Some(found), ..) if found != scheme => Err(wrong(&format!("its scheme is {found}"))),
            (None, ..) => Err(wrong("it has no scheme")),
            (_, None | Some(""), _) => Err(wrong("it has no host")),
            (.., None) => Err(wrong("it has no port")),
            _ if uri.path().len() > 1 || uri.query().is_some() => Err(wrong("it has a path")),
            _ => {
                let text = text(&uri);
                Ok((uri, text))
            }
        }
    }
}

pub fn peer_tls(files: &MemberFiles) -> Result<store::PeerTls, Failure> {
    files.require(&["peer.crt", "peer.key"])?;
    let path = |name: &str| files.path(name);
    Ok(store::PeerTls { certificate: path("peer.crt"), key: path("peer.key"), ca: path("store-ca.crt") })
}

/// A member's folder of certificates; None with `--insecure`.
pub fn credentials(pki_dir: Option<&PathBuf>, insecure: bool) -> Result<Option<MemberFiles>, Failure> {
    match pki_dir {
        // The file of --config may say the one and a flag the other.
        Some(_) if insecure => {
            Err(Failure::Usage("--pki-dir cannot be used with --insecure; remove one of them".into()))
        }
        Some(folder) => Ok(Some(MemberFiles::at(folder))),
        None if insecure => Ok(None),
        None => Err(Failure::Usage(
            "--pki-dir is required; set it to this member's directory from `raftsman pki create`, or use --insecure on a \
             loopback address. A server can also start a cluster with --init, or join one with --join URL --token TOKEN"
                .into(),
        )),
    }
}

/// Without a trailing slash, so that equal URLs are equal texts.
fn text(uri: &Uri) -> String {
    format!("{}://{}", uri.scheme_str().unwrap_or_default(), uri.authority().map_or("", |authority| authority.as_str()))
}

/// Where the owner of a peer URL listens: on all addresses, unless the URL's own is a loopback address.
fn peer_address(own: &Uri) -> String {
    let port = own.port_u16().unwrap_or_default();
    let host = own.host().unwrap_or_default();
    match host.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(ip) if ip.is_loopback() => format!("{host}:{port}"),
        Ok(IpAddr::V6(_)) => format!("[::]:{port}"),
        _ => format!("0.0.0.0:{port}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        flags: GroupFlags,
    }

    fn group(args: &[&str]) -> Result<Option<Group>, String> {
        let line = Line::try_parse_from([&["store"], args].concat()).map_err(|error| error.to_string())?;
        line.flags.group().map_err(|failure| match failure {
            Failure::Usage(message) => message,
            other => panic!("{other:?}"),
        })
    }

    #[test]
    fn a_group_is_what_the_flag_says() {
        let group = group(&["--name", "b", "--initial-cluster", "a=https://h:2380,b=https://10.0.0.2:2380/"]);
        let group = group.unwrap().unwrap();
        let url = |name: &str, url: &str| (name.to_owned(), url.to_owned());
        assert_eq!(group.initial, [url("a", "https://h:2380"), url("b", "https://10.0.0.2:2380")]);
        assert_eq!(group.hosts_but("b"), ["h"]);
        assert_eq!(peer_address(&group.own), "0.0.0.0:2380");
        assert_eq!(peer_address(&"https://127.0.0.3:9".parse().unwrap()), "127.0.0.3:9");
        assert_eq!(peer_address(&"https://[::1]:9".parse().unwrap()), "[::1]:9");
        assert_eq!(peer_address(&"https://[fd00::1]:9".parse().unwrap()), "[::]:9");
    }

    #[test]
    fn a_group_that_cannot_be_is_refused_with_its_reason() {
        for (args, reason) in [
            (vec!["--initial-cluster", "a=https://h:1"], "does not include this member"),
            (vec!["--name", "a", "--initial-cluster", "a=https://h:1,a=https://h:2"], "lists \"a\" twice"),
            (vec!["--name", "a", "--initial-cluster", "a=https://h:1,b=https://h:1"], "assigns https://h:1 to two"),
            (vec!["--name", "a", "--initial-cluster", "a=http://h:1"], "its scheme is http"),
            (vec!["--name", "a", "--initial-cluster", "a=https://h:1", "--insecure"], "its scheme is https"),
            (vec!["--name", "a", "--initial-cluster", "a=https://h"], "it has no port"),
            (vec!["--name", "a", "--initial-cluster", "a=https://h:1/x"], "it has a path"),
            (vec!["--name", "a", "--initial-cluster", "a"], "expected NAME=URL"),
            (vec!["--initial-cluster-state", "existing"], "requires --initial-cluster"),
        ] {
            let refused = group(&args).unwrap_err();
            assert!(refused.contains(reason), "{args:?}: {refused}");
        }
    }

    #[test]
    fn a_store_is_ours_or_another_not_both() {
        let flags = |args: &[&str]| Line::try_parse_from([&["store"], args].concat()).unwrap().flags;
        assert!(flags(&["--name", "a"]).refuse_with_foreign_store().is_ok());
        for (flag, value) in [
            ("--listen-peer", "127.0.0.1:0"),
            ("--advertise-client", "https://h:2379"),
            ("--initial-cluster-state", "existing"),
            ("--quota-backend-bytes", "1"),
            ("--snapshot-count", "1"),
            ("--auto-compaction-mode", "revision"),
            ("--auto-compaction-retention", "1h"),
            ("--watch-progress-notify-interval", "5s"),
        ] {
            let refused = flags(&[flag, value]).refuse_with_foreign_store().unwrap_err();
            assert!(refused.to_string().contains(flag), "{refused}");
        }
    }

    #[test]
    fn what_the_store_keeps_and_tells_is_checked() {
        let limits = |args: &[&str]| {
            let mut config = store::Config::default();
            let flags = Line::try_parse_from([&["store"], args].concat()).unwrap().flags;
            flags.limit(&mut config).map(|()| config)
        };
        let given = limits(&["--watch-progress-notify-interval", "1m30s"]).unwrap();
        assert_eq!(given.progress_interval, Duration::from_secs(90));
        assert_eq!(limits(&[]).unwrap().progress_interval, Duration::ZERO, "the store's default");
        for (flag, value, reason) in [
            ("--auto-compaction-retention", "1y", "--auto-compaction-retention 1y: "),
            ("--watch-progress-notify-interval", "5", "--watch-progress-notify-interval 5: it must be a duration"),
            ("--watch-progress-notify-interval", "99ms", "at least 100ms"),
        ] {
            let refused = limits(&[flag, value]).unwrap_err().to_string();
            assert!(refused.contains(reason), "{refused}");
        }
    }

    #[tokio::test]
    async fn a_member_alone_says_where_it_listens() {
        let flags = |args: &[&str]| Line::try_parse_from([&["store"], args].concat()).unwrap().flags;
        let alone = flags(&["--listen-client", "127.0.0.1:0", "--listen-peer", "127.0.0.1:0"]);
        let peers = alone.store(None).await.unwrap().config.peers.unwrap();
        assert_eq!(peers.initial, [("default".to_owned(), peers.advertise[0].clone())]);
        let refused = flags(&["--listen-client", "127.0.0.1:0", "--listen-peer", "0.0.0.0:0"]).store(None).await;
        let Err(Failure::Usage(message)) = refused else { panic!("it has no address for others") };
        assert!(message.contains("--initial-cluster default="), "{message}");
        let refused = flags(&["--listen-client", "0.0.0.0:0", "--insecure"]).store(None).await;
        let Err(Failure::Usage(message)) = refused else { panic!("plaintext for all the world") };
        assert!(message.contains("loopback"), "{message}");
    }
}
