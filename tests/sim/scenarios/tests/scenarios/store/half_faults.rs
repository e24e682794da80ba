//! A member whose heartbeats pass, while other traffic does not, leads only if no other can.

use std::thread::sleep;
use std::time::Duration;

use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::{AlarmRequest, AlarmType, MoveLeaderRequest, StatusRequest};
use proto::member_fault::MemberFault;
use tests::members::{Members, Program, Setup};
use tests::patience::{eventually, seconds};
use tests::sim::Direction::{Inbound, Outbound};
use tests::sim::{Direction, Firewall, Rule, heal_network, scenario};
use tests::store_client::block_on;

fn filter_peers(members: &Members, member: usize, rule: Rule, direction: Direction) {
    members.machine(member).set_firewall(Some(Firewall { rule, direction, port: Some(2380) }));
}

fn fault(members: &Members, member: usize) -> Option<MemberFault> {
    let response = block_on(async { members.store(member).maintenance().status(StatusRequest {}).await });
    MemberFault::read(response.unwrap().metadata())
}

fn write(members: &Members, member: usize) -> Result<(), tonic::Status> {
    block_on(async { members.store(member).put("key", &"x".repeat(3_000)).await.map(drop) })
}

/// Waits until one of these members leads.
#[track_caller]
fn leader_among(members: &Members, candidates: &[usize], limit: Duration) -> usize {
    let leads = |member: &usize| {
        let status = block_on(async { members.store(*member).status().await }).unwrap();
        status.leader == status.header.unwrap().member_id
    };
    eventually(limit, || candidates.iter().copied().find(leads).ok_or(format!("none of {candidates:?} leads")))
}

fn others(members: &Members, except: &[usize]) -> Vec<usize> {
    (0..members.count()).filter(|member| !except.contains(member)).collect()
}

#[test]
fn an_idle_leader_resigns_names_its_fault_and_recovers() {
    scenario(|| {
        let members = Members::start(Program::Store);
        for (rule, direction, expected) in [
            (Rule::RejectNew, Inbound, MemberFault::Unreachable),
            (Rule::RejectNew, Outbound, MemberFault::CannotConnect),
            (Rule::Reject, Inbound, MemberFault::Unreachable),
            (Rule::DropLargerThan(1_400), Inbound, MemberFault::LargeMessagesLost),
            (Rule::DropLargerThan(500), Outbound, MemberFault::LargeMessagesLost),
        ] {
            println!("{rule:?} {direction:?}");
            sleep(seconds(2));
            let faulty = members.leader();
            let sound = others(&members, &[faulty]);
            filter_peers(&members, faulty, rule, direction);
            let leader = leader_among(&members, &sound, seconds(8));
            let term = members.term(leader);
            for member in sound {
                write(&members, member).unwrap();
                assert_eq!(fault(&members, member), None);
            }
            assert_eq!(fault(&members, faulty), Some(expected));
            heal_network();
            eventually(seconds(5), || fault(&members, faulty).map_or(Ok(()), |fault| Err(fault.to_string())));
            assert_eq!(members.term(members.leader()), term);
        }
    });
}

#[test]
fn it_does_not_lead_again_after_its_restart_or_in_a_later_election() {
    scenario(|| {
        let mut members = Members::start_with(Setup { count: 5, ..Setup::of(Program::Store) });
        sleep(seconds(2));
        // Its old connections keep its log complete, so it could win.
        let faulty = members.follower();
        let leader = members.leader();
        let term = members.term(leader);
        filter_peers(&members, faulty, Rule::RejectNew, Inbound);
        sleep(seconds(7));
        assert_eq!(members.term(members.leader()), term, "a faulty follower has caused an election");
        let refusal = block_on(async {
            let target_id = members.store(faulty).status().await.unwrap().header.unwrap().member_id;
            members.store(leader).maintenance().move_leader(MoveLeaderRequest { target_id }).await.unwrap_err()
        });
        assert!(refusal.message().contains("must not lead"), "{refusal}");

        // It then hears no leader, and would be the first to campaign.
        members.kill(faulty);
        members.launch(faulty);
        sleep(seconds(2));
        members.kill(leader);
        let next = leader_among(&members, &others(&members, &[faulty, leader]), seconds(3));
        write(&members, next).unwrap();
        assert!(!members.log(faulty).contains("transferring leadership"));
    });
}

#[test]
fn its_space_alarm_is_cleared_by_the_others() {
    scenario(|| {
        let members = Members::start(Program::Store);
        for (rule, direction) in [(Rule::DropLargerThan(1_400), Inbound), (Rule::Drop, Outbound)] {
            println!("{rule:?} {direction:?}");
            let faulty = members.follower();
            let leader = members.leader();
            block_on(async {
                let member_id = members.store(faulty).status().await.unwrap().header.unwrap().member_id;
                let action = AlarmAction::Activate.into();
                let request = AlarmRequest { action, member_id, alarm: AlarmType::Nospace.into() };
                members.store(leader).maintenance().alarm(request).await.unwrap();
            });
            sleep(seconds(10));
            assert!(write(&members, leader).is_err(), "a sound member decides about its own alarm");
            filter_peers(&members, faulty, rule, direction);
            eventually(seconds(15), || write(&members, leader).map_err(|error| error.to_string()));
            heal_network();
            sleep(seconds(10));
        }
    });
}

#[test]
fn it_leads_if_no_majority_is_left_without_it() {
    scenario(|| {
        let mut members = Members::start(Program::Store);
        let faulty = members.follower();
        let leader = members.leader();
        filter_peers(&members, faulty, Rule::Drop, Inbound);
        sleep(seconds(7));
        assert_eq!(fault(&members, faulty), Some(MemberFault::Unreachable));
        members.kill(leader);
        leader_among(&members, &[faulty], seconds(6));
        write(&members, faulty).unwrap();

        members.restart(leader);
        leader_among(&members, &others(&members, &[faulty]), seconds(1));
    });
}

#[test]
fn a_slow_and_busy_leader_stays_although_a_follower_is_faulty() {
    scenario(|| {
        let members = Members::start(Program::Store);
        let leader = members.leader();
        let term = members.term(leader);
        let followers = others(&members, &[leader]);
        for follower in &followers {
            members.machine(leader).delay_to(&members.machine(*follower), Duration::from_millis(160));
        }
        members.machine(leader).stall_threads(Duration::from_millis(20));
        filter_peers(&members, followers[0], Rule::Drop, Outbound);
        for _ in 0..10 {
            write(&members, followers[1]).unwrap();
            assert_eq!(fault(&members, leader), None);
            sleep(seconds(1));
        }
        assert_eq!(members.term(leader), term);
    });
}
