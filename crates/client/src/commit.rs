//! Commit: how controllers, scheduler and agents write. They send groups of writes. Of each group all is stored or nothing, and
//! groups that are sent together are stored in one revision.
//!
//! ```text
//!  groups           Commits
//!  g1 [ 40 ops] \
//!  g2 [399 ops]  >  CommitRequest { g1 g2 g3 }     at most 100 groups and 1 MiB; the API server makes one transaction of
//!  g3 [  3 ops] /                                  them, or several where its store takes less at once
//!  g4 [399 ops] --  CommitRequest { g4 .. }
//! ```
//!
//! A group is never split. The answers come back in the order of the groups that were given.

use prost::Message;
use proto::core_v1::Pod;
use proto::meta_v1::{DeleteOptions, ObjectMeta, OwnerReference, Preconditions, Status};
use proto::raftsman_v1::write::Op;
use proto::raftsman_v1::{self as wire, CommitRequest, MetadataWrite};
pub use proto::raftsman_v1::{Disruption, Fence};

use api::kind::{Kind, KindInfo};
use api::time::{Instant, to_micro_time};
use futures::StreamExt;

use crate::client::Client;
use crate::error::Error;
use crate::object::Storable;
use crate::wire::{CommitResponse, GroupEnd};

/// Writes and preconditions of one group together. An API server whose store is a stock etcd refuses more than
/// [`GROUP_OPS_ETCD`] with 413.
pub const GROUP_OPS_MAX: usize = 400;
/// What every API server takes in one group.
pub const GROUP_OPS_ETCD: usize = 99;
/// Groups of one Commit.
pub const COMMIT_GROUPS_MAX: usize = 100;
/// Bytes of one Commit, as encoded; a single write may be larger.
pub const COMMIT_BYTES_MAX: usize = 1 << 20;
/// So many Commits of one call wait for their time at the server together.
const HELD_AT_ONCE: usize = 100;

/// One write of one object. Its precondition is the resourceVersion in the object's metadata, where there is one.
#[derive(Clone, Debug, PartialEq)]
pub struct Write {
    kind: &'static KindInfo,
    op: Op,
}

impl Write {
    pub fn create<K: Storable>(object: K) -> Write {
        Write { kind: K::INFO, op: Op::Create(object.into_object()) }
    }

    /// Everything but the status.
    pub fn update<K: Storable>(object: K) -> Write {
        Write { kind: K::INFO, op: Op::Update(object.into_object()) }
    }

    /// The status.
    pub fn update_status<K: Storable>(object: K) -> Write {
        Write { kind: K::INFO, op: Op::UpdateStatus(object.into_object()) }
    }

    /// Deletes by name; preconditions lie in the options.
    pub fn delete(kind: &'static KindInfo, namespace: &str, name: &str, options: DeleteOptions) -> Write {
        let delete = wire::Delete {
            disruption_causes: Vec::new(),
            retire: false,
            resource: kind.group_resource(),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            options: Some(options),
            disruption: None,
        };
        Write { kind, op: Op::Delete(delete) }
    }

    /// Retires a finished Pod or Job, if it is as it was seen. Control plane only.
    pub fn retire(kind: &'static KindInfo, seen: &ObjectMeta) -> Write {
        let (uid, resource_version) = (Some(seen.uid.clone()), Some(seen.resource_version.clone()));
        let options = DeleteOptions {
            preconditions: Some(Preconditions { uid, resource_version }),
            propagation_policy: Some("Background".to_owned()),
            ..Default::default()
        };
        let mut write = Self::delete(kind, &seen.namespace, &seen.name, options);
        if let Op::Delete(delete) = &mut write.op {
            delete.retire = true;
        }
        write
    }

    /// A deletion of a Pod that has to go for no fault of its own: its condition `DisruptionTarget` says why. A Job
    /// that is deleted with the reason `Replaced` gets that verdict.
    #[must_use]
    pub fn because(mut self, reason: &str, message: &str) -> Write {
        if let Op::Delete(delete) = &mut self.op {
            delete.disruption = Some(Disruption { reason: reason.to_owned(), message: message.to_owned() });
        }
        self
    }

    /// Like [`Write::because`], with typed causes.
    #[must_use]
    pub fn diagnosed(mut self, reason: &str, why: &api::cause::Diagnosis) -> Write {
        if let Op::Delete(delete) = &mut self.op {
            delete.disruption_causes = why.stored();
        }
        self.because(reason, &why.message)
    }

    /// Removes a finalizer without sending the object. Of the metadata, namespace, name, uid and resourceVersion are used.
    pub fn release(kind: &'static KindInfo, seen: &ObjectMeta, finalizer: &str) -> Write {
        Self::metadata(
            kind,
            seen,
            MetadataWrite { remove_finalizers: vec![finalizer.to_owned()], ..Default::default() },
        )
    }

    /// Makes a change of metadata, such as [`Write::release`], also set an annotation.
    #[must_use]
    pub fn annotated(mut self, key: &str, value: &str) -> Write {
        if let Op::Metadata(write) = &mut self.op {
            write.annotations.insert(key.to_owned(), value.to_owned());
        }
        self
    }

    /// Removes the owner references with these uids, without sending the object.
    pub fn disown(kind: &'static KindInfo, seen: &ObjectMeta, owner_uids: Vec<String>) -> Write {
        Self::metadata(kind, seen, MetadataWrite { remove_owner_uids: owner_uids, ..Default::default() })
    }

    /// Gives the object an owner and a finalizer, without sending it.
    pub fn adopt(kind: &'static KindInfo, seen: &ObjectMeta, owner: OwnerReference, finalizer: &str) -> Write {
        let add_finalizers = vec![finalizer.to_owned()];
        Self::metadata(kind, seen, MetadataWrite { add_owners: vec![owner], add_finalizers, ..Default::default() })
    }

    /// Takes both away again.
    pub fn let_go(kind: &'static KindInfo, seen: &ObjectMeta, owner_uid: &str, finalizer: &str) -> Write {
        let (remove_owner_uids, remove_finalizers) = (vec![owner_uid.to_owned()], vec![finalizer.to_owned()]);
        Self::metadata(kind, seen, MetadataWrite { remove_owner_uids, remove_finalizers, ..Default::default() })
    }

    /// Sets an annotation without sending the object.
    pub fn annotate(kind: &'static KindInfo, seen: &ObjectMeta, key: &str, value: &str) -> Write {
        let annotations = [(key.to_owned(), value.to_owned())].into();
        Self::metadata(kind, seen, MetadataWrite { annotations, ..Default::default() })
    }

    fn metadata(kind: &'static KindInfo, seen: &ObjectMeta, change: MetadataWrite) -> Write {
        let write = MetadataWrite {
            resource: kind.group_resource(),
            namespace: seen.namespace.clone(),
            name: seen.name.clone(),
            uid: seen.uid.clone(),
            resource_version: seen.resource_version.clone(),
            ..change
        };
        Write { kind, op: Op::Metadata(write) }
    }

    /// Assigns a Pod to a node, once. Of the metadata, namespace, name, uid and resourceVersion are used.
    pub fn bind(pod: &ObjectMeta, node: &str) -> Write {
        let bind = wire::Bind {
            namespace: pod.namespace.clone(),
            name: pod.name.clone(),
            uid: pod.uid.clone(),
            resource_version: pod.resource_version.clone(),
            node: node.to_owned(),
        };
        Write { kind: Pod::INFO, op: Op::Bind(bind) }
    }

    /// The kind that is written.
    pub fn kind(&self) -> &'static KindInfo {
        self.kind
    }

    /// The namespace and name of the object that is written.
    pub fn target(&self) -> (&str, &str) {
        match &self.op {
            Op::Create(object) | Op::Update(object) | Op::UpdateStatus(object) | Op::UpdateAll(object) => {
                crate::object::metadata(object).map_or(("", ""), |meta| (&meta.namespace, &meta.name))
            }
            Op::Bind(bind) => (&bind.namespace, &bind.name),
            Op::Delete(delete) => (&delete.namespace, &delete.name),
            Op::Metadata(write) => (&write.namespace, &write.name),
        }
    }

    /// Whether it makes a new object.
    pub fn is_create(&self) -> bool {
        matches!(self.op, Op::Create(_))
    }

    /// Bytes that it takes in a Commit.
    pub fn encoded_len(&self) -> usize {
        self.op.encoded_len()
    }

    /// What is written.
    pub fn op(&self) -> &Op {
        &self.op
    }
}

/// A condition on an object that the group does not write.
#[derive(Clone, Debug, PartialEq)]
pub struct Precondition(wire::Precondition);

impl Precondition {
    /// The object is as it was seen (uid and resourceVersion, those that are given).
    pub fn seen(kind: &KindInfo, seen: &ObjectMeta) -> Precondition {
        Precondition(wire::Precondition {
            resource: kind.group_resource(),
            namespace: seen.namespace.clone(),
            name: seen.name.clone(),
            uid: seen.uid.clone(),
            resource_version: seen.resource_version.clone(),
        })
    }

    /// There is no object of that name.
    pub fn absent(kind: &KindInfo, namespace: &str, name: &str) -> Precondition {
        Precondition(wire::Precondition {
            resource: kind.group_resource(),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            ..Default::default()
        })
    }
}

/// Writes that happen together or not at all.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Group {
    pub writes: Vec<Write>,
    pub preconditions: Vec<Precondition>,
    /// The leader's claim; the store refuses the group when it is no longer held.
    pub fence: Option<Fence>,
}

/// What became of one group.
#[derive(Clone, Debug)]
pub enum GroupResult {
    /// All writes are stored, at this revision.
    Committed { revision: i64 },
    /// Nothing of it is stored. `failed` is the index of the write, or of the precondition after the writes, at fault.
    Refused { status: Box<Status>, failed: Option<usize> },
    /// The answer was lost: look again.
    Unknown { error: String },
}

impl GroupResult {
    /// Somebody else wrote first: look again.
    pub fn is_conflict(&self) -> bool {
        matches!(self, GroupResult::Refused { status, .. }
            if matches!(status.reason.as_str(), "Conflict" | "AlreadyExists" | "NotFound"))
    }

    /// The index of the write or precondition that the API rejected. `None` also if the group failed as a whole, for example
    /// because it is too large or the store is full: the server then reports index 0.
    pub fn culprit(&self) -> Option<usize> {
        match self {
            GroupResult::Refused { status, failed } if matches!(status.code, 400 | 403..=405 | 409 | 422) => *failed,
            _ => None,
        }
    }
}

pub(crate) const PATH: &str = "/raftsman.v1.CommitService/Commit";

impl Client {
    /// Commits the groups, in as few Commits as the limits allow, and answers for each of them, in order.
    ///
    /// Fails as a whole only when a group breaks a limit; when a server can't be reached its groups are
    /// [`GroupResult::Unknown`].
    pub async fn commit(&self, groups: Vec<Group>) -> Result<Vec<GroupResult>, Error> {
        self.commit_at(groups, None).await
    }

    /// The same, but the server only makes the groups ready now, and writes them when it is `at`. That is at most twenty seconds ahead.
    pub async fn commit_at(&self, groups: Vec<Group>, at: Option<Instant>) -> Result<Vec<GroupResult>, Error> {
        let groups: Vec<wire::Group> = groups.into_iter().map(encode).collect::<Result<_, _>>()?;
        let commits = split(groups).into_iter().map(|groups| self.commit_once(groups, at));
        // One after the other, unless all wait for the same time.
        let at_once = if at.is_some() { HELD_AT_ONCE } else { 1 };
        let results: Vec<Vec<GroupResult>> = futures::stream::iter(commits).buffered(at_once).collect().await;
        Ok(results.concat())
    }

    async fn commit_once(&self, groups: Vec<wire::Group>, at: Option<Instant>) -> Vec<GroupResult> {
        let count = groups.len();
        let all = |result: GroupResult| vec![result; count];
        let path = http::uri::PathAndQuery::from_static(PATH);
        let server = self.server();
        let fence = groups.first().and_then(|group| group.fence.clone());
        match self
            .call::<_, CommitResponse>(
                path,
                CommitRequest { groups, not_before: at.map(to_micro_time), ..Default::default() },
            )
            .await
        {
            Ok(answer) if answer.groups.len() == count => {
                if answer.groups.iter().any(|group| group.error.as_ref().is_some_and(is_stores_fault)) {
                    self.move_on(&server);
                }
                if let Some(Fence { claim, epoch }) = fence.filter(|_| answer.revision > 0) {
                    tracing::debug!(lock = %claim, epoch, revision = answer.revision, "wrote as leader");
                }
                answer.groups.into_iter().map(|result| decode(result, answer.revision)).collect()
            }
            Ok(answer) => {
                let error = format!("sent {count} groups, but received {} results", answer.groups.len());
                all(GroupResult::Unknown { error })
            }
            Err(Error::Api { status }) if !is_stores_fault(&status) => {
                all(GroupResult::Refused { status, failed: None })
            }
            Err(error) => all(GroupResult::Unknown { error: error.to_string() }),
        }
    }
}

fn encode(group: Group) -> Result<wire::Group, Error> {
    let ops = group.writes.len() + group.preconditions.len();
    if ops > GROUP_OPS_MAX {
        return Err(Error::Limit(format!("a group has {ops} writes and preconditions; the limit is {GROUP_OPS_MAX}")));
    }
    Ok(wire::Group {
        writes: group.writes.into_iter().map(|write| wire::Write { op: Some(write.op) }).collect(),
        preconditions: group.preconditions.into_iter().map(|precondition| precondition.0).collect(),
        fence: group.fence,
    })
}

fn decode(result: GroupEnd, revision: i64) -> GroupResult {
    match result.error {
        None => GroupResult::Committed { revision },
        Some(status) if is_stores_fault(&status) => GroupResult::Unknown { error: status.message },
        Some(status) => {
            GroupResult::Refused { status: Box::new(status), failed: usize::try_from(result.failed_index).ok() }
        }
    }
}

/// The API server got no answer from the store, which may have stored the writes all the same.
pub(crate) fn is_stores_fault(status: &Status) -> bool {
    matches!(status.code, 503 | 504)
}

/// Cuts a list of groups into Commits, each within the limits, keeping the order.
fn split(groups: Vec<wire::Group>) -> Vec<Vec<wire::Group>> {
    let mut commits: Vec<Vec<wire::Group>> = Vec::new();
    let mut bytes = 0;
    for group in groups {
        let size = group.encoded_len();
        match commits.last_mut() {
            Some(commit) if commit.len() < COMMIT_GROUPS_MAX && bytes + size <= COMMIT_BYTES_MAX => {
                commit.push(group);
                bytes += size;
            }
            _ => {
                commits.push(vec![group]);
                bytes = size;
            }
        }
    }
    commits
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn group(bytes: usize) -> wire::Group {
        let annotations = BTreeMap::from([("a".to_owned(), "x".repeat(bytes))]);
        let write = MetadataWrite { annotations, ..Default::default() };
        wire::Group { writes: vec![wire::Write { op: Some(Op::Metadata(write)) }], ..Default::default() }
    }

    fn sizes(commits: &[Vec<wire::Group>]) -> Vec<usize> {
        commits.iter().map(Vec::len).collect()
    }

    #[test]
    fn splits_by_count_and_by_bytes() {
        assert_eq!(sizes(&split((0..230).map(|_| group(1)).collect())), [100, 100, 30]);
        assert_eq!(sizes(&split((0..5).map(|_| group(400_000)).collect())), [2, 2, 1]);
        assert_eq!(sizes(&split(vec![group(1), group(3_000_000), group(1)])), [1, 1, 1]);
        assert!(split(Vec::new()).is_empty());
    }

    #[test]
    fn an_answer_that_the_store_did_not_give_is_none() {
        let failed = |code| {
            let status = Status { code, message: "etcdserver: leader changed".into(), ..Default::default() };
            decode(GroupEnd { error: Some(status), ..Default::default() }, 0)
        };
        assert!(matches!(failed(503), GroupResult::Unknown { .. }));
        assert!(matches!(failed(504), GroupResult::Unknown { .. }));
        assert!(matches!(failed(409), GroupResult::Refused { .. }));
    }

    #[test]
    fn refuses_a_group_that_cannot_be_atomic() {
        let meta = ObjectMeta::default();
        let writes = (0..401).map(|_| Write::release(Pod::INFO, &meta, "x")).collect();
        let error = encode(Group { writes, ..Default::default() }).unwrap_err().to_string();
        assert!(error.contains("401 writes"), "{error}");
    }
}
