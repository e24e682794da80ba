//! The findings about the quorum and the members of the store.

use proto::raftsman_v1::MemberHealth;

use super::{Finding, Kind, names};

const CHECK_PORTS: &str = "check that its firewall accepts connections to the peer port (by default 2380)";

pub(super) fn findings(members: &[MemberHealth], has_quorum: bool) -> Vec<Finding> {
    let voters = Vec::from_iter(members.iter().filter(|member| is_voter(member)));
    let stalled = voters.iter().filter(|member| is_stalled(member));
    let stalled = Vec::from_iter(stalled.map(|member| name(member)));
    let most_are_stalled = stalled.len() > voters.len() / 2;
    // A follower needs the leader for each read. If most of them fail while the leader reaches them, the leader is the cause.
    let is_leaders_fault = most_are_stalled && voters.iter().any(|member| member.role == "leader");
    // A member has a `problem` only while there is a quorum. If it alone responds, the observer shares its fault.
    let responding = Vec::from_iter(voters.iter().filter(|member| member.error.is_empty()));
    let is_observers_fault = matches!(responding[..], [only] if !only.problem.is_empty());

    let mut findings = Vec::new();
    if !has_quorum && !is_observers_fault {
        findings.push(no_quorum(most_are_stalled));
    }
    for member in members {
        let name = name(member);
        let finding = |kind, text: &str| Finding::new(kind, format!("member {name} {text}")).about_server(&name);
        if !is_voter(member) {
            findings.push(finding(Kind::MemberNotVoting, "does not vote yet; remove it if it is not about to join"));
        } else if !member.error.is_empty() && member.health == "unhealthy" {
            findings.push(finding(Kind::MemberDown, &format!("cannot serve reads; {}", member.error)));
        } else if !member.error.is_empty() {
            findings.extend((!is_observers_fault).then(|| unreachable_member(&name, &member.error)));
        } else if is_stalled(member) && has_quorum && !is_leaders_fault {
            let detail = if member.problem.is_empty() { "check its log and its network" } else { &member.problem };
            findings.push(finding(Kind::MemberDown, &format!("cannot serve reads; {detail}")));
        } else if !member.problem.is_empty() {
            findings.push(finding(Kind::MemberImpaired, &format!("cannot lead: {}", member.problem)));
        } else if is_leaders_fault && member.role == "leader" {
            let text = format!("leads, but {} cannot reach it; {CHECK_PORTS}, or stop it", names(stalled.clone()));
            findings.push(finding(Kind::MemberImpaired, &text));
        }
        for alarm in &member.alarms {
            findings.push(finding(Kind::Alarm, &format!("has the alarm {alarm}; {}", alarm_advice(alarm))));
        }
    }
    findings
}

/// The finding about a member that does not respond.
pub fn unreachable_member(name: &str, error: &str) -> Finding {
    let message = format!("member {name} is unreachable: {error}; start it, or check its network and firewall");
    Finding::new(Kind::MemberDown, message).about_server(name)
}

/// The finding if not even the list of members can be read.
pub fn unreachable_store(error: &str) -> Finding {
    Finding::new(Kind::StoreUnavailable, format!("cannot reach the store: {error}"))
}

fn no_quorum(most_respond: bool) -> Finding {
    let advice = if most_respond {
        "most members run and have their data, so check the network and the firewalls between them, and stop a server that \
         runs but is unreachable"
    } else {
        "start the unreachable members or repair the network, and restore a snapshot only if they are lost for good"
    };
    let problem = "the store has no quorum, so nothing can be written and this report may be out of date";
    Finding::new(Kind::NoQuorum, format!("{problem}; {advice}"))
}

fn is_voter(member: &MemberHealth) -> bool {
    !matches!(member.role.as_str(), "learner" | "unstarted")
}

/// Whether it responds, but cannot serve a linearizable read.
fn is_stalled(member: &MemberHealth) -> bool {
    member.error.is_empty() && member.health != "healthy"
}

fn name(member: &MemberHealth) -> String {
    if member.name.is_empty() { format!("{:x}", member.id) } else { member.name.clone() }
}

fn alarm_advice(alarm: &str) -> &'static str {
    match alarm {
        "NOSPACE" => "delete objects, free disk space, or raise --quota-backend-bytes",
        "LOWDISK" => "free space on its disk",
        _ => "see `raftsman member --help`",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Members a, b and c in these states. a leads if it is healthy.
    fn members(states: [&str; 3]) -> Vec<MemberHealth> {
        let member = |(name, health): (&str, &str)| MemberHealth {
            name: name.into(),
            role: if name == "a" && health == "healthy" { "leader" } else { "follower" }.into(),
            health: health.into(),
            error: if health == "unreachable" { "no response" } else { "" }.into(),
            ..MemberHealth::default()
        };
        ["a", "b", "c"].into_iter().zip(states).map(member).collect()
    }

    fn blamed(findings: &[Finding]) -> Vec<String> {
        let blame = |finding: &Finding| Some(format!("{} {}", finding.kind.name(), finding.subjects.first()?));
        findings.iter().filter_map(blame).collect()
    }

    #[test]
    fn a_firewalled_leader_is_blamed_from_both_sides() {
        let on_leader = findings(&members(["healthy", "unhealthy", "unhealthy"]), true);
        assert_eq!(blamed(&on_leader), ["MemberImpaired server/a"]);
        let on_follower = findings(&members(["unreachable", "unhealthy", "unhealthy"]), false);
        assert_eq!(blamed(&on_follower), ["MemberDown server/a"]);
    }

    #[test]
    fn one_faulty_follower_is_blamed_itself() {
        assert_eq!(blamed(&findings(&members(["healthy", "unhealthy", "healthy"]), true)), ["MemberDown server/b"]);
        let mut serving = members(["healthy"; 3]);
        serving[2].problem = "the other members cannot connect to it".into();
        assert_eq!(blamed(&findings(&serving, true)), ["MemberImpaired server/c"]);
    }

    #[test]
    fn a_member_that_cannot_connect_does_not_blame_the_others() {
        let mut members = members(["unhealthy", "unreachable", "unreachable"]);
        members[0].problem = "it cannot connect to the other members".into();
        let found = findings(&members, false);
        assert_eq!(blamed(&found), ["MemberImpaired server/a"]);
        assert_eq!(found.len(), 1, "{found:?}");
    }

    #[test]
    fn a_restore_is_mentioned_only_if_most_members_are_gone() {
        let mentions_restore = |states| findings(&members(states), false)[0].message.contains("restore");
        assert!(!mentions_restore(["unreachable", "unhealthy", "unhealthy"]));
        assert!(mentions_restore(["unreachable", "unreachable", "unhealthy"]));
    }
}
