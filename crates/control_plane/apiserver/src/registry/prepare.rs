//! From what is asked to what is stored: the decision of a write, on the state in the cache. No effects here.

use std::sync::Arc;

use api::status;
use apiserver_core::auth::Permit;
use apiserver_core::model::context::{Identity, RequestContext};
use apiserver_core::model::keys;
use apiserver_core::model::object::AnyObject;
use apiserver_core::model::resource::{Part, Resource, Target, pods};
use apiserver_core::storage::cache::CachedObject;
use apiserver_core::storage::commit::{Change, Condition};
use apiserver_core::storage::job_record::write::Attachment;
use bytes::Bytes;
use proto::core_v1::Event;

use super::admission::{Admission, Effects, Request};
use super::ask::{Ask, Effect, Sent};
use super::metadata::Proposed;
use super::{DeleteOptions, Registry, StatusError, delete, history, metadata, results};

/// A write that is ready to be sent.
pub(super) struct Prepared {
    /// First the object's own, then those of `extra` keys.
    pub conditions: Vec<Condition>,
    pub changes: Vec<Change>,
    /// These put a finalizer on the Jobs that it waits for. One is dropped if its group writes that Job anyway.
    pub holds: Vec<Change>,
    /// The object afterwards, without resourceVersion where it is to be stored.
    pub object: AnyObject,
    pub effect: Effect,
    /// What is stored, where the write changes nothing of it.
    unchanged: Option<Bytes>,
    pub warnings: Vec<String>,
    /// On a conflict this may be tried again on the newer state (where a stated resourceVersion then refuses it).
    pub retry: bool,
    /// The decision hangs on other objects: it must be taken on a cache that is as new as the store.
    pub needs_fresh: bool,
    pub slots: Vec<super::guards::Slot>,
    /// See [`super::quota::may_be_charged`].
    pub may_be_charged: bool,
    /// The record of a Job that ends, and webhook events.
    pub attachment: Attachment,
}

/// The object that is to be changed, read as far as the change needs it.
struct Before {
    cached: Arc<CachedObject>,
    object: AnyObject,
    /// The spec's bytes, where the object was read without it.
    spec: Option<Bytes>,
}

impl Before {
    fn read(cached: Arc<CachedObject>, whole: bool) -> Before {
        let (object, spec) = if whole { (cached.decode(), None) } else { cached.decode_apart() };
        Before { cached, object, spec }
    }

    /// What is stored of the object's new state.
    fn message(&self, new: &AnyObject) -> Vec<u8> {
        match &self.spec {
            Some(spec) => api::storage::join_spec(&new.encode(), spec),
            None => new.encode(),
        }
    }
}

impl Prepared {
    /// A write of `object` under the condition on its own key, with what admission has added.
    fn admitted(object: AnyObject, own: Condition, effects: Effects) -> Self {
        Prepared {
            conditions: std::iter::once(own).chain(effects.conditions).collect(),
            changes: Vec::new(),
            holds: Vec::new(),
            object,
            effect: Effect::Stored,
            unchanged: None,
            warnings: effects.warnings,
            retry: true,
            needs_fresh: effects.needs_fresh,
            slots: effects.slots,
            may_be_charged: false,
            attachment: Attachment::default(),
        }
    }

    /// Reduces the object to its identity, unless a quota or an Event's lease still needs it. The next write of a large Commit then
    /// reuses its memory while that is in the CPU's cache.
    pub(super) fn release_object(&mut self) {
        if !self.may_be_charged && self.object.downcast_ref::<Event>().is_none() {
            self.object.keep_identity();
        }
    }

    /// There is nothing to write: the object is so already.
    fn keep(&mut self, current: &CachedObject) {
        self.effect = Effect::Unchanged;
        self.unchanged = Some(current.raw().clone());
        self.object.metadata_mut().resource_version = current.revision().to_string();
    }

    /// In a group with other writes, what changes nothing is written too: its new resourceVersion is what makes a repeat of
    /// the group conflict.
    pub(super) fn write_anyway(&mut self, target: Target<'_>) {
        if let Some(message) = self.unchanged.take() {
            self.object.metadata_mut().resource_version.clear();
            self.changes.insert(0, put_message(target.resource, target.namespace, target.name, &message));
            self.effect = Effect::Stored;
        }
    }
}

impl Registry {
    /// Decides one write.
    ///
    /// # Errors
    /// The user's answer; on a cache that lags it may be premature, so the caller asks again on a fresh one.
    pub(super) fn prepare(&self, ctx: &RequestContext, ask: &Ask<'_>) -> Result<Prepared, StatusError> {
        let mut prepared = match ask {
            Ask::Create { permit, object, begun } => self.prepare_create(ctx, permit, object, *begun)?,
            Ask::Update { permit, part, modify, whole } => {
                let mut old = Before::read(self.current(ctx, permit)?, *whole);
                let mut new = modify(&old.object)?;
                if matches!(part, Part::Main | Part::Finalize | Part::EphemeralContainers) {
                    // Earlier releases stored `0.5` as it came over gRPC. Spelling it `500m` changes no immutable field.
                    old.object.normalize().map_err(status::internal_error)?;
                    new.normalize()
                        .map_err(|error| apiserver_core::model::resource::undecodable(new.kind(), &error))?;
                }
                self.prepare_update(ctx, permit.target(), *part, &old, new)?
            }
            Ask::Delete { permit, options } => self.prepare_delete(ctx, permit, options)?,
        };
        prepared.may_be_charged = super::quota::may_be_charged(&self.caches, ask, prepared.effect);
        if prepared.effect != Effect::Unchanged {
            let stored = (prepared.effect == Effect::Stored).then_some(&*prepared.object);
            prepared.changes.extend(super::cluster_ip::guard_changes(&self.caches, ask.target(), stored));
            if let Some((condition, change)) = self.counted_result(&prepared.object) {
                prepared.conditions.push(condition);
                prepared.changes.push(change);
            }
        }
        Ok(prepared)
    }

    /// The object that the permit is for, as it is in the cache.
    ///
    /// # Errors
    /// 403 for an agent whose object it is not, 404.
    pub(super) fn current(&self, ctx: &RequestContext, permit: &Permit<'_>) -> Result<Arc<CachedObject>, StatusError> {
        let target = permit.target();
        let found = self.cached(target);
        self.authorizer.require(&self.caches, &ctx.identity, permit, found.as_deref())?;
        found.ok_or_else(|| status::not_found(target.resource.info, target.name))
    }

    fn prepare_create(
        &self,
        ctx: &RequestContext,
        permit: &Permit<'_>,
        sent: &Sent,
        begun: bool,
    ) -> Result<Prepared, StatusError> {
        let target = permit.target();
        let resource = target.resource;
        let mut object = sent.copy()?;
        let proposed = Proposed::of(&object);
        let generated = metadata::for_create(&mut *object, target, ctx.now)?;
        if !begun {
            self.settle_generated_name(ctx, target, &mut object, &proposed)?;
        }
        // A controller may name the object by its uid elsewhere in the same group.
        if ctx.identity.in_group(apiserver_core::auth::CONTROL_PLANE) && uuid::Uuid::parse_str(&proposed.uid).is_ok() {
            object.metadata_mut().uid.clone_from(&proposed.uid);
        }
        let name = object.metadata().name.clone();
        let named = Target { name: &name, ..target };
        // Before its name was known an agent could only be told that it may create some.
        self.authorizer.require_name(&ctx.identity, permit, &name)?;
        let request =
            Request { registry: self, ctx, target: named, authorized_name: target.name, part: Part::Main, old: None };
        let mut admission = Admission::admit(request, &mut *object)?;
        let strategy = resource.strategy;
        strategy.prepare_create(&mut *object);
        if begun {
            strategy.keep_status(&mut *object, &*sent.copy()?);
        }
        admission.mutate(&mut *object)?;
        let errors = strategy.validate_create(&*object);
        if !errors.is_empty() {
            return Err(status::invalid(resource.info, &name, &errors));
        }
        strategy.complete_create(&mut *object);
        self.set_creator(&ctx.identity, &mut object, &proposed.creator);
        results::set_id(&mut object);
        let mut effects = admission.validate(&*object)?;
        effects.warnings.extend(strategy.warnings(&*object, None));
        let own = Condition { key: keys::object(resource, target.namespace, &name), revision: 0 };
        let mut prepared = Prepared { retry: generated, ..Prepared::admitted(object, own, effects) };
        self.with_dependencies(named, None, &mut prepared)?;
        if !generated {
            self.mark_earlier_retries(named, &mut prepared)?;
        }
        // A retry is created together with the Jobs that it waits for, and has warnings of its own.
        if !begun && let Some(job) = prepared.object.downcast_ref() {
            prepared.warnings.extend(self.deleted_dependencies(ctx, job));
        }
        prepared.changes.insert(0, put(resource, target.namespace, &name, &prepared.object));
        self.with_companions(ctx, named, &mut prepared)?;
        Ok(prepared)
    }

    fn prepare_update(
        &self,
        ctx: &RequestContext,
        target: Target<'_>,
        part: Part,
        before: &Before,
        mut new: AnyObject,
    ) -> Result<Prepared, StatusError> {
        let (resource, strategy) = (target.resource, target.resource.strategy);
        let (current, old) = (&*before.cached, &before.object);
        let seen = std::mem::take(&mut new.metadata_mut().resource_version);
        require_revision(target, current, &seen)?;
        metadata::for_update(&mut *new, &**old, target)?;
        if part == Part::Status && (seen.is_empty() || apiserver_core::auth::is_agent(&ctx.identity)) {
            // An agent reports; labels, finalizers and owners are not its to change.
            metadata::keep(&mut *new, &**old);
        }
        let changed = finalizing(&ctx.identity, resource, part);
        let request =
            Request { registry: self, ctx, target, authorized_name: target.name, part: changed, old: Some(&**old) };
        let mut admission = Admission::admit(request, &mut *new)?;
        match changed {
            Part::Main => strategy.prepare_update(&mut *new, &**old, ctx.now),
            Part::Status => strategy.prepare_status(&mut *new, &**old, ctx.now),
            Part::Finalize => strategy.prepare_finalize(&mut *new, &**old),
            Part::EphemeralContainers => super::ephemeral_containers::prepare(&mut *new, &**old),
            Part::Binding => self.check_binding(&new, ctx.now)?,
            Part::Metadata => {}
        }
        history::keep_origin(&mut new, old);
        self.limit_causes(&mut *new);
        if changed == Part::Main {
            self.note_schedule_change(&mut new, old, ctx.now);
        }
        admission.mutate(&mut *new)?;
        validate_update(target, changed, &new, old)?;
        let mut effects = admission.validate(&*new)?;
        if part == Part::Main {
            effects.warnings.extend(strategy.warnings(&*new, Some(&**old)));
        }
        delete::end_grace_if_lost(&mut *new);
        let key = keys::object(resource, target.namespace, target.name);
        let own = Condition { key: key.clone(), revision: current.revision() };
        let mut prepared = Prepared::admitted(new, own, effects);
        if part == Part::Main {
            self.with_dependencies(target, Some(&**old), &mut prepared)?;
        }
        if delete::is_due(&*prepared.object) {
            prepared.effect = Effect::Removed;
            prepared.attachment = self.attachment(old, &prepared.object, true, ctx.now);
            prepared.changes.insert(0, Change::Delete { key });
            prepared.changes.extend(events_of(target));
            return Ok(prepared);
        }
        let message = before.message(&prepared.object);
        if message == *current.raw() || changes_nothing(&ctx.identity, part, &prepared.object, old) {
            prepared.object = old.clone_box();
            prepared.keep(current);
        } else {
            prepared.attachment = self.attachment(old, &prepared.object, false, ctx.now);
            prepared.changes.insert(0, put_message(resource, target.namespace, target.name, &message));
        }
        Ok(prepared)
    }

    fn prepare_delete(
        &self,
        ctx: &RequestContext,
        permit: &Permit<'_>,
        options: &DeleteOptions,
    ) -> Result<Prepared, StatusError> {
        let target = permit.target();
        let resource = target.resource;
        let current = self.current(ctx, permit)?;
        // A retired Pod is removed or left as it is, and one that has ended has no grace period. So its spec is not needed.
        let is_retired_pod = options.retire && resource.index == pods().index && current.finished().is_some();
        let old = if is_retired_pod { current.decode_apart().0 } else { current.decode() };
        delete::require_mortal(target)?;
        delete::require(target, &*old, options)?;
        self.require_empty(target, &*old)?;
        let mut object = old.clone_box();
        let gone = delete::begin(&mut *object, resource, options, ctx.now);
        self.limit_causes(&mut *object);
        object.metadata_mut().resource_version.clear();
        let key = keys::object(resource, target.namespace, target.name);
        let own = Condition { key: key.clone(), revision: current.revision() };
        let mut prepared = Prepared::admitted(object, own, Effects::default());
        prepared.warnings = options.warnings(resource);
        if gone {
            prepared.effect = Effect::Removed;
            prepared.attachment = self.attachment(&old, &prepared.object, true, ctx.now);
            prepared.changes.push(Change::Delete { key });
            prepared.changes.extend(events_of(target));
        } else if prepared.object.encode() == *current.raw() {
            prepared.keep(&current);
        } else {
            prepared.attachment = self.attachment(&old, &prepared.object, false, ctx.now);
            prepared.changes.push(put(resource, target.namespace, target.name, &prepared.object));
        }
        if options.retire {
            self.retire(ctx, &old, &mut prepared)?;
        }
        Ok(prepared)
    }
}

fn validate_update(target: Target<'_>, changed: Part, new: &AnyObject, old: &AnyObject) -> Result<(), StatusError> {
    let errors = match changed {
        Part::Main | Part::Finalize => target.resource.strategy.validate_update(&**new, &**old),
        Part::Status => target.resource.strategy.validate_status(&**new, &**old),
        Part::EphemeralContainers => super::ephemeral_containers::validate(&**new, &**old),
        Part::Binding | Part::Metadata => Vec::new(),
    };
    if errors.is_empty() { Ok(()) } else { Err(status::invalid(target.resource.info, target.name, &errors)) }
}

/// Whether an update whose bytes differ still changes nothing. Controllers write fractions of seconds that JSON does not show.
fn changes_nothing(writer: &Identity, part: Part, new: &AnyObject, old: &AnyObject) -> bool {
    metadata::only_times(&**new, &**old)
        || (part == Part::Main && !apiserver_core::auth::is_component(writer) && same_json(new, old))
}

/// Whether two versions have the same JSON, apart from when fields were set. A trip through JSON turns an absent message
/// into an empty one (`"resources": {}`), which changes the stored bytes but not the object.
fn same_json(new: &AnyObject, old: &AnyObject) -> bool {
    let (mut new, before) = (new.clone_box(), old.metadata());
    let meta = new.metadata_mut();
    meta.resource_version.clone_from(&before.resource_version);
    for (entry, before) in meta.managed_fields.iter_mut().zip(&before.managed_fields) {
        entry.time = before.time;
    }
    new.json() == old.json()
}

/// The namespace controller ends a namespace by an ordinary update of its `spec.finalizers`; from it, that is `finalize`.
fn finalizing(identity: &Identity, resource: &Resource, part: Part) -> Part {
    let namespaces = resource.index == apiserver_core::model::strategy::namespaces().index;
    let controller = identity.in_group(apiserver_core::auth::CONTROL_PLANE);
    if part == Part::Main && namespaces && controller { Part::Finalize } else { part }
}

/// The events of a namespace that goes: nobody deletes them one by one, and its successor shall not show them.
fn events_of(target: Target<'_>) -> Option<Change> {
    use api::kind::Kind;
    let gone = target.resource.index == apiserver_core::model::strategy::namespaces().index;
    gone.then(|| Change::DeleteUnder {
        prefix: api::storage::range_prefix(api::storage::DEFAULT_PREFIX, proto::core_v1::Event::INFO, target.name),
    })
}

/// The resourceVersion that the writer saw must be the current one; empty means any.
fn require_revision(target: Target<'_>, current: &CachedObject, seen: &str) -> Result<(), StatusError> {
    if seen.is_empty() || seen == "0" || seen.parse() == Ok(current.revision()) {
        return Ok(());
    }
    if seen.parse::<i64>().is_err() {
        return Err(status::bad_request(format!("resourceVersion: Invalid value: {seen:?}")));
    }
    Err(status::conflict(target.resource.info, target.name, status::MODIFIED))
}

pub(super) fn put(resource: &Resource, namespace: &str, name: &str, object: &AnyObject) -> Change {
    put_message(resource, namespace, name, &object.encode())
}

fn put_message(resource: &Resource, namespace: &str, name: &str, message: &[u8]) -> Change {
    let info = resource.info;
    Change::Put {
        key: keys::object(resource, namespace, name),
        value: Bytes::from(api::storage::wrap(&info.api_version(), info.kind, message)),
        lease: 0,
    }
}
