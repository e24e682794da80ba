//! `raftsman bench fairness`: one user's latency, and the nodes' Lease renewals, while another user floods the API.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use api::meta::Object;
use clap::{Args, ValueEnum};
use cli::connection::{Connection, Session};
use client::watch::{Event, WatchOptions};
use client::{Client, Config, Identity};
use exit_code::Failure;
use proto::authentication_v1::TokenRequest;
use proto::coordination_v1::Lease;
use proto::core_v1::{ConfigMap, Namespace, ServiceAccount};
use proto::meta_v1::{DeleteOptions, ObjectMeta};
use proto::rbac_v1::{RoleBinding, RoleRef, Subject};
use tokio_util::sync::CancellationToken;

use super::flood::{Flood, Request};

/// The pause between two requests of the measured user.
const PAUSE: Duration = Duration::from_millis(10);
/// Agents renew every 10 seconds.
const RENEWAL_GAP_MAX: Duration = Duration::from_secs(20);

#[derive(Debug, Args)]
pub struct FairnessArgs {
    #[command(flatten)]
    connection: Connection,
    /// Comma-separated kinds of flood to run, one after the other
    #[arg(long, value_enum, value_delimiter = ',', default_value = "none,get,list,write,large-write")]
    floods: Vec<Kind>,
    /// Duration of each flood
    #[arg(long, value_name = "SECONDS", default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: u64,
    /// Number of requests that the flooding user keeps in flight, ignoring Retry-After
    #[arg(long, value_name = "N", default_value_t = 500, value_parser = clap::value_parser!(u16).range(1..))]
    concurrency: u16,
    /// Number of ConfigMaps of 1 KiB that each flooding list returns
    #[arg(long, value_name = "N", default_value_t = 5000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    objects: u32,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Kind {
    /// No flood, for comparison
    None,
    /// Get one object
    Get,
    /// List all objects as JSON
    List,
    /// Patch small objects
    Write,
    /// Patch an object with 256 KiB
    LargeWrite,
}

pub async fn run(args: FairnessArgs) -> Result<(), Failure> {
    let session = args.connection.open()?.in_namespace(&format!("bench-{}", super::objects::new_run()));
    let metadata = Some(ObjectMeta { name: session.namespace.clone(), ..ObjectMeta::default() });
    session.client.create(Namespace { metadata, ..Namespace::default() }).await?;
    let measured = measure(&session, &args).await;
    let deleted = session.client.delete::<Namespace>("", &session.namespace, DeleteOptions::default()).await;
    measured.and(deleted.map(drop).map_err(Failure::from))
}

async fn measure(session: &Session, args: &FairnessArgs) -> Result<(), Failure> {
    let admin = args.connection.config()?;
    let (flooder, other) = (user(session, &admin, "flooder").await?, user(session, &admin, "other").await?);
    let other = Session { client: Client::connect(&other)?, namespace: session.namespace.clone() };
    let names = (0..args.objects).map(|number| format!("flood-{number}")).chain(["other".to_owned()]);
    let data = BTreeMap::from([("data".to_owned(), "x".repeat(1024))]);
    let object = |name: String| ConfigMap { metadata: meta(session, &name), data: data.clone(), ..Default::default() };
    super::objects::create_all(session, names.map(object)).await?;

    println!("{:<12} {:>10} {:>10}   {:>15}   {:>17}", "flood", "served/s", "429/s", "read p50, p99", "write p50, p99");
    let floods = async {
        for kind in &args.floods {
            one_flood(*kind, args, &flooder, &other).await?;
        }
        Ok::<(), Failure>(())
    };
    let mut renewals = Renewals::default();
    tokio::select! {
        done = floods => done?,
        broken = renewals.follow(&session.client) => return Err(broken),
    }
    renewals.report()
}

fn meta(session: &Session, name: &str) -> Option<ObjectMeta> {
    Some(ObjectMeta { namespace: session.namespace.clone(), name: name.to_owned(), ..ObjectMeta::default() })
}

/// A new ServiceAccount with the role `edit`, on the admin's first server.
async fn user(session: &Session, admin: &Config, name: &str) -> Result<Config, Failure> {
    let Session { client, namespace } = session;
    client.create(ServiceAccount { metadata: meta(session, name), ..ServiceAccount::default() }).await?;
    let subject = Subject {
        kind: "ServiceAccount".into(),
        name: name.into(),
        namespace: namespace.clone(),
        ..Default::default()
    };
    let role_ref = Some(RoleRef { kind: "ClusterRole".into(), name: "edit".into(), ..RoleRef::default() });
    client.create(RoleBinding { metadata: meta(session, name), subjects: vec![subject], role_ref }).await?;
    Ok(Config {
        servers: vec![client.server().url.to_string()],
        ca: admin.ca.clone(),
        server_name: admin.server_name.clone(),
        identity: Identity::Token(client.create_token(namespace, name, TokenRequest::default()).await?),
        ..Config::default()
    })
}

async fn one_flood(kind: Kind, args: &FairnessArgs, flooder: &Config, other: &Session) -> Result<(), Failure> {
    let request = match kind {
        Kind::None => None,
        Kind::Get => Some(Request::Get),
        Kind::List => Some(Request::List),
        Kind::Write => Some(Request::Patch { objects: args.objects, bytes: 1024 }),
        Kind::LargeWrite => Some(Request::Patch { objects: args.objects.min(10), bytes: 256 << 10 }),
    };
    let (config, namespace, concurrency) = (flooder.clone(), other.namespace.clone(), args.concurrency);
    let flood = request.map(|request| Flood { config, namespace, request, concurrency });
    let stop = CancellationToken::new();
    let stopping = stop.clone().drop_guard();
    // On its own thread, so that the client side of the flood does not delay the measured requests.
    let flooding = threads::blocking(move || flood.map(|flood| flood.run(&stop)).transpose());
    let latencies = latencies(other, Duration::from_secs(args.seconds)).await;
    drop(stopping);
    let counts = flooding.await.map_err(Failure::failed)??.unwrap_or_default();
    let [reads, writes] = latencies?.map(|mut latencies| {
        latencies.sort();
        let at = |percent: usize| latencies[latencies.len() * percent / 100].as_secs_f64() * 1000.0;
        format!("{:.1}, {:.1} ms", at(50), at(99))
    });
    let name = kind.to_possible_value().expect("no kind is skipped");
    let (served, rejected) = (counts.served / args.seconds, counts.rejected / args.seconds);
    println!("{:<12} {served:>10} {rejected:>10}   {reads:>15}   {writes:>17}", name.get_name());
    Ok(())
}

/// Reads and updates one object in turn, at least once.
async fn latencies(user: &Session, duration: Duration) -> Result<[Vec<Duration>; 2], Failure> {
    let (begun, mut reads, mut writes) = (Instant::now(), Vec::new(), Vec::new());
    while reads.is_empty() || begun.elapsed() < duration {
        let asked = Instant::now();
        let mut object: ConfigMap = user.client.get(&user.namespace, "other").await?;
        reads.push(asked.elapsed());
        object.data.insert("data".to_owned(), super::objects::new_run());
        let asked = Instant::now();
        user.client.update(object).await?;
        writes.push(asked.elapsed());
        tokio::time::sleep(PAUSE).await;
    }
    Ok([reads, writes])
}

/// The renewals of the nodes' Leases.
#[derive(Default)]
struct Renewals {
    last: BTreeMap<String, Instant>,
    count: usize,
    longest_gap: Duration,
}

impl Renewals {
    /// Returns only when the watch breaks.
    async fn follow(&mut self, client: &Client) -> Failure {
        let options = WatchOptions { namespace: "kube-node-lease".to_owned(), ..WatchOptions::default() };
        let following = async {
            let mut watch = client.watch::<Lease>(options).await?;
            while let Some(batch) = watch.next().await? {
                for event in batch.events {
                    let (Event::Added(lease) | Event::Modified(lease)) = event else { continue };
                    if let Some(previous) = self.last.insert(lease.name().to_owned(), Instant::now()) {
                        self.count += 1;
                        self.longest_gap = self.longest_gap.max(previous.elapsed());
                    }
                }
            }
            Ok::<(), Failure>(())
        };
        following.await.err().unwrap_or_else(|| Failure::Unreachable("the server closed the watch".into()))
    }

    fn report(&self) -> Result<(), Failure> {
        let gap = self.last.values().map(Instant::elapsed).fold(self.longest_gap, Duration::max);
        let (nodes, seconds) = (self.last.len(), gap.as_secs_f64());
        println!("node Leases: {} renewals by {nodes} nodes, at most {seconds:.1} s without one", self.count);
        if gap > RENEWAL_GAP_MAX {
            return Err(Failure::Failed(format!("a node did not renew its Lease for {seconds:.0} s")));
        }
        Ok(())
    }
}
