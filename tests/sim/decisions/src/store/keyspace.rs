//! etcd's data model in memory: revisions, transactions and leases. Nothing is ever compacted.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::time::Duration;

use bytes::Bytes;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::compare::{CompareResult, TargetUnion};
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::response_op::Response;
use proto::mvccpb::event::EventType;
use proto::mvccpb::{Event, KeyValue};

/// The events of one revision.
pub struct Commit {
    pub at: Duration,
    pub revision: i64,
    pub events: Vec<Event>,
}

struct Lease {
    ttl: i64,
    expires: Duration,
}

#[derive(Default)]
pub struct Keyspace {
    /// Each key's versions, oldest first. A deletion has the version 0.
    versions: BTreeMap<Bytes, Vec<KeyValue>>,
    commits: Vec<Commit>,
    /// The events of the transaction that is being applied.
    pending: Vec<Event>,
    leases: BTreeMap<i64, Lease>,
    last_lease: i64,
}

/// Whether `key` is in the range of a request.
pub fn contains(start: &Bytes, end: &Bytes, key: &Bytes) -> bool {
    if end.is_empty() { key == start } else { (start..end).contains(&key) }
}

impl Keyspace {
    /// An empty store has the revision 1.
    pub fn revision(&self) -> i64 {
        self.commits.len() as i64 + 1
    }

    pub fn header(&self) -> Option<pb::ResponseHeader> {
        Some(pb::ResponseHeader { revision: self.revision(), ..Default::default() })
    }

    pub fn commits_after(&self, revision: i64) -> &[Commit] {
        &self.commits[(revision.max(1) - 1) as usize..]
    }

    fn read(&self, start: &Bytes, end: &Bytes, revision: i64) -> Vec<&KeyValue> {
        let end = if end.is_empty() { Bound::Included(start) } else { Bound::Excluded(end.max(start)) };
        let keys = self.versions.range::<Bytes, _>((Bound::Included(start), end));
        let current = keys.filter_map(|(_, versions)| versions.iter().rfind(|kv| kv.mod_revision <= revision));
        current.filter(|kv| kv.version > 0).collect()
    }

    pub fn range(&self, request: &pb::RangeRequest) -> pb::RangeResponse {
        let revision = if request.revision > 0 { request.revision } else { i64::MAX };
        let found = self.read(&request.key, &request.range_end, revision);
        let limit = if request.limit > 0 { request.limit as usize } else { usize::MAX };
        let mut kvs = Vec::from_iter(found.iter().take(limit).filter(|_| !request.count_only).map(|&kv| kv.clone()));
        if request.keys_only {
            kvs.iter_mut().for_each(|kv| kv.value.clear());
        }
        pb::RangeResponse { header: self.header(), kvs, more: found.len() > limit, count: found.len() as i64 }
    }

    pub fn txn(&mut self, request: &pb::TxnRequest, now: Duration) -> pb::TxnResponse {
        let response = self.apply(request);
        self.commit(now);
        pb::TxnResponse { header: self.header(), ..response }
    }

    /// As in etcd, the comparisons of nested transactions see none of the writes.
    fn holds(&self, compare: &pb::Compare) -> bool {
        let absent = KeyValue::default();
        let mut found = self.read(&compare.key, &compare.range_end, self.revision());
        if found.is_empty() {
            found.push(&absent);
        }
        found.iter().all(|kv| {
            let ordering = match compare.target_union.as_ref().expect("the API server names a target") {
                TargetUnion::Version(version) => kv.version.cmp(version),
                TargetUnion::CreateRevision(revision) => kv.create_revision.cmp(revision),
                TargetUnion::ModRevision(revision) => kv.mod_revision.cmp(revision),
                TargetUnion::Value(value) => kv.value.cmp(value),
                TargetUnion::Lease(lease) => kv.lease.cmp(lease),
            };
            match compare.result() {
                CompareResult::Equal => ordering.is_eq(),
                CompareResult::NotEqual => ordering.is_ne(),
                CompareResult::Greater => ordering.is_gt(),
                CompareResult::Less => ordering.is_lt(),
            }
        })
    }

    fn apply(&mut self, request: &pb::TxnRequest) -> pb::TxnResponse {
        let succeeded = request.compare.iter().all(|compare| self.holds(compare));
        let operations = if succeeded { &request.success } else { &request.failure };
        let mut responses = Vec::new();
        for operation in operations.iter().filter_map(|operation| operation.request.as_ref()) {
            let response = match operation {
                Request::RequestRange(range) => Response::ResponseRange(self.range(range)),
                Request::RequestPut(put) => Response::ResponsePut(self.put(put)),
                Request::RequestDeleteRange(delete) => Response::ResponseDeleteRange(self.delete_range(delete)),
                Request::RequestTxn(nested) => Response::ResponseTxn(self.apply(nested)),
            };
            responses.push(pb::ResponseOp { response: Some(response) });
        }
        pb::TxnResponse { header: None, succeeded, responses }
    }

    fn put(&mut self, request: &pb::PutRequest) -> pb::PutResponse {
        let revision = self.revision() + 1;
        let previous = self.read(&request.key, &Bytes::new(), revision).pop().cloned();
        let kv = KeyValue {
            key: request.key.clone(),
            value: request.value.clone(),
            create_revision: previous.as_ref().map_or(revision, |kv| kv.create_revision),
            mod_revision: revision,
            version: previous.as_ref().map_or(1, |kv| kv.version + 1),
            lease: request.lease,
        };
        self.write(EventType::Put, kv);
        pb::PutResponse { header: None, prev_kv: previous.filter(|_| request.prev_kv) }
    }

    fn delete_range(&mut self, request: &pb::DeleteRangeRequest) -> pb::DeleteRangeResponse {
        let found = Vec::from_iter(self.read(&request.key, &request.range_end, i64::MAX).into_iter().cloned());
        found.iter().for_each(|kv| self.delete(kv.key.clone()));
        let deleted = found.len() as i64;
        pb::DeleteRangeResponse { header: None, deleted, prev_kvs: if request.prev_kv { found } else { Vec::new() } }
    }

    fn delete(&mut self, key: Bytes) {
        self.write(EventType::Delete, KeyValue { key, mod_revision: self.revision() + 1, ..Default::default() });
    }

    fn write(&mut self, kind: EventType, kv: KeyValue) {
        self.versions.entry(kv.key.clone()).or_default().push(kv.clone());
        self.pending.push(Event { r#type: kind.into(), kv: Some(kv), prev_kv: None });
    }

    fn commit(&mut self, at: Duration) {
        if !self.pending.is_empty() {
            let events = std::mem::take(&mut self.pending);
            self.commits.push(Commit { at, revision: self.revision() + 1, events });
        }
    }

    pub fn grant(&mut self, ttl: i64, now: Duration) -> i64 {
        self.last_lease += 1;
        self.leases.insert(self.last_lease, Lease { ttl, expires: now });
        self.keep_alive(self.last_lease, now);
        self.last_lease
    }

    /// Returns the lease's TTL, or 0 if it has ended.
    pub fn keep_alive(&mut self, id: i64, now: Duration) -> i64 {
        let Some(lease) = self.leases.get_mut(&id) else { return 0 };
        lease.expires = now + Duration::from_secs(lease.ttl.unsigned_abs());
        lease.ttl
    }

    pub fn leased_keys(&self, id: i64) -> Vec<Bytes> {
        let latest = self.versions.values().filter_map(|versions| versions.last());
        latest.filter(|kv| kv.lease == id).map(|kv| kv.key.clone()).collect()
    }

    pub fn revoke(&mut self, id: i64, now: Duration) {
        self.leases.remove(&id);
        self.leased_keys(id).into_iter().for_each(|key| self.delete(key));
        self.commit(now);
    }

    pub fn expire_leases(&mut self, now: Duration) {
        let expired = Vec::from_iter(self.leases.iter().filter(|(_, lease)| lease.expires <= now).map(|(id, _)| *id));
        expired.into_iter().for_each(|id| self.revoke(id, now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Writes `key` if its revision is `seen`.
    fn update(key: &'static str, seen: i64, lease: i64) -> pb::TxnRequest {
        let put = pb::PutRequest { key: key.into(), lease, ..Default::default() };
        let target_union = Some(TargetUnion::ModRevision(seen));
        pb::TxnRequest {
            compare: vec![pb::Compare { key: key.into(), target_union, ..Default::default() }],
            success: vec![pb::RequestOp { request: Some(Request::RequestPut(put)) }],
            failure: Vec::new(),
        }
    }

    fn count(keyspace: &Keyspace, revision: i64) -> i64 {
        keyspace
            .range(&pb::RangeRequest { key: "a".into(), range_end: "z".into(), revision, ..Default::default() })
            .count
    }

    #[test]
    fn a_write_under_a_stale_revision_is_refused() {
        let mut keyspace = Keyspace::default();
        let outcomes = [0, 0, 2, 2].map(|seen| keyspace.txn(&update("k", seen, 0), Duration::ZERO).succeeded);
        assert_eq!(outcomes, [true, false, true, false]);
        assert_eq!(keyspace.revision(), 3);
    }

    #[test]
    fn a_key_ends_with_its_lease_and_stays_in_the_past() {
        let mut keyspace = Keyspace::default();
        let lease = keyspace.grant(10, Duration::ZERO);
        keyspace.txn(&update("k", 0, lease), Duration::ZERO);
        keyspace.keep_alive(lease, Duration::from_secs(5));
        keyspace.expire_leases(Duration::from_secs(14));
        assert_eq!(count(&keyspace, 0), 1);
        keyspace.expire_leases(Duration::from_secs(15));
        assert_eq!([count(&keyspace, 0), count(&keyspace, 2), count(&keyspace, 1)], [0, 1, 0]);
    }
}
