//! Kueue's Workloads. A request is authorized for `workloads`, and then served from the queued Jobs.

use std::sync::{Arc, LazyLock};

use api::field::{Error as FieldError, Path};
use api::meta::Object;
use api::selector::{FieldSelector, LabelSelector};
use api::status::{self, StatusError};
use api::workload::{self, FromJob, JOB_QUEUE_FIELD, QUEUE_FIELD};
use apiserver_core::auth::Permit;
use apiserver_core::model::object::AnyObject;
use apiserver_core::model::resource::{Part, Resource, Target, resource_of};
use apiserver_core::model::strategy;
use apiserver_core::storage::cache::{CachedObject, WatchEvent, WatchItem};
use axum::response::Response;
use futures::StreamExt;
use http::header::CONTENT_TYPE;
use proto::batch_v1::Job;
use proto::{kueue_v1beta1, kueue_v1beta2};

use super::patch::PatchType;
use super::path::ResourcePath;
use super::{Call, answer, body, query, watch, write};
use crate::registry::Freshness;
use crate::registry::served::Served;

/// What discovery lists.
pub const VERBS: &[&str] = &["get", "list", "patch", "watch"];

const READ_ONLY: &str = "Workloads are computed from Jobs, and only spec.active can be changed, with a merge patch or a \
                         JSON patch; create, change or delete the Job instead";

/// They have no cache, so they must not reach the registry.
static RESOURCES: LazyLock<[Resource; 2]> = LazyLock::new(|| {
    [strategy::resource::<kueue_v1beta2::Workload>(), strategy::resource::<kueue_v1beta1::Workload>()]
});

pub fn is_served(group: &str, resource: &str) -> bool {
    (group, resource) == (api::queue::GROUP, "workloads")
}

pub async fn serve(call: Call, path: &ResourcePath) -> Result<Response, StatusError> {
    match path.version.as_str() {
        _ if !path.subresource.is_empty() && call.verb != "get" => Err(read_only()),
        _ if !path.subresource.is_empty() => Err(status::no_such_resource()),
        _ if path.namespace.is_empty() && !path.name.is_empty() => Err(status::no_such_resource()),
        "v1beta2" => serve_as::<kueue_v1beta2::Workload>(call, &RESOURCES[0], path).await,
        "v1beta1" => serve_as::<kueue_v1beta1::Workload>(call, &RESOURCES[1], path).await,
        _ => Err(status::no_such_resource()),
    }
}

async fn serve_as<W: FromJob>(
    call: Call,
    resource: &'static Resource,
    path: &ResourcePath,
) -> Result<Response, StatusError> {
    let served = Served::plain(resource);
    let name = if path.name.is_empty() { call.selected.clone() } else { path.name.clone() };
    let permit = call.permit(Target { resource, namespace: &path.namespace, name: &name }, "")?;
    // A name that no Workload can have selects no Job either.
    let job_name = if name.is_empty() { "" } else { workload::job_name(&name).unwrap_or("-") };
    let permit =
        permit.for_source(Target { resource: resource_of::<Job>(), namespace: &path.namespace, name: job_name });
    match call.verb {
        "get" => get::<W>(call, served, permit, &name).await,
        "list" => list::<W>(call, served, permit).await,
        "watch" => follow::<W>(call, served, permit).await,
        "patch" if !name.is_empty() => patch::<W>(call, served, permit, &name).await,
        _ => {
            body::discard(call.body).await;
            Err(read_only())
        }
    }
}

fn read_only() -> StatusError {
    status::failure(405, "MethodNotAllowed", READ_ONLY)
}

/// The Job's Workload, if it has this name.
fn named<W: FromJob>(job: &AnyObject, name: &str) -> Result<W, StatusError> {
    let workload = job.downcast_ref::<Job>().and_then(W::of).filter(|workload| workload.name() == name);
    workload.ok_or_else(|| status::not_found(W::INFO, name))
}

/// Reports a missing Job as a missing Workload.
fn renamed<W: FromJob>(error: StatusError, name: &str) -> StatusError {
    if error.is_not_found() { status::not_found(W::INFO, name) } else { error }
}

async fn get<W: FromJob>(call: Call, served: Served, permit: Permit<'_>, name: &str) -> Result<Response, StatusError> {
    let wanted = call.wanted()?;
    let freshness = Freshness::parse(call.query.get("resourceVersion"), "")?;
    let job = call.registry().get(&call.ctx, permit, freshness).await.map_err(|error| renamed::<W>(error, name))?;
    let workload: AnyObject = Box::new(named::<W>(&job.decode(), name)?);
    Ok(answer::object(&wanted, served, 200, &workload))
}

/// The selectors of a list or watch of Workloads.
struct Selection {
    labels: Option<LabelSelector>,
    fields: FieldSelector,
    resource: &'static Resource,
}

impl Selection {
    /// Selects the Jobs by the one field that can change, so that a watch sees a Workload enter and leave.
    fn of_jobs(&self, job_name: &str) -> Result<FieldSelector, StatusError> {
        let escaped = |value: &str| value.replace('\\', r"\\").replace(',', r"\,").replace('=', r"\=");
        let mut terms = vec![format!("{JOB_QUEUE_FIELD}!=")];
        for term in self.fields.terms().iter().filter(|term| term.field == QUEUE_FIELD) {
            terms.push(format!("{JOB_QUEUE_FIELD}{}{}", if term.equal { "==" } else { "!=" }, escaped(&term.value)));
        }
        terms.extend((!job_name.is_empty()).then(|| format!("metadata.name=={}", escaped(job_name))));
        FieldSelector::parse(&terms.join(",")).map_err(|error| status::bad_request(error.to_string()))
    }

    /// The Workload of a Job, if it is selected.
    fn workload<W: FromJob>(&self, job: &CachedObject) -> Option<Arc<CachedObject>> {
        let uid = job.uid();
        let name = workload::name("job", job.name(), &uid);
        let field = |field: &str| match field {
            "metadata.name" => name.as_str(),
            "metadata.namespace" => job.namespace(),
            _ => job.field(JOB_QUEUE_FIELD),
        };
        if !self.fields.matches(field) || self.labels.as_ref().is_some_and(|it| !it.matches(&workload::labels(&uid))) {
            return None;
        }
        let mut workload = W::of(job.decode().downcast_ref()?)?;
        // A cached object keeps its version apart from its message.
        workload.metadata_mut().resource_version.clear();
        let raw = workload.encode_to_vec().into();
        CachedObject::new(self.resource, &workload.key(), raw, job.revision()).ok().map(Arc::new)
    }
}

async fn list<W: FromJob>(call: Call, served: Served, permit: Permit<'_>) -> Result<Response, StatusError> {
    let wanted = call.wanted()?;
    let mut options = query::list_options(&call.query, served.info)?;
    let (labels, fields) = (options.labels.take(), options.fields.take().unwrap_or_default());
    let selection = Selection { labels, fields, resource: served.resource };
    options.fields = Some(selection.of_jobs(permit.target().name)?);
    let mut listed = call.registry().list(&call.ctx, permit, &options).await?;
    Ok(body::work_on(listed.items.iter().map(|job| job.message_len()).sum(), || {
        listed.items = listed.items.iter().filter_map(|job| selection.workload::<W>(job)).collect();
        answer::list(&wanted, served, &listed)
    }))
}

async fn follow<W: FromJob>(call: Call, served: Served, permit: Permit<'_>) -> Result<Response, StatusError> {
    let mut options = query::watch_options(&call.query, served.info)?;
    let (labels, fields) = (options.labels.take(), options.fields.take().unwrap_or_default());
    let selection = Selection { labels, fields, resource: served.resource };
    options.fields = Some(selection.of_jobs(permit.target().name)?);
    let jobs = call.registry().watch(&call.ctx, permit, options.clone()).await?.into_stream();
    let workloads = jobs.map(move |mut item| {
        if let WatchItem::Initial(events) | WatchItem::Events { events, .. } = &mut item {
            let convert = |event: &WatchEvent| {
                Some(WatchEvent { event_type: event.event_type, object: selection.workload::<W>(&event.object)? })
            };
            *events = events.iter().filter_map(convert).collect();
        }
        item
    });
    watch::of_stream(call, served.info, Some(served), &options, Box::pin(workloads))
}

/// Applies the patch to the Workload, and the change of `spec.active` to the Job's `spec.suspend`.
async fn patch<W: FromJob>(
    call: Call,
    served: Served,
    permit: Permit<'_>,
    name: &str,
) -> Result<Response, StatusError> {
    let media_type = call.header(CONTENT_TYPE).split(';').next().unwrap_or_default().trim();
    let patch_type = PatchType::from_media_type(media_type).ok_or_else(read_only)?;
    let wanted = call.wanted()?;
    let (options, validation) = call.write_options("PatchOptions")?;
    let Call { face, ctx, body: sent, .. } = call;
    let sent = body::read(sent).await?;
    let patch = body::work_on(sent.len(), || write::parse(&sent))?;
    let modify = |current: &AnyObject| -> Result<AnyObject, StatusError> {
        let mut before = named::<W>(current, name)?;
        let shown: AnyObject = Box::new(before.clone());
        let (after, _) = body::work_on(sent.len(), || write::patched(served, patch_type, &shown, &patch, validation))?;
        let mut after: W = after.downcast().ok_or_else(read_only)?;
        let is_active = after.active_mut().take().unwrap_or(true);
        let was_active = before.active_mut().take().unwrap_or(true);
        let version =
            std::mem::replace(&mut after.metadata_mut().resource_version, before.resource_version().to_owned());
        if !version.is_empty() && version != before.resource_version() {
            return Err(status::conflict(W::INFO, name, "the object has been modified; read it again and retry"));
        }
        if !api::meta::same_content(Some(&before), Some(&after)) {
            return Err(status::invalid(W::INFO, name, &[FieldError::forbidden(&Path::new("spec"), READ_ONLY)]));
        }
        let mut job = current.downcast_ref::<Job>().cloned().ok_or_else(read_only)?;
        if is_active != was_active {
            api::suspension::set_job(&mut job, !is_active);
        }
        Ok(Box::new(job))
    };
    let written = face.registry.update(&ctx, permit, Part::Main, Box::new(modify), &options).await;
    let job = written.map_err(|error| renamed::<W>(error, name))?.object;
    let workload: AnyObject = Box::new(named::<W>(&job, name)?);
    Ok(answer::object(&wanted, served, 200, &workload))
}
