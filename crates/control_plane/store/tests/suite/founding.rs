//! How a group begins, and how its members come back to it.

use store::Join;
use tokio::net::TcpListener;

use crate::harness::eventually;
use crate::harness::group::{Group, Member, copy, plan};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_members_found_one_group_and_come_back_to_it() {
    let mut group = Group::found().await;
    group[1].put("k", "1").await.unwrap();
    let members = group[0].members().await.unwrap();
    assert_eq!(members.iter().map(|member| member.name.as_str()).collect::<std::collections::BTreeSet<_>>().len(), 3);
    assert!(members.iter().all(|member| !member.is_learner && member.client_urls.len() == 1));
    let before = group[2].status().await.unwrap().header.unwrap();
    group.stop().await;
    group.start().await;
    let after = group[2].status().await.unwrap().header.unwrap();
    assert_eq!((after.cluster_id, after.member_id), (before.cluster_id, before.member_id), "the same group");
    assert_eq!(group[0].get("k").await.unwrap().as_deref(), Some("1"));
    assert_eq!(group[1].members().await.unwrap().len(), 3);
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_is_founded_only_with_the_word_of_all() {
    let mut group = Group::new().await;
    let initial = group.plan();
    let first = group[0].launch(&initial, Join::New).await;
    let second = group[1].launch(&initial, Join::New).await;
    // Two of three are a quorum, but the third may have a group already.
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;
    let (mut first, mut second) = (first, second);
    assert!(first.try_recv().is_err() && second.try_recv().is_err(), "nobody serves yet");
    group[2].start(&initial, Join::New).await;
    first.await.unwrap();
    second.await.unwrap();
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn founders_with_different_plans_refuse_each_other() {
    let (mut a, mut b) = (Member::new("a").await, Member::new("b").await);
    let other = Member::new("d").await;
    let _waits = a.launch(&plan(&[&a, &b]), Join::New).await;
    let reason = b.refused(&plan(&[&a, &b, &other]), Join::New).await;
    assert!(reason.contains("--initial-cluster differs") && reason.contains(&other.url()), "{reason}");
    let reason = a.refusal().await;
    assert!(reason.contains("--initial-cluster differs") && reason.contains(&other.url()), "{reason}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_without_its_data_is_refused_until_it_is_added_anew() {
    let mut group = Group::found().await;
    group[0].put("k", "1").await.unwrap();
    let initial = group.plan();
    let old = group[2].id().await;
    group[2].stop().await;
    group[2].wipe();
    let reason = group[2].refused(&initial, Join::New).await;
    assert!(reason.contains(&format!("c is member {old:x}")), "{reason}");
    // Nor does its URL give it the id that the lost data had.
    let reason = group[2].refused(&initial, Join::Existing).await;
    assert!(reason.contains("another data directory"), "{reason}");
    group[0].put("k", "2").await.unwrap();

    eventually(async || group[0].remove(old).await).await;
    let url = group[2].url();
    let added = eventually(async || group[1].add(&url, false).await).await;
    assert_ne!(added.id, old, "ids are never used again");
    let ready = group[2].start(&initial, Join::Existing).await;
    assert_eq!(ready.member_id, added.id);
    assert_eq!(group[2].get("k").await.unwrap().as_deref(), Some("2"));
    // As a voter: with one of the others gone, the group goes on.
    group[1].stop().await;
    group[2].writes("k").await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copied_directory_is_refused_while_the_original_runs_and_when_it_is_old() {
    let mut group = Group::found().await;
    let initial = group.plan();
    group[2].stop().await;
    let kept = tempfile::tempdir().unwrap();
    copy(&group[2].data(), &kept.path().join("data"));
    group[2].start(&initial, Join::New).await;
    for n in 0..20 {
        group[0].put("k", &n.to_string()).await.unwrap();
    }
    let mut twin = Member::new("c").await;
    copy(&kept.path().join("data"), &twin.data());
    let reason = twin.refused(&initial, Join::New).await;
    assert!(reason.contains("is already running at"), "{reason}");

    group[2].stop().await;
    std::fs::remove_dir_all(group[2].data()).unwrap();
    copy(&kept.path().join("data"), &group[2].data());
    let reason = group[2].refused(&initial, Join::New).await;
    assert!(reason.contains("older copy"), "{reason}");
    group[0].put("k", "last").await.unwrap();
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_fresh_directories_of_one_name_are_not_two_members() {
    let (mut a, b) = (Member::new("a").await, Member::new("b").await);
    let initial = plan(&[&a, &b]);
    let _waits = a.launch(&initial, Join::New).await;
    let mut twin = Member::new("a").await;
    let reason = twin.refused(&initial, Join::New).await;
    assert!(reason.contains("member a is already running at"), "{reason}");
    a.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_of_another_member_is_refused() {
    let mut group = Group::found().await;
    let initial = group.plan();
    group[1].stop().await;
    group[2].stop().await;
    let (b, c) = (group[1].data().join("log"), group[2].data().join("log"));
    std::fs::rename(&c, group[2].dir.path().join("kept")).unwrap();
    copy(&b, &c);
    let reason = group[2].refused(&initial, Join::New).await;
    assert!(reason.contains("log") && reason.contains("belongs to member"), "{reason}");
    std::fs::remove_dir_all(&c).unwrap();
    let reason = group[2].refused(&initial, Join::New).await;
    assert!(reason.contains("log") && reason.contains("is missing"), "{reason}");
    std::fs::remove_dir_all(&c).unwrap();
    std::fs::rename(group[2].dir.path().join("kept"), &c).unwrap();
    group[1].launch(&initial, Join::New).await.await.unwrap();
    group[2].start(&initial, Join::New).await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whatever_comes_to_the_peer_port_the_group_goes_on() {
    use tokio::io::AsyncWriteExt;
    let mut group = Group::found().await;
    for garbage in [&b"GET / HTTP/1.1\r\n\r\n"[..], &[0xff; 4096], b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\x00\xff\xff\xff"]
    {
        for member in group.iter() {
            let mut socket = tokio::net::TcpStream::connect(member.peer).await.unwrap();
            socket.write_all(garbage).await.unwrap();
        }
    }
    group[0].put("k", "1").await.unwrap();
    assert_eq!(group[2].get("k").await.unwrap().as_deref(), Some("1"));
    group.stop().await;
    // The ports are free again.
    drop(TcpListener::bind(group[0].peer).await.unwrap());
}
