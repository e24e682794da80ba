//! The start of a managed server: from `--init`, from `--join`, or from what its data directory holds.
//!
//! ```text
//!   plan --> bind the ports --> init: new keys | join: ask the cluster --> certificates --> start --> complete
//!                               `------------- server.json records each step ---------------------------'
//! ```

use std::path::{Path, PathBuf};
use std::time::Duration;

use apiserver::Inside;
use chrono::Utc;
use clap::Args;
use data_dir::known_members;
use data_dir::managed::{self, Host};
use data_dir::member::MemberFiles;
use data_dir::server_record::{Admission, Origin, Record, Settings};
use data_dir::{cluster, files};
use exit_code::Failure;
use pki::Keyring;
use pki::join_token::{Kind, Token};
use pki::seal::ClusterKey;
use proto::raftsman_v1::{JoinServerRequest, JoinServerResponse};

use super::address::{self, Given};
use super::flags::{self, JoinFlags};
use super::init::InitFlags;
use super::pinned::{self, Joiner};
use super::plan::{self, Found, Intent};
use crate::daemon::address_change::{Advertised, UPDATE_CLIENTS};
use crate::daemon::bound_store::Store;
use crate::daemon::group::GroupFlags;
use crate::daemon::host_name::host_name;
use crate::daemon::listen::{self, Bound};
use crate::daemon::member::MemberStore;
use crate::daemon::needs::{JoinNeeds, Listener};
use crate::daemon::remote;

/// How long a server that is already admitted waits for the cluster's confirmation. The cluster may need it for a quorum.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone, Debug, Args)]
pub struct ManagedFlags {
    #[command(flatten)]
    init: InitFlags,
    #[command(flatten)]
    join: JoinFlags,
    /// Address at which other machines reach this server: an IP address or a DNS name [default: as at the last start; at first,
    /// the source address toward --join, or else the address of the default route]
    #[arg(long, value_name = "HOST", env = "RAFTSMAN_ADVERTISE_ADDRESS", value_parser = address::host)]
    advertise_address: Option<String>,
}

/// The server's other flags, as far as they matter here.
pub struct Context<'a> {
    pub group: &'a GroupFlags,
    pub listen_api: Option<&'a String>,
    pub advertise_api: Option<&'a String>,
    pub has_external_store: bool,
}

/// A managed server that is about to start.
pub struct Managed {
    flags: ManagedFlags,
    data_dir: PathBuf,
    pub files: MemberFiles,
    record: Record,
    /// The settings of the last complete start.
    last: Option<Settings>,
}

/// A server's bound ports.
pub struct Ports {
    pub api: Bound,
    /// The URL at which other machines reach the API, if it is known.
    pub advertise_api: Option<String>,
    pub store: MemberStore,
}

impl ManagedFlags {
    /// `--advertise-address` as it is written in a URL.
    pub fn advertised_host(&self) -> Option<String> {
        self.advertise_address.as_deref().map(address::bracketed)
    }

    /// `None`: the flags configure the server manually. Changes nothing on disk.
    pub fn plan(&self, context: &Context<'_>) -> Result<Option<Managed>, Failure> {
        let Context { group, .. } = context;
        let data_dir = group.data_dir.clone();
        let files = MemberFiles::at(&group.pki_dir.clone().unwrap_or_else(|| data_dir.join("pki")));
        let manual_flag = group.manual_flag().or(context.has_external_store.then_some("--store-endpoints"));
        let intent = match (self.init.init, self.join.is_joining()) {
            (true, true) => return Err(Failure::Usage("--init cannot be used with --join; remove one of them".into())),
            (true, false) => Intent::Init,
            (false, true) => Intent::Join,
            _ if manual_flag.is_some() || (group.pki_dir.is_some() && self.advertise_address.is_none()) => {
                Intent::Manual
            }
            _ => Intent::Start,
        };
        let found = Found::read(&data_dir, &files)?;
        if let Some(flag) = manual_flag.filter(|_| intent != Intent::Manual || found.record.is_some()) {
            return Err(Failure::Usage(format!(
                "{flag} cannot be used on a server that is set up by --init or --join"
            )));
        }
        let Some(origin) = plan::origin(intent, &found, &data_dir, &files)? else {
            if intent == Intent::Start && self.join.has_token() {
                return Err(Failure::Usage("a join token requires --join with the URL of a server".into()));
            }
            return Ok(None);
        };
        // Before anything changes in the cluster.
        group.tune(&mut store::Config::default())?;
        let (given, committed) = (self.given(context)?, found.record.as_ref().filter(|_| found.is_committed()));
        let last = committed.map(|record| &record.settings);
        let name = || match origin {
            Origin::Existing => Ok(managed::open(&files)?.host.name),
            _ => host_name(),
        };
        let urls = if origin == Origin::Join { &self.join.urls[..] } else { &[] };
        let settings = address::resolve(&given, last, name, || address::detect(urls))?;
        let address_source = address::source(&given, committed, &settings.advertise_address);
        let last = last.filter(|_| found.record.as_ref().is_some_and(|record| record.complete)).cloned();
        if let Some(last) = last.as_ref().filter(|last| last.name != settings.name) {
            let (directory, name) = (data_dir.display(), &last.name);
            return Err(Failure::Failed(format!(
                "{directory} belongs to server {name}, which cannot be renamed; remove --name"
            )));
        }
        if let Some(problem) = api::names::dns_subdomain(&settings.name).first().filter(|_| !found.has_store) {
            return Err(Failure::Usage(format!("invalid --name {:?}: {problem}", settings.name)));
        }
        let mut record = match found.record {
            Some(record) => Record { origin, settings, address_source, ..record },
            None => Record { address_source, ..Record::new(origin, settings) },
        };
        if let Some((address, source)) = Advertised::of(&record, &data_dir).and_then(|old| old.successor()) {
            (record.settings.advertise_address, record.address_source) = (address.to_string(), source);
        }
        Ok(Some(Managed { flags: self.clone(), data_dir, files, record, last }))
    }

    fn given(&self, context: &Context<'_>) -> Result<Given, Failure> {
        let url = |flag: &str, text: Option<&String>| {
            let parse = |text: &String| {
                flags::url(text).map_err(|why| Failure::Usage(format!("invalid {flag} {text:?}: {why}")))
            };
            text.map(parse).transpose()
        };
        Ok(Given {
            name: context.group.name.clone(),
            advertise_address: self.advertise_address.clone(),
            advertise_api: url("--advertise-api", context.advertise_api)?,
            advertise_client: context.group.advertised_client()?,
            listen_api: context.listen_api.cloned(),
            listen_client: context.group.listen_client.clone(),
            listen_peer: context.group.listen_peer.clone(),
        })
    }
}

impl Managed {
    pub fn name(&self) -> &str {
        &self.record.settings.name
    }

    pub fn advertised(&self) -> Option<Advertised> {
        Advertised::of(&self.record, &self.data_dir)
    }

    pub fn listeners(&self) -> Vec<Listener> {
        let Settings { listen_api, listen_client, listen_peer, .. } = self.record.settings.clone();
        let all = [("--listen-api", listen_api), ("--listen-client", listen_client), ("--listen-peer", listen_peer)];
        Listener::all(all.map(|(flag, address)| (flag, Some(address))))
    }

    pub fn join_needs(&self) -> Option<JoinNeeds> {
        self.flags.join.needs(Kind::Server).filter(|_| self.is_joining() && self.record.admission.is_none())
    }

    fn is_joining(&self) -> bool {
        self.record.origin == Origin::Join && !self.record.complete
    }

    /// Binds the ports, and creates or fetches whatever the data directory lacks. The caller holds its lock.
    pub async fn prepare(&mut self, group: &GroupFlags, certificates: pki::Settings) -> Result<Ports, Failure> {
        self.refuse_other_cluster().await?;
        let settings = &mut self.record.settings;
        let api = bind("--listen-api", &mut settings.listen_api).await?;
        let client = bind("--listen-client", &mut settings.listen_client).await?;
        let peer = bind("--listen-peer", &mut settings.listen_peer).await?;
        let address = address::bracketed(&settings.advertise_address);
        let url = |port: &Bound| if port.is_loopback() { port.url.clone() } else { port.url_at(&address) };
        let api_url = settings.advertise_api.clone().unwrap_or_else(|| url(&api));
        let client_url = settings.advertise_client.clone().unwrap_or_else(|| url(&client));
        let peer_url = url(&peer);
        let urls = [&api_url, &client_url, &peer_url, &api.url, &client.url, &peer.url];
        let mut hosts: Vec<String> = urls.into_iter().map(|url| pinned::host(url)).collect();
        hosts.push(settings.advertise_address.clone());
        hosts.extend(host_name().ok().filter(|name| address::is_dns_name(name)));
        hosts.sort();
        hosts.dedup();
        let host = Host { name: settings.name.clone(), hosts, api_url: api_url.clone() };
        self.warn_about_address();
        match self.record.origin {
            Origin::Join if self.is_joining() => self.join(&host, &peer_url, group).await?,
            Origin::Init if !managed::is_managed(&self.files) => self.initialize(&host, certificates)?,
            _ => self.readdress(&host)?,
        }
        let mut initial = self.record.admission.as_ref().map(|admission| admission.peers.clone()).unwrap_or_default();
        initial.push((host.name.clone(), peer_url.clone()));
        let join = if self.record.origin == Origin::Join { store::Join::Existing } else { store::Join::New };
        let tls = Some(crate::daemon::group::peer_tls(&self.files)?);
        let mut store = Store::alone(&host.name, &self.data_dir, Some(&self.files), client)?;
        store.config.advertise_client = vec![client_url];
        store.config.peers =
            Some(store::Peers { listener: peer.listener, tls, advertise: vec![peer_url], initial, join });
        group.tune(&mut store.config)?;
        Ok(Ports { api, advertise_api: Some(api_url), store: MemberStore::Own(Box::new(store)) })
    }

    /// Whether this start creates the cluster, or completes its creation.
    pub fn is_initializing(&self) -> bool {
        self.record.origin == Origin::Init && !self.record.complete
    }

    /// Records that the server is ready. After `--init`, it first prints how to join.
    pub async fn complete(mut self, server: &Inside, api_url: &str) -> Result<(), Failure> {
        store::failpoint("server-started");
        if self.is_initializing() {
            let config = remote::config(Some(&self.data_dir.join("admin.kubeconfig")), Vec::new())?;
            let client = remote::connect(&remote::within(&config, server)?)?;
            self.flags.init.finish(&client, &self.data_dir, &managed::open(&self.files)?.key, api_url).await?;
        } else if self.flags.init.init {
            tracing::info!("the cluster is already initialized; `raftsman join-token create` prints a join command");
        }
        (self.record.complete, self.record.admission) = (true, None);
        self.record.write(&self.data_dir)
    }

    async fn refuse_other_cluster(&self) -> Result<(), Failure> {
        let Ok(token) = self.flags.join.token(Kind::Server) else { return Ok(()) };
        if managed::is_managed(&self.files)
            && pinned::is_other_cluster(&self.flags.join.urls, &token, &files::read_pem(&self.files.path("ca.crt"))?)
                .await
        {
            return Err(Failure::Failed(format!(
                "{} already belongs to another cluster; start it without --join, or use an empty --data-dir",
                self.data_dir.display()
            )));
        }
        Ok(())
    }

    fn warn_about_address(&self) {
        let Settings { name, advertise_address, listen_peer, .. } = &self.record.settings;
        let is_new = self.last.as_ref().is_none_or(|last| last.advertise_address != *advertise_address);
        if is_new && advertise_address.parse().is_ok_and(|ip| !::agent::node::address::is_own(ip)) {
            tracing::warn!("no network interface on this host has the --advertise-address {advertise_address}");
        }
        if let Some(last) = &self.last
            && (last.advertise_address != *advertise_address || last.listen_peer != *listen_peer)
        {
            let advice = match known_members::read(&self.data_dir).len() {
                1 => UPDATE_CLIENTS.to_owned(),
                _ => format!(
                    "unless it is the only server, the others cannot reach it: return to the old address, or remove it \
                     (raftsman member remove {name}) and join with an empty --data-dir"
                ),
            };
            tracing::warn!(
                "this server's address has changed from {} to {advertise_address}; {advice}",
                last.advertise_address
            );
        }
    }

    fn initialize(&self, host: &Host, certificates: pki::Settings) -> Result<(), Failure> {
        let keyring = Keyring::generate(certificates, Utc::now()).map_err(Failure::failed)?;
        self.record.write(&self.data_dir)?;
        store::failpoint("init-recorded");
        self.install(host, &ClusterKey::generate(), &keyring)?;
        store::failpoint("init-written");
        Ok(())
    }

    /// Reissues the certificates if the addresses have changed.
    fn readdress(&self, host: &Host) -> Result<(), Failure> {
        let mut managed = managed::open(&self.files)?;
        // A restored or adopted server may be known by names that no flag repeats.
        managed.host.hosts.retain(|name| self.record.origin == Origin::Existing && !host.hosts.contains(name));
        let mut hosts = [host.hosts.clone(), managed.host.hosts].concat();
        hosts.sort();
        self.install(&Host { hosts, ..host.clone() }, &managed.key, &managed.keyring)
    }

    fn install(&self, host: &Host, key: &ClusterKey, keyring: &Keyring) -> Result<(), Failure> {
        let has_moved = managed::open(&self.files).map_or(true, |old| old.host.api_url != host.api_url);
        for kubeconfig in [self.data_dir.join("admin.kubeconfig"), self.files.path("control-plane.kubeconfig")] {
            if has_moved && kubeconfig.exists() {
                cluster::point_at(&kubeconfig, &host.api_url)?;
            }
        }
        Ok(managed::write(&self.files, &self.data_dir, host, key, keyring, Utc::now())?)
    }

    async fn join(&mut self, host: &Host, peer_url: &str, group: &GroupFlags) -> Result<(), Failure> {
        let flags = self.flags.join.clone();
        let fits = |admission: &Admission| admission.name == host.name && admission.peer_url == peer_url;
        if self.record.admission.as_ref().is_some_and(fits) && managed::is_managed(&self.files) {
            // An operator may have removed the unfinished member. Only the cluster knows, and it may be unable to say.
            let confirm = async { self.ask(&flags.token(Kind::Server)?, peer_url, group, Duration::ZERO).await };
            return match tokio::time::timeout(CONFIRM_TIMEOUT, confirm).await {
                Ok(Ok(response)) => self.accept(response, host, peer_url),
                _ => self.readdress(host),
            };
        }
        if !flags.is_joining() {
            return Err(Failure::Usage(
                "this server has not finished joining; repeat the command with --join and --token".into(),
            ));
        }
        let token = flags.wait_for_token(Kind::Server).await?;
        self.record.write(&self.data_dir)?;
        store::failpoint("join-recorded");
        let response = self.ask(&token, peer_url, group, flags.join_timeout).await?;
        store::failpoint("join-answered");
        self.accept(response, host, peer_url)?;
        tracing::info!("joined the cluster as a learner; this server votes when it has caught up");
        Ok(())
    }

    async fn ask(
        &self,
        token: &Token,
        peer_url: &str,
        group: &GroupFlags,
        patience: Duration,
    ) -> Result<JoinServerResponse, Failure> {
        let request = JoinServerRequest {
            token: token.credential(),
            name: self.name().to_owned(),
            peer_url: peer_url.to_owned(),
            attempt: self.record.attempt.clone(),
            max_cluster_version: group.version.max_cluster_version.unwrap_or(proto::CLUSTER_VERSION),
        };
        let send = |mut joiner: Joiner| {
            let request = request.clone();
            async move { joiner.join_server(request).await }
        };
        Ok(pinned::call(&self.flags.join.urls, token, patience, send).await?.1)
    }

    fn accept(&mut self, response: JoinServerResponse, host: &Host, peer_url: &str) -> Result<(), Failure> {
        let JoinServerResponse { member_id, members, cluster_key, keyring } = response;
        let key = ClusterKey::from_text(&cluster_key).map_err(Failure::failed)?;
        self.install(host, &key, &Keyring::open(keyring.as_bytes(), &key).map_err(Failure::failed)?)?;
        store::failpoint("join-written");
        if self.record.admission.as_ref().is_some_and(|earlier| earlier.member_id != member_id) {
            discard_store(&self.data_dir)?;
        }
        let others = members.into_iter().filter(|member| member.id != member_id && !member.name.is_empty());
        let peers = others.filter_map(|member| Some((member.name, member.peer_urls.into_iter().next()?))).collect();
        self.record.admission =
            Some(Admission { member_id, name: host.name.clone(), peer_url: peer_url.to_owned(), peers });
        self.record.write(&self.data_dir)?;
        store::failpoint("join-admitted");
        Ok(())
    }
}

/// Binds `address`, and replaces a port 0 in it by the port that was picked.
async fn bind(flag: &str, address: &mut String) -> Result<Bound, Failure> {
    let bound = listen::bind(flag, address, true).await?;
    *address = bound.address.to_string();
    Ok(bound)
}

/// Removes the data of an unfinished join whose member the cluster has replaced.
fn discard_store(data_dir: &Path) -> Result<(), Failure> {
    let path = data_dir.join("store");
    match std::fs::remove_dir_all(&path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(Failure::Failed(format!("cannot remove {}: {error}", path.display())))
        }
        _ => Ok(()),
    }
}
