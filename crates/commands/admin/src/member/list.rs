//! `raftsman member list`. Each member is asked for its own state, so the list also works without a quorum.

use std::collections::BTreeMap;

use clap::Args;
use cli::print::{self, Format, Output, Table};
use exit_code::Failure;
use futures::future::join_all;
use proto::etcd::Alarm;
use proto::etcdserverpb::cluster_client::ClusterClient;
use proto::etcdserverpb::maintenance_client::MaintenanceClient;
use proto::etcdserverpb::{Member, MemberListRequest, ResponseHeader, StatusRequest, StatusResponse};
use proto::member_fault::MemberFault;
use proto::raftsman_v1::{MemberHealth, StoreMember};
use serde_json::json;
use tokio::time::timeout;
use tonic::transport::Channel;

use super::target::AnyTarget;
use crate::store::{QUORUM_TIMEOUT, StoreSession, best_status, refused, serves_reads, uncopied_files, uncopied_logs};

#[derive(Debug, Args)]
pub struct ListArgs {
    #[command(flatten)]
    target: AnyTarget,
    #[command(flatten)]
    output: Output,
    /// Exit with code 1 unless every member is healthy and has no alarm, and all uploads, results and archived logs have a
    /// second copy
    #[arg(long)]
    check: bool,
}

/// What a member says about itself.
#[derive(Debug, Default)]
struct State {
    status: StatusResponse,
    /// Both are absent in etcd.
    release: Option<String>,
    cluster_version: Option<u32>,
    /// It served a linearizable read, so it has a leader with a quorum and has caught up.
    serves: bool,
    /// A fault that it reports, such as a blocked peer port.
    problem: Option<String>,
}

struct Row {
    member: Member,
    /// The error says why the member is unreachable.
    state: Result<State, String>,
}

/// By server, what only it has.
#[derive(Default)]
struct Uncopied {
    files: BTreeMap<String, u64>,
    logs: BTreeMap<String, u64>,
}

pub async fn run(args: ListArgs) -> Result<(), Failure> {
    let (rows, confirmed, uncopied) = match args.target.api()? {
        Some(client) => through_api(&client).await?,
        None => {
            let session = args.target.store.open().await?;
            let (members, confirmed) = members(&session.channel).await?;
            let uncopied = match args.check && confirmed {
                #[cfg(feature = "full")]
                true => {
                    let names = Vec::from_iter(members.iter().map(|member| member.name.clone()));
                    let files = super::files::copies(&session.channel).await.map_err(Failure::failed)?;
                    let logs = super::files::log_copies(&session.channel).await.map_err(Failure::failed)?;
                    Uncopied { files: files.uncopied(&names), logs: logs.among(&names).uncopied() }
                }
                #[cfg(not(feature = "full"))]
                true => return Err(crate::linux_package::forward("--check without the API")),
                false => Uncopied::default(),
            };
            let row = async |member: Member| Row { state: state(&session, &member).await, member };
            (join_all(members.into_iter().map(row)).await, confirmed, uncopied)
        }
    };
    match args.output.output {
        Format::Name => rows.iter().for_each(|row| println!("member/{:x}", row.member.id)),
        format @ (Format::Json | Format::Yaml) => {
            let members: Vec<_> = rows.iter().map(|row| row.json(&rows)).collect();
            print::value(&json!({ "members": members }), format)?;
        }
        format @ (Format::Table | Format::Wide) => print!("{}", table(&rows, format == Format::Wide)),
    }
    if !confirmed && !rows.iter().any(|row| row.state.as_ref().is_ok_and(|state| state.serves)) {
        let advice = "check on the unreachable members, which may have one without this machine; start them, or restore a \
                      snapshot if they are lost";
        return Err(Failure::Failed(format!("the cluster has no quorum, so this list may be outdated; {advice}")));
    }
    let failing = rows.iter().filter(|row| row.health() != "healthy" || !row.alarms(&rows).is_empty());
    let failing: Vec<String> = failing.map(|row| super::shown(&row.member)).collect();
    if args.check && !failing.is_empty() {
        return Err(Failure::Failed(format!("members that are unhealthy or have an alarm: {}", failing.join(", "))));
    }
    let problems: Vec<String> =
        uncopied_files(&uncopied.files).into_iter().chain(uncopied_logs(&uncopied.logs)).collect();
    if args.check && !problems.is_empty() {
        return Err(Failure::Failed(problems.join("; ")));
    }
    Ok(())
}

/// An API server asks the members. Without a quorum it cannot tell their peer URLs.
async fn through_api(client: &client::Client) -> Result<(Vec<Row>, bool, Uncopied), Failure> {
    let status = best_status(client).await?.status;
    let members = if status.quorum { client.list_members().await? } else { Vec::new() };
    Ok((
        status.members.into_iter().map(|health| Row::of(health, &members)).collect(),
        status.quorum,
        Uncopied { files: status.uncopied_files, logs: status.uncopied_logs },
    ))
}

/// The members, and whether a quorum has confirmed the list.
async fn members(channel: &Channel) -> Result<(Vec<Member>, bool), Failure> {
    if let Ok(Ok(members)) = timeout(QUORUM_TIMEOUT, super::members(channel)).await {
        return Ok((members, true));
    }
    let listed = ClusterClient::new(channel.clone()).member_list(MemberListRequest { linearizable: false }).await;
    Ok((listed.map_err(refused)?.into_inner().members, false))
}

#[cfg(feature = "full")]
pub async fn is_unreachable(session: &StoreSession, member: &Member) -> bool {
    state(session, member).await.is_err()
}

async fn state(session: &StoreSession, member: &Member) -> Result<State, String> {
    let channel = session.at(&member.client_urls).await.map_err(|failure| failure.to_string())?;
    // A learner serves only serializable reads.
    let serves = serves_reads(&channel, member.is_learner).await;
    let response = timeout(QUORUM_TIMEOUT, MaintenanceClient::new(channel).status(StatusRequest {})).await;
    let response = response.map_err(|_| "no response")?.map_err(|status| status.message().to_owned())?;
    let header = |name: &str| Some(response.metadata().get(name)?.to_str().ok()?.to_owned());
    let (release, cluster_version) = (header(proto::RELEASE_HEADER), header(proto::CLUSTER_VERSION_HEADER));
    let problem = MemberFault::read(response.metadata()).map(|fault| fault.to_string());
    let status = response.into_inner();
    if status.header.as_ref().is_some_and(|header| header.member_id != member.id) {
        return Err("another member responds at its client URL".to_owned());
    }
    Ok(State { status, release, cluster_version: cluster_version.and_then(|text| text.parse().ok()), serves, problem })
}

impl Row {
    fn of(health: MemberHealth, members: &[StoreMember]) -> Row {
        let MemberHealth { id, name, client_urls, revision, .. } = health;
        let peer_urls = members.iter().find(|member| member.id == id).map(|member| member.peer_urls.clone());
        let (peer_urls, is_learner) = (peer_urls.unwrap_or_default(), health.role == "learner");
        let status = StatusResponse {
            header: Some(ResponseHeader { revision, ..ResponseHeader::default() }),
            leader: if health.role == "leader" { id } else { 0 },
            errors: health.alarms.iter().map(|alarm| format!("memberID:{id} alarm:{alarm}")).collect(),
            ..StatusResponse::default()
        };
        let state = State {
            status,
            release: Some(health.release).filter(|release| !release.is_empty()),
            cluster_version: Some(health.cluster_version).filter(|version| *version > 0),
            serves: health.health == "healthy",
            problem: Some(health.problem).filter(|problem| !problem.is_empty()),
        };
        let state = if health.health == "unreachable" { Err(health.error) } else { Ok(state) };
        Row { member: Member { id, name, peer_urls, client_urls, is_learner }, state }
    }

    fn role(&self) -> &'static str {
        match &self.state {
            _ if self.member.name.is_empty() => "unstarted",
            _ if self.member.is_learner => "learner",
            Ok(state) if state.status.leader == self.member.id && state.serves => "leader",
            Ok(_) => "follower",
            Err(_) => "unknown",
        }
    }

    fn health(&self) -> &'static str {
        match &self.state {
            Ok(state) if state.serves && state.problem.is_some() => "impaired",
            Ok(state) if state.serves => "healthy",
            Ok(_) => "unhealthy",
            Err(_) => "unreachable",
        }
    }

    fn error(&self) -> Option<&String> {
        self.state.as_ref().map_or_else(Some, |state| state.problem.as_ref())
    }

    fn revision(&self) -> Option<i64> {
        Some(self.state.as_ref().ok()?.status.header.as_ref()?.revision)
    }

    fn release(&self) -> Option<String> {
        self.state.as_ref().ok()?.release.clone()
    }

    fn cluster_version(&self) -> Option<u32> {
        self.state.as_ref().ok()?.cluster_version
    }

    /// This member's alarms, as any member reports them: one that is down may still have one.
    fn alarms(&self, all: &[Row]) -> Vec<String> {
        let errors = all.iter().flat_map(|row| &row.state).flat_map(|state| &state.status.errors);
        let own = errors.filter_map(|error| Alarm::parse(error)).filter(|alarm| alarm.member == self.member.id);
        let mut names: Vec<_> = own.map(|alarm| alarm.name.to_owned()).collect();
        names.sort();
        names.dedup();
        names
    }

    fn json(&self, all: &[Row]) -> serde_json::Value {
        json!({
            "id": format!("{:x}", self.member.id),
            "name": self.member.name,
            "part": self.role(),
            "peerURLs": self.member.peer_urls,
            "clientURLs": self.member.client_urls,
            "health": self.health(),
            "revision": self.revision(),
            "release": self.release(),
            "clusterVersion": self.cluster_version(),
            "alarms": self.alarms(all),
            "error": self.error(),
        })
    }
}

/// New columns go last, because scripts may pick them by position.
fn table(rows: &[Row], wide: bool) -> String {
    let titles =
        ["NAME", "ID", "PART", "PEER", "CLIENT", "HEALTH", "REVISION", "RELEASE", "VERSION", "ALARMS", "ERROR"];
    let shown = titles.len() - usize::from(!wide);
    let mut table = Table::new(&titles[..shown]);
    let or_none = |text: Option<String>| text.filter(|text| !text.is_empty()).unwrap_or_else(|| "<none>".to_owned());
    for row in rows {
        let cells = [
            row.member.name.clone(),
            format!("{:x}", row.member.id),
            row.role().to_owned(),
            row.member.peer_urls.join(","),
            row.member.client_urls.join(","),
            row.health().to_owned(),
            or_none(row.revision().map(|revision| revision.to_string())),
            or_none(row.release()),
            or_none(row.cluster_version().map(|version| version.to_string())),
            or_none(Some(row.alarms(rows).join(","))),
            or_none(row.error().cloned()),
        ];
        table.row(cells.into_iter().take(shown));
    }
    table.render()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_member_has_its_role_health_and_alarms() {
        let row = |id, name: &str, state| Row { member: Member { id, name: name.into(), ..Default::default() }, state };
        let up = |serves, errors: &[&str]| {
            let errors = errors.iter().map(ToString::to_string).collect();
            Ok(State { status: StatusResponse { leader: 1, errors, ..Default::default() }, serves, ..State::default() })
        };
        let mut rows = [
            row(1, "a", up(true, &["memberID:3 alarm:NOSPACE ", "memberID:1 alarm:LOWDISK "])),
            row(2, "b", up(false, &["etcdserver: no leader", "memberID:3 alarm:NOSPACE "])),
            row(3, "c", Err("refused".into())),
            row(4, "", Err("no URL".into())),
            row(5, "e", up(true, &[])),
            Row::of(
                MemberHealth {
                    name: "f".into(),
                    id: 6,
                    health: "healthy".into(),
                    problem: "MTU".into(),
                    ..Default::default()
                },
                &[],
            ),
        ];
        rows[4].member.is_learner = true;
        let said = rows.iter().map(|row| format!("{} {} {}", row.role(), row.health(), row.alarms(&rows).join(",")));
        let expected = [
            "leader healthy LOWDISK",
            "follower unhealthy ",
            "unknown unreachable NOSPACE",
            "unstarted unreachable ",
            "learner healthy ",
            "follower impaired ",
        ];
        assert_eq!(said.collect::<Vec<_>>(), expected);
    }
}
