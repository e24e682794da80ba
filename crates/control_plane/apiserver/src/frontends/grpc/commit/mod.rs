//! `CommitService/Commit`: the messages as the registry's asks, and its answers back.

mod request;

use std::sync::Arc;
use std::time::Duration;

use api::field::{Error as FieldError, Path};
use api::status::{self, StatusError};
use api::time;
use apiserver_core::auth::{everything, is_component};
use apiserver_core::model::context::RequestContext;
use apiserver_core::model::object::AnyObject;
use apiserver_core::model::omissions::{Evidence, Omissions};
use apiserver_core::model::resource::{Part, Resource, Target};
use axum::Router;
use axum::body::Body;
use bytes::Bytes;
use prost::Message;
use proto::BytesCodec;
use proto::meta_v1::MicroTime;
use proto::raftsman_v1 as pb;
use request::{CommitRequest, Op};
use tonic::server::Grpc;
use tonic::{Request, Response, Status};

use super::incoming::{schema_version, sent};
use super::{MESSAGE_MAX, context, namespace, warnings};
use crate::frontends::grpc_status::grpc;
use crate::registry::{
    Ask, Check, DeleteOptions, Fence, GroupAnswer, GroupAsk, Modify, Refused, Registry, binding_ask,
};

/// No Commit is held back for longer.
const HOLD_MAX: Duration = Duration::from_secs(20);

pub(super) fn router(registry: &Arc<Registry>) -> Router {
    let registry = registry.clone();
    let handler = move |request: axum::extract::Request| async move {
        let service = tower::service_fn(move |request| commit(registry.clone(), request));
        Grpc::new(BytesCodec).max_decoding_message_size(MESSAGE_MAX).unary(service, request).await.map(Body::new)
    };
    Router::new().route(super::methods::COMMIT, axum::routing::post(handler))
}

async fn commit(registry: Arc<Registry>, request: Request<Bytes>) -> Result<Response<Bytes>, Status> {
    let mut ctx = context(request.extensions());
    let version = schema_version(&ctx.identity, request.metadata())?;
    // gRPC prescribes INTERNAL for a message that does not parse.
    let asked = CommitRequest::decode(request.into_inner()).map_err(|error| Status::internal(error.to_string()))?;
    let dry_run = super::dry_run(&asked.dry_run)?;
    let hold = hold(&ctx, asked.not_before.as_ref()).map_err(grpc)?;
    // What is written then is as old as it will be then.
    ctx.now += hold;
    // Before authorization, so that denied groups count too.
    let operations = asked.groups.iter().map(|group| group.writes.len() + group.preconditions.len());
    crate::registry::require_commit_size(operations).map_err(grpc)?;
    let mut groups: Vec<Group> = asked.groups.into_iter().map(|group| Group::new(group, version)).collect();
    let is_routine = is_component(&ctx.identity) && ctx.identity.impersonation.is_none();
    for (_, verb, target, subresource) in groups.iter().filter(|_| !is_routine).flat_map(Group::described) {
        apiserver_core::auth::audit::pending_item(verb, target, subresource);
    }
    let mut asks = Vec::new();
    let mut refusals = Vec::new();
    for (at, group) in groups.iter_mut().enumerate() {
        match group.ask(&registry, &ctx) {
            Ok(ask) => asks.push(ask),
            Err(refused) => refusals.push((at, refused)),
        }
    }
    let mut answers = registry.commit(&ctx, &mut asks, dry_run, hold).await.map_err(grpc)?;
    for (at, refused) in refusals {
        answers.insert(at, Err(refused));
    }
    drop(asks);
    groups.iter().zip(&answers).for_each(|(group, answer)| group.audit(is_routine, answer));
    // Controllers would get the same warnings for every Pod.
    let warnings = if is_component(&ctx.identity) { Vec::new() } else { warnings_of(&groups, &answers) };
    warnings::attach(Ok(response(answers).encode_to_vec().into()), &warnings)
}

/// The warnings of all writes, each after the name of its object.
fn warnings_of(groups: &[Group], answers: &[GroupAnswer]) -> Vec<String> {
    let mut warnings = Vec::new();
    let committed = groups.iter().zip(answers).filter_map(|(group, answer)| Some((group, &answer.as_ref().ok()?.1)));
    for (omissions, done) in committed.flat_map(|(group, done)| group.omissions.iter().zip(done)) {
        let (kind, name) = (done.object.kind().kind, &done.object.metadata().name);
        warnings.extend(
            omissions.warnings().iter().chain(&done.warnings).map(|warning| format!("{kind} {name}: {warning}")),
        );
    }
    warnings
}

/// How long a Commit waits after it has been made ready. Whether the caller may have it wait is the registry's to say.
fn hold(ctx: &RequestContext, not_before: Option<&MicroTime>) -> Result<Duration, StatusError> {
    let Some(at) = not_before.and_then(time::from_micro_time) else { return Ok(Duration::ZERO) };
    // A time that has passed is no reason to wait.
    let hold = (at - ctx.now).to_std().unwrap_or_default();
    if hold > HOLD_MAX {
        return Err(status::bad_request(format!(
            "not_before must be at most {HOLD_MAX:?} in the future, but is {hold:?} ahead"
        )));
    }
    Ok(hold)
}

/// A group whose writes know their object's address, so that asks can borrow from it.
struct Group {
    writes: Vec<(Address, Option<Op>)>,
    /// The verb and subresource of each write, for the audit log.
    verbs: Vec<(&'static str, &'static str)>,
    /// One for each write.
    omissions: Vec<Omissions>,
    checks: Vec<(Address, pb::Precondition)>,
    fence: Option<pb::Fence>,
}

/// Resource, namespace and name that a write is about; `None` for a resource that is not served.
struct Address {
    resource: Option<&'static Resource>,
    asked: String,
    namespace: String,
    name: String,
}

impl Address {
    fn named(asked: &str, namespace: &str, name: &str) -> Self {
        let (plural, group) = asked.split_once('.').unwrap_or((asked, ""));
        let resource = apiserver_core::model::strategy::resources()
            .iter()
            .find(|r| r.info.resource == plural && r.info.group == group);
        let namespace = resource.map_or(namespace, |resource| namespace::of_object(resource, namespace));
        Address { resource, asked: asked.to_string(), namespace: namespace.to_string(), name: name.to_string() }
    }

    fn of(object: &request::Object) -> Self {
        let Some(resource) = object.resource() else { return Address::named("", "", "") };
        let request::Name { namespace, name } = object.name();
        let namespace = namespace::of_object(resource, &namespace).to_owned();
        Address { resource: Some(resource), asked: String::new(), namespace, name }
    }

    fn target(&self) -> Result<Target<'_>, StatusError> {
        let unknown = || status::bad_request(format!("unknown resource {}", api::field::quote(&self.asked)));
        Ok(Target { resource: self.resource.ok_or_else(unknown)?, namespace: &self.namespace, name: &self.name })
    }
}

impl Group {
    fn new(group: request::Group, schema_version: Option<u32>) -> Self {
        let write = |write: request::Write| {
            let address = match &write.op {
                Some(Op::Create(object) | Op::Update(object) | Op::UpdateStatus(object) | Op::UpdateAll(object)) => {
                    Address::of(object)
                }
                Some(Op::Bind(bind)) => Address::named("pods", &bind.namespace, &bind.name),
                Some(Op::Delete(delete)) => Address::named(&delete.resource, &delete.namespace, &delete.name),
                Some(Op::Metadata(write)) => Address::named(&write.resource, &write.namespace, &write.name),
                None => Address::named("", "", ""),
            };
            (address, write.op)
        };
        let check = |check: pb::Precondition| (Address::named(&check.resource, &check.namespace, &check.name), check);
        let verb = |write: &request::Write| match write.op {
            Some(Op::Create(_)) => ("create", ""),
            Some(Op::Update(_) | Op::Metadata(_)) | None => ("update", ""),
            Some(Op::UpdateStatus(_) | Op::UpdateAll(_)) => ("update", "status"),
            Some(Op::Bind(_)) => ("create", "binding"),
            Some(Op::Delete(_)) => ("delete", ""),
        };
        Group {
            verbs: group.writes.iter().map(verb).collect(),
            omissions: group.writes.iter().map(|_| Omissions::new(Evidence::Schema(schema_version))).collect(),
            writes: group.writes.into_iter().map(write).collect(),
            checks: group.preconditions.into_iter().map(check).collect(),
            fence: group.fence,
        }
    }

    /// The index, verb, object and subresource of each write to a known resource.
    fn described(&self) -> impl Iterator<Item = (usize, &'static str, Target<'_>, &'static str)> {
        let writes = self.writes.iter().zip(&self.verbs).enumerate();
        writes.filter_map(|(index, ((address, _), verb))| Some((index, verb.0, address.target().ok()?, verb.1)))
    }

    /// Gives each write that may have been stored its own audit event, and a rejected group one for the write at fault. Of
    /// routine writes, only denied ones and those of Secrets have one.
    fn audit(&self, is_routine: bool, answer: &GroupAnswer) {
        let error = answer.as_ref().err().map(|refused| &refused.error);
        let rejected = answer.as_ref().err().filter(|refused| refused.error.code() < 500);
        let last = self.writes.len().saturating_sub(1);
        let at_fault = rejected.map(|refused| usize::try_from(refused.index).unwrap_or(0).min(last));
        let is_denied = error.is_some_and(|error| error.code() == 403);
        for (index, verb, target, subresource) in self.described() {
            let is_wanted = !is_routine || is_denied || target.resource.info.resource == "secrets";
            if is_wanted && at_fault.is_none_or(|at_fault| at_fault == index) {
                let done = answer.as_ref().ok().and_then(|(_, done)| done.get(index));
                let name = done.map_or(target.name, |done| &done.object.metadata().name);
                apiserver_core::auth::audit::batch_item(verb, Target { name, ..target }, subresource, error);
            }
        }
    }

    /// What the group asks of the registry; refused where the caller may not do one of its writes.
    fn ask(&mut self, registry: &Registry, ctx: &RequestContext) -> Result<GroupAsk<'_>, Refused> {
        let at = |index: usize| i32::try_from(index).unwrap_or(i32::MAX);
        let mut writes = Vec::with_capacity(self.writes.len());
        for (index, (address, op)) in self.writes.iter_mut().enumerate() {
            let write = write(registry, ctx, address, op.take(), &self.omissions[index]);
            writes.push(write.map_err(|error| Refused { error, index: at(index) })?);
        }
        let mut checks = Vec::with_capacity(self.checks.len());
        for (index, (address, check)) in self.checks.iter().enumerate() {
            let permit = address.target().and_then(|target| registry.permit(ctx, "get", target, ""));
            let permit = permit.map_err(|error| Refused { error, index: at(writes.len() + index) })?;
            let (uid, resource_version) = (check.uid.clone(), check.resource_version.clone());
            checks.push(Check { permit, uid, resource_version });
        }
        let fence = self.fence.take().map(|fence| Fence { claim: fence.claim, epoch: fence.epoch });
        Ok(GroupAsk { writes, checks, fence, identities_only: true })
    }
}

fn write<'a>(
    registry: &Registry,
    ctx: &RequestContext,
    address: &'a Address,
    op: Option<Op>,
    omissions: &'a Omissions,
) -> Result<Ask<'a>, StatusError> {
    let op = op.ok_or_else(|| status::bad_request("each write must specify an operation"))?;
    let target = address.target()?;
    let (verb, target, subresource) = match &op {
        // As over REST, a create has no name, so `resourceNames` does not allow it.
        Op::Create(_) => ("create", Target { name: "", ..target }, ""),
        Op::Update(_) | Op::Metadata(_) => ("update", target, ""),
        Op::UpdateStatus(_) | Op::UpdateAll(_) => ("update", target, Part::Status.authorized_as(target.resource)),
        Op::Bind(_) => ("create", target, "binding"),
        Op::Delete(_) => ("delete", target, ""),
    };
    let permit = registry.permit(ctx, verb, target, subresource)?;
    let replace = |object: request::Object, part| -> Result<Ask<'a>, StatusError> {
        let object = sent(&ctx.identity, target.resource, object.message)?;
        let modify = move |current: &AnyObject| {
            let mut new = object.copy()?;
            new.metadata_mut().managed_fields = current.metadata().managed_fields.clone();
            omissions.restore(target.resource, part, current, new)
        };
        Ok(Ask::Update { permit, part, modify: Box::new(modify), whole: part == Part::Main })
    };
    Ok(match op {
        Op::Create(object) => {
            Ask::Create { permit, object: sent(&ctx.identity, target.resource, object.message)?, begun: false }
        }
        Op::Update(object) => replace(object, Part::Main)?,
        Op::UpdateStatus(object) | Op::UpdateAll(object) => replace(object, Part::Status)?,
        Op::Bind(bind) if bind.node.is_empty() => {
            let error = FieldError::required(&Path::new("node"), "");
            return Err(status::invalid_kind("", "Binding", &bind.name, &[error]));
        }
        Op::Bind(bind) => binding_ask(ctx, permit, bind.node, bind.uid, bind.resource_version),
        Op::Delete(delete) => {
            let options = DeleteOptions::parse(&delete.options.unwrap_or_default())?;
            Ask::Delete {
                permit,
                options: DeleteOptions {
                    // That reason restarts a queue's run time limit, so a tenant may not give it.
                    disruption: delete
                        .disruption
                        .filter(|it| it.reason != api::requeue::NODE_FAILURE || everything(&ctx.identity)),
                    disruption_causes: delete.disruption_causes,
                    retire: delete.retire,
                    ..options
                },
            }
        }
        // What a user adds is validated like any other update.
        Op::Metadata(write) if !is_component(&ctx.identity) && adds(&write) => {
            Ask::Update { permit, part: Part::Main, modify: metadata(write), whole: true }
        }
        Op::Metadata(write) => Ask::Update { permit, part: Part::Metadata, modify: metadata(write), whole: false },
    })
}

fn adds(write: &pb::MetadataWrite) -> bool {
    !(write.add_finalizers.is_empty() && write.add_owners.is_empty() && write.annotations.is_empty())
}

fn metadata<'a>(write: pb::MetadataWrite) -> Modify<'a> {
    Box::new(move |current: &AnyObject| {
        let mut object = current.clone_box();
        let meta = object.metadata_mut();
        meta.finalizers.retain(|finalizer| !write.remove_finalizers.contains(finalizer));
        for finalizer in &write.add_finalizers {
            api::meta::add_finalizer(meta, finalizer);
        }
        meta.owner_references.retain(|owner| !write.remove_owner_uids.contains(&owner.uid));
        for owner in &write.add_owners {
            if meta.owner_references.iter().all(|known| known.uid != owner.uid) {
                meta.owner_references.push(owner.clone());
            }
        }
        meta.annotations.extend(write.annotations.clone());
        if !write.uid.is_empty() {
            meta.uid = write.uid.clone();
        }
        meta.resource_version = write.resource_version.clone();
        Ok(object)
    })
}

fn response(answers: Vec<GroupAnswer>) -> pb::CommitResponse {
    let mut revision = 0;
    let groups = answers
        .into_iter()
        .map(|answer| match answer {
            Ok((at, done)) => {
                revision = revision.max(at);
                let written = done.into_iter().map(|mut done| {
                    let meta = std::mem::take(done.object.metadata_mut());
                    pb::Written {
                        namespace: meta.namespace,
                        name: meta.name,
                        uid: meta.uid,
                        resource_version: meta.resource_version,
                    }
                });
                pb::GroupResult { error: None, failed_index: 0, written: written.collect() }
            }
            Err(refused) => pb::GroupResult {
                error: Some(crate::frontends::grpc_status::embedded(refused.error)),
                failed_index: refused.index,
                written: Vec::new(),
            },
        })
        .collect();
    pb::CommitResponse { revision, groups }
}
