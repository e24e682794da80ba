//! `raftsman member list|add|promote|remove|transfer|disarm`: the members of a store's group.

#[cfg(feature = "full")]
mod files;
mod list;
#[cfg(feature = "full")]
mod logs;
mod target;

use api::log_run::{HANDOVER_IN_PROGRESS, RECOVERY_ADVICE};
use clap::{Args, Subcommand};
use exit_code::Failure;
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::cluster_client::ClusterClient;
use proto::etcdserverpb::maintenance_client::MaintenanceClient;
use proto::etcdserverpb::{
    AlarmRequest, Member, MemberAddRequest, MemberListRequest, MemberPromoteRequest, MoveLeaderRequest, StatusRequest,
};
use proto::raftsman_v1::{ClusterStatus, RemoveMemberRequest};
use tonic::transport::Channel;

use super::store::{StoreSession, best_status, refused};
use target::{AnyTarget, StoreTarget};

#[derive(Debug, Subcommand)]
pub enum MemberCommand {
    /// List the members with their role, health, revision, release and alarms
    #[command(after_help = "Example:\n  raftsman member list")]
    List(list::ListArgs),
    /// Add a member by hand, instead of `server --join`; it is a learner until it has caught up
    #[command(after_help = "Example:\n  raftsman member add d --peer-url https://10.0.0.4:2380")]
    Add(AddArgs),
    /// Promote a learner to a voting member
    #[command(after_help = "Example:\n  raftsman member promote d")]
    Promote(OneArgs),
    /// Remove a member after it has handed over its archived logs; its ID cannot be used again
    #[command(
        after_help = "Examples:\n  raftsman member remove d\n  raftsman member remove d --kubeconfig admin.kubeconfig"
    )]
    Remove(RemoveArgs),
    /// Transfer leadership to a member
    #[command(after_help = "Example:\n  raftsman member transfer b")]
    Transfer(OneArgs),
    /// Clear the NOSPACE and CORRUPT alarms now; they normally clear automatically once their cause is resolved
    #[command(after_help = "Example:\n  raftsman member disarm")]
    Disarm(StoreTarget),
}

#[derive(Debug, Args)]
pub struct AddArgs {
    #[command(flatten)]
    connection: StoreTarget,
    /// Name of the new member; start it with the same --name
    name: String,
    /// URL at which the other members reach the new one, such as https://10.0.0.4:2380 (repeatable or comma-separated)
    #[arg(long = "peer-url", value_name = "URL", value_delimiter = ',', required = true)]
    peer_urls: Vec<String>,
    /// Keep the member a non-voting learner until `raftsman member promote`
    #[arg(long)]
    learner: bool,
}

#[derive(Debug, Args)]
pub struct OneArgs {
    #[command(flatten)]
    connection: StoreTarget,
    /// Name or hexadecimal ID of the member, as shown by `member list`
    member: String,
}

#[derive(Debug, Args)]
pub struct RemoveArgs {
    #[command(flatten)]
    target: AnyTarget,
    /// Name or hexadecimal ID of the member, as shown by `member list`
    member: String,
    /// Remove it at once, even if it has the last copy of uploads, results or archived logs, which are then lost
    #[arg(long)]
    force: bool,
}

pub async fn run(command: MemberCommand) -> Result<(), Failure> {
    match command {
        MemberCommand::List(args) => list::run(args).await,
        MemberCommand::Disarm(connection) => disarm(connection).await,
        MemberCommand::Add(args) => add(args).await,
        MemberCommand::Promote(args) => {
            let (session, member) = find(&args.connection, &args.member).await?;
            let request = MemberPromoteRequest { id: member.id };
            ClusterClient::new(session.channel).member_promote(request).await.map_err(refused)?;
            eprintln!("member {} is now a voting member", shown(&member));
            Ok(())
        }
        MemberCommand::Remove(args) => remove(args).await,
        MemberCommand::Transfer(args) => transfer(args).await,
    }
}

/// Below the baseline, a server of this release says that the upgrade is blocked.
fn is_from_older_server(status: &ClusterStatus) -> bool {
    let version = status.members.iter().map(|member| member.cluster_version).max().unwrap_or(0);
    (1..proto::BASELINE_CLUSTER_VERSION).contains(&version) && status.upgrade_blocked.is_empty()
}

async fn remove(args: RemoveArgs) -> Result<(), Failure> {
    let member = if let Some(client) = args.target.api()? {
        if !args.force && best_status(&client).await.is_ok_and(|received| is_from_older_server(&received.status)) {
            return Err(Failure::Failed(format!(
                "cannot remove member {}: a server before {} would not check that its logs and files are elsewhere; upgrade \
                 every server first, or use --force",
                args.member,
                proto::BASELINE_RELEASE
            )));
        }
        let request = RemoveMemberRequest { member: args.member, force: args.force };
        let removed = loop {
            match client.remove_member_with(request.clone()).await {
                Err(progress) if progress.has_cause(HANDOVER_IN_PROGRESS) => eprintln!("waiting: {progress}"),
                removed => break removed?,
            }
        };
        Member { id: removed.id, name: removed.name, ..Member::default() }
    } else {
        remove_at_store(&args).await?
    };
    eprintln!("member {} was removed; its data directory can no longer be used", shown(&member));
    if args.force {
        eprintln!("Any archived Job logs that had no second copy are no longer available; {RECOVERY_ADVICE}.");
    }
    Ok(())
}

#[cfg(feature = "full")]
async fn remove_at_store(args: &RemoveArgs) -> Result<Member, Failure> {
    let (session, member) = find(&args.target.store, &args.member).await?;
    let mut warnings = Vec::new();
    if !args.force {
        let is_unreachable = list::is_unreachable(&session, &member).await;
        warnings =
            require_no_loss(&session.channel, apiserver::log_handover::Leaving { name: &member.name, is_unreachable })
                .await?;
    }
    let request = proto::etcdserverpb::MemberRemoveRequest { id: member.id };
    ClusterClient::new(session.channel).member_remove(request).await.map_err(refused)?;
    warnings.iter().for_each(|warning| eprintln!("Warning: {warning}"));
    Ok(member)
}

/// Returns any warnings once the other servers have the member's files and, unless it is down, its logs.
#[cfg(feature = "full")]
async fn require_no_loss(
    channel: &Channel,
    member: apiserver::log_handover::Leaving<'_>,
) -> Result<Vec<String>, Failure> {
    let failed = |error: api::status::StatusError| Failure::Failed(error.message().to_owned());
    let records = logs::StoreRecords(channel.clone());
    loop {
        let names = Vec::from_iter(members(channel).await?.into_iter().map(|member| member.name));
        apiserver::require_other_copies(member.name, &names, || files::copies(channel)).await.map_err(failed)?;
        match apiserver::log_handover::require_done(&records, member, &names).await {
            Err(progress) if api::status::has_cause(progress.status(), HANDOVER_IN_PROGRESS) => {
                eprintln!("waiting: {}", progress.message());
            }
            done => return done.map_err(failed),
        }
    }
}

#[cfg(not(feature = "full"))]
async fn remove_at_store(_: &RemoveArgs) -> Result<Member, Failure> {
    Err(crate::linux_package::forward("removing a member without the API"))
}

/// Connects, and looks up the member that is meant.
async fn find(target: &StoreTarget, wanted: &str) -> Result<(StoreSession, Member), Failure> {
    let session = target.open().await?;
    let members = members(&session.channel).await?;
    let found = choose(&members, wanted).cloned();
    let known = || members.iter().map(shown).collect::<Vec<_>>().join(", ");
    let missing = || Failure::Failed(format!("member {wanted:?} not found; the members are {}", known()));
    Ok((session, found.ok_or_else(missing)?))
}

/// The member of that name, else of that id.
fn choose<'a>(members: &'a [Member], text: &str) -> Option<&'a Member> {
    let by_name = members.iter().find(|member| member.name == text);
    by_name.or_else(|| {
        let id = u64::from_str_radix(text, 16).ok()?;
        members.iter().find(|member| member.id == id)
    })
}

/// A member in messages.
fn shown(member: &Member) -> String {
    match member.name.as_str() {
        "" => format!("{:x}", member.id),
        name => format!("{name} ({:x})", member.id),
    }
}

async fn members(channel: &Channel) -> Result<Vec<Member>, Failure> {
    let request = MemberListRequest { linearizable: true };
    let listed = ClusterClient::new(channel.clone()).member_list(request).await.map_err(refused)?;
    Ok(listed.into_inner().members)
}

/// The leader's id as the member at the other end knows it; 0 for none.
async fn leader(channel: &Channel) -> Result<u64, Failure> {
    let status = MaintenanceClient::new(channel.clone()).status(StatusRequest {}).await.map_err(refused)?;
    Ok(status.into_inner().leader)
}

/// Clears every replicated alarm. One whose cause remains is raised again.
async fn disarm(connection: StoreTarget) -> Result<(), Failure> {
    let mut client = MaintenanceClient::new(connection.open().await?.channel);
    let alarms = client.alarm(AlarmRequest::default()).await.map_err(refused)?.into_inner().alarms;
    if alarms.is_empty() {
        eprintln!("no cluster-wide alarm is active");
    }
    for alarm in alarms {
        let request =
            AlarmRequest { action: AlarmAction::Deactivate.into(), member_id: alarm.member_id, alarm: alarm.alarm };
        client.alarm(request).await.map_err(refused)?;
        eprintln!(
            "cleared alarm {} of member {:x}; it is raised again if its cause remains",
            alarm.alarm().as_str_name(),
            alarm.member_id
        );
    }
    Ok(())
}

async fn add(args: AddArgs) -> Result<(), Failure> {
    let session = args.connection.open().await?;
    if members(&session.channel).await?.iter().any(|member| member.name == args.name) {
        return Err(Failure::Failed(format!(
            "member {0} already exists; remove it first (raftsman member remove {0}), or choose another name",
            args.name
        )));
    }
    let request = MemberAddRequest { peer_urls: args.peer_urls.clone(), is_learner: args.learner };
    let added = ClusterClient::new(session.channel).member_add(request).await.map_err(refused)?.into_inner();
    let id = added.member.map_or(0, |member| member.id);
    println!("{id:x}");
    eprintln!(
        "start the new member with an empty --data-dir and\n  --name {} --initial-cluster-state existing \
         --initial-cluster {}",
        args.name,
        initial_cluster(&added.members, id, &args.name)
    );
    Ok(())
}

/// `--initial-cluster` of the new member: everybody who has a name, and itself.
fn initial_cluster(members: &[Member], new: u64, name: &str) -> String {
    let named = |member: &Member| {
        let name = if member.id == new { name } else { &member.name };
        let url = member.peer_urls.first().filter(|_| !name.is_empty())?;
        Some(format!("{name}={url}"))
    };
    members.iter().filter_map(named).collect::<Vec<_>>().join(",")
}

/// Only the leader can hand leadership over, so it is asked itself.
async fn transfer(args: OneArgs) -> Result<(), Failure> {
    let (session, target) = find(&args.connection, &args.member).await?;
    let leader = leader(&session.channel).await?;
    let all = members(&session.channel).await?;
    let Some(leader) = all.iter().find(|member| member.id == leader) else {
        return Err(Failure::Failed("the cluster has no leader; try again in a few seconds".into()));
    };
    let channel = session.at(&leader.client_urls).await?;
    let request = MoveLeaderRequest { target_id: target.id };
    MaintenanceClient::new(channel).move_leader(request).await.map_err(refused)?;
    eprintln!("member {} is now the leader", shown(&target));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64, name: &str) -> Member {
        Member { id, name: name.into(), peer_urls: vec![format!("https://h{id:x}:2380")], ..Default::default() }
    }

    #[test]
    fn a_member_is_named_by_name_or_id() {
        let members = [member(0xab, "a"), member(0xa, "b"), member(0xc, "")];
        assert_eq!(choose(&members, "a").map(|member| member.id), Some(0xab), "a name goes before an id");
        assert_eq!(choose(&members, "c").map(|member| member.id), Some(0xc));
        assert_eq!(choose(&members, "ab").map(|member| member.id), Some(0xab));
        assert_eq!(choose(&members, "x"), None);
    }

    #[test]
    fn only_a_server_that_serves_below_the_baseline_is_too_old_to_remove_a_member() {
        let is_old = |versions: &[u32], blocked: &str| {
            let health =
                |version: &u32| proto::raftsman_v1::MemberHealth { cluster_version: *version, ..Default::default() };
            let members = versions.iter().map(health).collect();
            is_from_older_server(&ClusterStatus { members, upgrade_blocked: blocked.into(), ..Default::default() })
        };
        assert!(is_old(&[4, 4, 0], ""));
        assert!(!is_old(&[4, 4, 0], "held back by member c") && !is_old(&[5, 4, 0], "") && !is_old(&[0], ""));
    }

    #[test]
    fn a_new_member_is_told_whom_to_ask() {
        let members = [member(1, "a"), member(2, ""), member(3, "")];
        assert_eq!(initial_cluster(&members, 3, "d"), "a=https://h1:2380,d=https://h3:2380");
    }
}
