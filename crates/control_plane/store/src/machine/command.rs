//! Taking a command: what each kind does to the state.

use prost::Message;
use proto::etcdserverpb as etcd;
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::raftsman_store_v1 as pb;
use proto::raftsman_store_v1::command::Action;

use super::txn::Transaction;
use super::{Disk, DiskError, Event, Failure, Machine, Outcome, Refused, Reply};
use crate::keys;

/// The result of one command before failures of the disk are told from those of the request.
type Answer = Result<(Reply, Vec<Event>), Refused>;

impl<D: Disk> Machine<D> {
    pub(super) fn run(&mut self, command: &pb::Command) -> Result<Outcome, DiskError> {
        let answer = match &command.action {
            Some(action) => self.act(action),
            None => Ok((Reply::Done, Vec::new())),
        };
        let (reply, events) = match answer {
            Ok((reply, events)) => (Ok(reply), events),
            Err(Refused::Failure(failure)) => (Err(failure), Vec::new()),
            Err(Refused::Disk(error)) => return Err(error),
        };
        Ok(Outcome { reply, events })
    }

    fn act(&mut self, action: &Action) -> Answer {
        // An older member does not know the command and skips it, so this one must skip it too.
        if since(action) > self.progress.cluster_version.max(1) {
            return Err(Failure::NotEnabled.into());
        }
        match action {
            Action::Put(request) => {
                self.refuse_growth(true)?;
                self.transaction(|txn| Ok(Reply::Put(txn.put(request)?)))
            }
            Action::DeleteRange(request) => {
                self.refuse_growth(false)?;
                self.transaction(|txn| Ok(Reply::DeleteRange(txn.delete_range(request)?)))
            }
            Action::Txn(request) => {
                self.refuse_growth(grows(request))?;
                self.transaction(|txn| Ok(Reply::Txn(txn.txn(request)?)))
            }
            Action::Compact(request) => self.compact(request),
            Action::EssentialTxn(request) => self.transaction(|txn| Ok(Reply::Txn(txn.txn(request)?))),
            Action::LeaseGrant(request) => {
                self.refuse_growth(true)?;
                self.lease_grant(request)
            }
            Action::EssentialLeaseGrant(request) => self.lease_grant(request),
            Action::LeaseRevoke(request) => self.lease_revoke(request),
            Action::LeaseCheckpoint(request) => Ok(self.lease_checkpoint(request)),
            Action::Alarm(request) => Ok(self.alarm(request)),
            Action::Found(found) => Ok(self.found(found)),
            Action::Publish(publish) => Ok((self.publish_member(publish)?, Vec::new())),
            Action::HashReport(report) => Ok(self.report(report)),
            Action::RaiseVersion(raise) => Ok(self.raise_version(raise.cluster_version)),
        }
    }

    fn refuse_growth(&self, grows: bool) -> Result<(), Failure> {
        self.shared.group.read().forbidden(grows).map_or(Ok(()), Err)
    }

    /// Runs `body` as one transaction: one revision if it changes anything, none otherwise.
    fn transaction(&mut self, body: impl FnOnce(&mut Transaction<'_, D>) -> Result<Reply, Refused>) -> Answer {
        let shared = self.shared.clone();
        let mut txn = Transaction {
            index: &mut shared.index.write(),
            leases: &mut shared.leases.write(),
            disk: &*self.disk,
            batch: &mut self.batch,
            pending: &mut self.pending,
            base: self.progress.revision,
            compacted: self.progress.compacted,
            events: Vec::new(),
        };
        let reply = body(&mut txn)?;
        self.progress.revision = txn.current();
        Ok((reply, txn.events))
    }

    fn compact(&mut self, request: &etcd::CompactionRequest) -> Answer {
        self.refuse_growth(false)?;
        if request.revision > self.progress.revision {
            return Err(Failure::FutureRevision.into());
        }
        if request.revision <= self.progress.compacted {
            return Err(Failure::Compacted.into());
        }
        self.progress.compacted = request.revision;
        Ok((Reply::Compact(etcd::CompactionResponse { header: self.header() }), Vec::new()))
    }

    fn lease_grant(&mut self, request: &etcd::LeaseGrantRequest) -> Answer {
        let mut leases = self.shared.leases.write();
        if leases.exists(request.id) {
            return Err(Failure::LeaseExists.into());
        }
        let granted_index = self.progress.applied.map_or(0, |id| id.index);
        let terms = pb::Lease { granted_ttl_seconds: request.ttl, remaining_ttl_seconds: 0, granted_index };
        self.batch.put(&keys::state::lease(request.id), terms.encode_to_vec().into());
        leases.set(request.id, terms);
        let response =
            etcd::LeaseGrantResponse { header: self.header(), id: request.id, ttl: request.ttl, error: String::new() };
        Ok((Reply::LeaseGrant(response), Vec::new()))
    }

    fn lease_revoke(&mut self, request: &pb::LeaseRevoke) -> Answer {
        self.refuse_growth(false)?;
        if !request.expired && request.ids.iter().any(|id| !self.shared.leases.read().exists(*id)) {
            return Err(Failure::LeaseNotFound.into());
        }
        let (_, events) = self.transaction(|txn| {
            for (position, id) in request.ids.iter().enumerate() {
                // A client names no grant: it ends whatever lease has the id.
                let named = request.granted.get(position);
                let is_another = |named: &u64| txn.leases.terms(*id).is_none_or(|terms| terms.granted_index != *named);
                if named.is_some_and(is_another) {
                    continue;
                }
                let Some(keys) = txn.leases.remove(*id) else { continue };
                txn.batch.delete(&keys::state::lease(*id));
                for key in keys {
                    if let Some(version) = txn.index.get(&key, txn.current()) {
                        txn.delete(&key, version);
                    }
                }
            }
            Ok(Reply::Done)
        })?;
        Ok((Reply::LeaseRevoke(etcd::LeaseRevokeResponse { header: self.header() }), events))
    }

    fn lease_checkpoint(&mut self, request: &etcd::LeaseCheckpointRequest) -> (Reply, Vec<Event>) {
        let mut leases = self.shared.leases.write();
        for checkpoint in &request.checkpoints {
            let Some(terms) = leases.terms(checkpoint.id) else { continue };
            let terms = pb::Lease { remaining_ttl_seconds: checkpoint.remaining_ttl, ..*terms };
            self.batch.put(&keys::state::lease(checkpoint.id), terms.encode_to_vec().into());
            leases.set(checkpoint.id, terms);
        }
        (Reply::Done, Vec::new())
    }

    fn alarm(&mut self, request: &etcd::AlarmRequest) -> (Reply, Vec<Event>) {
        let mut group = self.shared.group.write();
        let mut touched = Vec::new();
        match request.action() {
            // Answered without an entry of the log.
            AlarmAction::Get => {}
            AlarmAction::Activate if request.alarm() != etcd::AlarmType::None => {
                let alarm = (request.member_id, request.alarm);
                group.alarms.insert(alarm);
                self.batch.put(&keys::state::alarm(alarm.0, alarm.1), Default::default());
                touched.push(alarm);
            }
            AlarmAction::Activate => {}
            AlarmAction::Deactivate => {
                let alarm = (request.member_id, request.alarm);
                if group.alarms.remove(&alarm) {
                    self.batch.delete(&keys::state::alarm(alarm.0, alarm.1));
                    touched.push(alarm);
                }
            }
        }
        let alarms = touched.into_iter().map(|(member_id, alarm)| etcd::AlarmMember { member_id, alarm }).collect();
        (Reply::Alarm(etcd::AlarmResponse { header: self.header(), alarms }), Vec::new())
    }

    fn found(&mut self, found: &pb::Found) -> (Reply, Vec<Event>) {
        // A group is founded once; a second proposal of the same start is without effect.
        if self.progress.cluster_id == 0 {
            self.progress.cluster_id = found.cluster_id;
            self.progress.cluster_version = found.cluster_version;
            let mut group = self.shared.group.write();
            group.cluster_id = found.cluster_id;
            group.cluster_version = found.cluster_version;
        }
        (Reply::Done, Vec::new())
    }

    fn raise_version(&mut self, version: u32) -> (Reply, Vec<Event>) {
        self.progress.cluster_version = self.progress.cluster_version.max(version);
        // `snapshot save --data-dir` of release 0.1 reads this format, and not the directory's marker.
        self.progress.format = keys::format_at(self.progress.cluster_version);
        self.shared.group.write().cluster_version = self.progress.cluster_version;
        (Reply::Done, Vec::new())
    }

    fn report(&mut self, report: &pb::HashReport) -> (Reply, Vec<Event>) {
        self.batch.put(&keys::state::report(report.member_id), report.encode_to_vec().into());
        self.shared.group.write().reports.insert(report.member_id, *report);
        (Reply::Done, Vec::new())
    }

    fn header(&self) -> Option<etcd::ResponseHeader> {
        Some(etcd::ResponseHeader { revision: self.progress.revision, ..Default::default() })
    }
}

/// The cluster version from which a command is applied. A changed apply rule needs a new command here, too.
fn since(action: &Action) -> u32 {
    match action {
        Action::Put(_)
        | Action::DeleteRange(_)
        | Action::Txn(_)
        | Action::Compact(_)
        | Action::LeaseGrant(_)
        | Action::LeaseRevoke(_)
        | Action::LeaseCheckpoint(_)
        | Action::Alarm(_)
        | Action::Found(_)
        | Action::Publish(_)
        | Action::HashReport(_)
        // It ends version 1. No member of release 0.1 is left when it is proposed.
        | Action::RaiseVersion(_) => 1,
        Action::EssentialTxn(_) | Action::EssentialLeaseGrant(_) => 2,
    }
}

/// Whether a transaction can add anything, on whatever path.
fn grows(request: &etcd::TxnRequest) -> bool {
    use etcd::request_op::Request;
    request.success.iter().chain(&request.failure).any(|op| match &op.request {
        Some(Request::RequestPut(_)) => true,
        Some(Request::RequestTxn(nested)) => grows(nested),
        Some(Request::RequestRange(_) | Request::RequestDeleteRange(_)) | None => false,
    })
}
