//! A Commit as an etcd Txn and back: pure functions.

use bytes::Bytes;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::response_op::Response;
use tonic::Status;

use super::{Change, Condition, Outcome, PreparedGroup};

/// One group as it is. Several are nested Txns, and the outer one compares what they share.
pub(super) fn request(groups: &[PreparedGroup]) -> pb::TxnRequest {
    let shared = shared(groups);
    let nested = |group: &PreparedGroup| guarded(&own(group, &shared), group.changes.iter().map(change).collect());
    match groups {
        [group] => nested(group),
        groups => guarded(&shared, groups.iter().map(|group| op(Request::RequestTxn(nested(group)))).collect()),
    }
}

/// The conditions that each of several groups has, such as the fence and the namespace.
fn shared(groups: &[PreparedGroup]) -> Vec<&Condition> {
    let [first, others @ ..] = groups else { return Vec::new() };
    let is_shared = |condition: &&Condition| others.iter().all(|group| group.conditions.contains(condition));
    // The store limits a Txn's compares or its operations, whichever are more. So we take fewer conditions than there are groups.
    first.conditions.iter().filter(is_shared).take(others.len()).collect()
}

/// A group's other conditions.
fn own<'a>(group: &'a PreparedGroup, shared: &[&Condition]) -> Vec<&'a Condition> {
    group.conditions.iter().filter(|condition| !shared.contains(condition)).collect()
}

fn guarded(conditions: &[&Condition], success: Vec<pb::RequestOp>) -> pb::TxnRequest {
    pb::TxnRequest {
        compare: conditions.iter().copied().map(compare).collect(),
        success,
        // Keys only: the losers' values arrive through the watch cache anyway.
        failure: conditions.iter().map(|condition| op(Request::RequestRange(look(&condition.key)))).collect(),
    }
}

fn op(request: Request) -> pb::RequestOp {
    pb::RequestOp { request: Some(request) }
}

fn compare(condition: &Condition) -> pb::Compare {
    pb::Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Mod.into(),
        key: Bytes::copy_from_slice(condition.key.as_bytes()),
        target_union: Some(TargetUnion::ModRevision(condition.revision)),
        ..Default::default()
    }
}

fn change(change: &Change) -> pb::RequestOp {
    match change {
        Change::Put { key, value, lease } => op(Request::RequestPut(pb::PutRequest {
            key: Bytes::copy_from_slice(key.as_bytes()),
            value: value.clone(),
            lease: *lease,
            ..Default::default()
        })),
        Change::Delete { key } => op(Request::RequestDeleteRange(pb::DeleteRangeRequest {
            key: Bytes::copy_from_slice(key.as_bytes()),
            ..Default::default()
        })),
        Change::DeleteUnder { prefix } => op(Request::RequestDeleteRange(pb::DeleteRangeRequest {
            key: Bytes::copy_from_slice(prefix.as_bytes()),
            range_end: crate::model::keys::end_of(prefix),
            ..Default::default()
        })),
    }
}

fn look(key: &str) -> pb::RangeRequest {
    pb::RangeRequest { key: Bytes::copy_from_slice(key.as_bytes()), keys_only: true, ..Default::default() }
}

/// One outcome a group.
///
/// # Errors
/// `Internal` when the answer does not have the request's form.
pub(super) fn outcomes(groups: &[PreparedGroup], answer: pb::TxnResponse) -> Result<Vec<Outcome>, Status> {
    let revision = answer.header.as_ref().map_or(0, |header| header.revision);
    let shared = shared(groups);
    if let [group] = groups {
        return Ok(vec![outcome(group, &own(group, &shared), &answer, revision)?]);
    }
    if !answer.succeeded {
        return groups.iter().map(|group| outcome(group, &shared, &answer, revision)).collect();
    }
    if answer.responses.len() != groups.len() {
        return Err(Status::internal("the store returned a different number of group results than groups were sent"));
    }
    let answers = groups.iter().zip(&answer.responses);
    answers
        .map(|(group, answer)| match &answer.response {
            Some(Response::ResponseTxn(answer)) => outcome(group, &own(group, &shared), answer, revision),
            _ => Err(Status::internal("the store returned an unexpected response type for a group")),
        })
        .collect()
}

/// `answer` is that of the Txn which has `compared` these conditions. `revision` is the outer header's: a nested answer has an empty one.
fn outcome(
    group: &PreparedGroup,
    compared: &[&Condition],
    answer: &pb::TxnResponse,
    revision: i64,
) -> Result<Outcome, Status> {
    if answer.succeeded {
        return Ok(Outcome::Done { revision });
    }
    let mut found = Vec::new();
    for (&condition, answer) in compared.iter().zip(&answer.responses) {
        let Some(Response::ResponseRange(range)) = &answer.response else {
            return Err(Status::internal("the store returned an unexpected response type for a range request"));
        };
        let actual = range.kvs.first().map_or(0, |kv| kv.mod_revision);
        if actual != condition.revision {
            found.extend(group.conditions.iter().position(|one| one == condition).map(|index| (index, actual)));
        }
    }
    Ok(Outcome::Conflict { found, revision })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(key: &str, revision: i64) -> PreparedGroup {
        PreparedGroup {
            conditions: vec![Condition { key: key.into(), revision }],
            changes: vec![Change::Put { key: key.into(), value: Bytes::from_static(b"v"), lease: 0 }],
        }
    }

    fn header(revision: i64) -> Option<pb::ResponseHeader> {
        Some(pb::ResponseHeader { revision, ..Default::default() })
    }

    #[test]
    fn one_group_is_one_plain_txn() {
        let txn = request(&[group("/a", 0)]);
        assert_eq!((txn.compare.len(), txn.success.len(), txn.failure.len()), (1, 1, 1));
    }

    #[test]
    fn what_all_groups_depend_on_is_compared_once() {
        let condition = |key: &str| Condition { key: key.into(), revision: 7 };
        let mut groups = ["/a", "/b", "/c"].map(|key| group(key, 0));
        groups[..2].iter_mut().for_each(|group| group.conditions.push(condition("/namespace")));
        groups.iter_mut().for_each(|group| group.conditions.push(condition("/claim")));
        assert_eq!(request(&groups).compare, [compare(&condition("/claim"))]);
        let gone = pb::ResponseOp { response: Some(Response::ResponseRange(pb::RangeResponse::default())) };
        let answer = pb::TxnResponse { header: header(12), succeeded: false, responses: vec![gone] };
        let conflicts = [2, 2, 1].map(|claim| Outcome::Conflict { found: vec![(claim, 0)], revision: 12 });
        assert_eq!(outcomes(&groups, answer).expect("well-formed"), conflicts);
    }

    #[test]
    fn shared_conditions_do_not_make_a_txn_wider() {
        let conditions = ["/x", "/y", "/z"].map(|key| Condition { key: key.into(), revision: 7 });
        let txn = request(&["/a", "/b"].map(|key| PreparedGroup { conditions: conditions.to_vec(), ..group(key, 0) }));
        assert!(txn.compare.len() <= txn.success.len());
    }

    #[test]
    fn each_of_several_groups_is_nested_and_fails_alone() {
        let mut groups = [group("/a", 0), group("/b", 5)];
        groups.iter_mut().for_each(|group| group.conditions.insert(0, Condition { key: "/claim".into(), revision: 7 }));
        let txn = request(&groups);
        assert_eq!((txn.compare.len(), txn.success.len()), (1, 2));
        let looked = pb::ResponseOp {
            response: Some(Response::ResponseRange(pb::RangeResponse {
                kvs: vec![proto::mvccpb::KeyValue { mod_revision: 9, ..Default::default() }],
                ..Default::default()
            })),
        };
        let nested = |succeeded, responses| pb::ResponseOp {
            response: Some(Response::ResponseTxn(pb::TxnResponse { header: None, succeeded, responses })),
        };
        let answer = pb::TxnResponse {
            header: header(12),
            succeeded: true,
            responses: vec![nested(true, vec![]), nested(false, vec![looked])],
        };
        let outcomes = outcomes(&groups, answer).expect("well-formed");
        assert_eq!(outcomes[0], Outcome::Done { revision: 12 });
        assert_eq!(outcomes[1], Outcome::Conflict { found: vec![(1, 9)], revision: 12 });
    }
}
