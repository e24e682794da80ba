//! Adds, changes, lists, tests and removes webhooks. The RPCs are authorized in `grpc/methods.rs`.

use api::field::Errors;
use api::status::{self, StatusError, Subject};
use api::time::{Instant, to_time};
use apiserver_core::auth::audit;
use apiserver_core::model::context::RequestContext;
use apiserver_core::storage::cluster_keys::shared_cluster_key;
use apiserver_core::storage::handles::Handles;
use apiserver_core::storage::records::{self, Update};
use proto::raftsman_v1 as pb;

use super::credentials::{self, Credentials, key_of};
use super::headers::{self, Changes};
use super::outbox::{self, STATUS};
use super::queue::Status;
use super::send::Sender;
use super::settings;
use crate::webhook_event::{CONFIG, Details, Event, EventType, Webhook};

const RESOURCE: Subject<'static> = Subject { group: "raftsman.io", resource: "webhooks" };
const WEBHOOKS_MAX: usize = 16;

/// # Errors
/// 403, 409, 422, and the store's.
pub async fn create(
    handles: &Handles,
    ctx: &RequestContext,
    request: pb::CreateWebhookRequest,
) -> Result<pb::WebhookResponse, StatusError> {
    let (name, key) = (&request.name, key(&request.name)?);
    let mut webhook = Webhook {
        name: name.clone(),
        uid: uuid::Uuid::new_v4().simple().to_string(),
        created: ctx.now.timestamp(),
        created_by: apiserver_core::auth::block::responsible(&ctx.identity).to_owned(),
        ..Webhook::default()
    };
    // The limit and the choice of the key depend on the cache.
    handles.caches.consistent().await?;
    let (mut credentials, mut errors) = (Credentials::default(), Errors::new());
    settings::validate_url(&request.url, &mut errors);
    settings::validate_secret(&request.secret, &mut errors);
    settings::apply(&mut webhook.settings, &request.settings.unwrap_or_default(), &mut errors);
    let changes = Changes { set: &request.headers, ..Changes::default() };
    headers::apply(&mut credentials.headers, &[], &changes, &request.url, &mut errors);
    require_valid(name, &errors)?;
    let generated = request.secret.is_empty().then(credentials::generate_secret);
    credentials.url = request.url;
    credentials.set_secret(generated.as_ref().unwrap_or(&request.secret), webhook.created);
    credentials.store(&mut webhook, shared_cluster_key(&handles.caches).as_ref());
    let add = |old: Option<Webhook>| match old {
        Some(_) => Err(status::already_exists(RESOURCE, name)),
        None => require_room(handles, name).map(|()| (Update::Put(webhook.clone()), ())),
    };
    handles.records().update(&key, add).await?;
    Ok(pb::WebhookResponse { webhook: Some(message(webhook, None)), secret: generated.unwrap_or_default() })
}

/// # Errors
/// 404, 412 if this server cannot unseal credentials that are to be kept, 422, and the store's.
pub async fn update(
    handles: &Handles,
    ctx: &RequestContext,
    request: pb::UpdateWebhookRequest,
) -> Result<pb::WebhookResponse, StatusError> {
    let (name, key) = (&request.name, key(&request.name)?);
    let generated = request.secret.as_ref().filter(|secret| secret.is_empty()).map(|_| credentials::generate_secret());
    let (url, secret) = (request.url.as_ref(), generated.as_ref().or(request.secret.as_ref()));
    let changes = request.settings.unwrap_or_default();
    let header_changes = Changes { set: &request.headers, remove: &request.remove_headers };
    handles.caches.consistent().await?;
    let change = |old: Option<Webhook>| {
        let mut webhook = old.ok_or_else(|| status::not_found(RESOURCE, name))?;
        let mut errors = Errors::new();
        url.into_iter().for_each(|url| settings::validate_url(url, &mut errors));
        secret.into_iter().for_each(|secret| settings::validate_secret(secret, &mut errors));
        settings::apply(&mut webhook.settings, &changes, &mut errors);
        require_valid(name, &errors)?;
        let own_key = key_of(&webhook, &handles.caches);
        let opened = Credentials::open(&webhook, own_key.as_ref());
        // What is sealed stays sealed, even while some server lacks the key.
        let was_sealed = webhook.sealed && opened.is_ok();
        let mut credentials = match opened {
            Ok(credentials) => credentials,
            Err(_) if url.is_some() && secret.is_some() => Credentials::default(),
            Err(error) => return Err(status::failure(412, "PreconditionFailed", error.to_string())),
        };
        if let Some(url) = url {
            if !headers::is_same_origin(&credentials.url, url) {
                credentials.headers.clear();
            }
            credentials.url.clone_from(url);
        }
        headers::apply(&mut credentials.headers, &webhook.header_names, &header_changes, &credentials.url, &mut errors);
        require_valid(name, &errors)?;
        if let Some(secret) = secret {
            credentials.set_secret(secret, ctx.now.timestamp());
        }
        let cluster_key = if was_sealed { own_key } else { shared_cluster_key(&handles.caches) };
        credentials.store(&mut webhook, cluster_key.as_ref());
        Ok((Update::Put(webhook.clone()), webhook))
    };
    let webhook = handles.records().update(&key, change).await?;
    Ok(pb::WebhookResponse { webhook: Some(message(webhook, None)), secret: generated.unwrap_or_default() })
}

/// # Errors
/// The store's.
pub async fn list(handles: &Handles) -> Result<Vec<pb::Webhook>, StatusError> {
    let webhooks = handles.records().list::<Webhook>(CONFIG).await?;
    let mut statuses = outbox::read_all::<Status>(handles, STATUS).await?;
    let with_status = |record: records::Record<Webhook>| {
        let status = statuses.remove(&record.value.uid).unwrap_or_default();
        message(record.value, Some(status_message(status, record.revision)))
    };
    Ok(webhooks.into_iter().map(with_status).collect())
}

/// The delivering server then discards the webhook's backlog.
///
/// # Errors
/// 404, 422, and the store's.
pub async fn delete(handles: &Handles, name: &str) -> Result<pb::DeleteWebhookResponse, StatusError> {
    let key = key(name)?;
    let statuses = outbox::read_all::<Status>(handles, STATUS).await?;
    let remove = |old: Option<Webhook>| Ok((Update::Delete, old.ok_or_else(|| status::not_found(RESOURCE, name))?.uid));
    let uid = handles.records().update(&key, remove).await?;
    Ok(pb::DeleteWebhookResponse { discarded: statuses.get(&uid).map_or(0, |status| status.backlog) })
}

/// Sends one event from this server, past the outbox.
///
/// # Errors
/// 404, 422, and the store's. A failed delivery is no error.
pub async fn test(handles: &Handles, name: &str) -> Result<pb::TestWebhookResponse, StatusError> {
    let found = handles.records().get::<Webhook>(&key(name)?).await?;
    let records::Record { value: webhook, revision, .. } = found.ok_or_else(|| status::not_found(RESOURCE, name))?;
    let statuses = outbox::read_all::<Status>(handles, STATUS).await?;
    let stopped = statuses.get(&webhook.uid).is_some_and(|status| status.is_stopped(revision));
    let message = format!("The webhook {name} works.");
    let data = Details { reason: "Test".to_owned(), message, ..Details::default() };
    let event = Event::new(EventType::Test, &[&uuid::Uuid::new_v4().to_string()], handles.now(), data);
    let sent = match Sender::new(&webhook, key_of(&webhook, &handles.caches).as_ref()).await {
        Ok(sender) => sender.send(&event, handles.now()).await,
        Err(failure) => Err(failure),
    };
    Ok(pb::TestWebhookResponse {
        id: event.id,
        error: sent.err().map(|failure| failure.message).unwrap_or_default(),
        stopped,
    })
}

/// The store key for a valid name, which is also noted for the audit log.
fn key(name: &str) -> Result<String, StatusError> {
    let mut errors = Errors::new();
    settings::validate_name(name, &mut errors);
    require_valid("", &errors)?;
    audit::name(name);
    Ok(format!("{CONFIG}{name}"))
}

fn require_valid(name: &str, errors: &Errors) -> Result<(), StatusError> {
    if errors.is_empty() { Ok(()) } else { Err(status::invalid_kind(RESOURCE.group, "Webhook", name, errors)) }
}

fn require_room(handles: &Handles, name: &str) -> Result<(), StatusError> {
    if handles.caches.side.values(CONFIG).len() < WEBHOOKS_MAX {
        return Ok(());
    }
    let cause = format!(
        "the cluster has {WEBHOOKS_MAX} webhooks, which is the limit; remove one with `raftsman webhook remove`"
    );
    Err(status::forbidden(RESOURCE, name, &cause))
}

fn time(seconds: i64) -> Option<proto::meta_v1::Time> {
    Instant::from_timestamp(seconds, 0).map(to_time)
}

fn message(webhook: Webhook, status: Option<pb::WebhookStatus>) -> pb::Webhook {
    pb::Webhook {
        name: webhook.name,
        settings: Some(settings::message(webhook.settings)),
        created: time(webhook.created),
        created_by: webhook.created_by,
        sealed: webhook.sealed,
        status,
        header_names: webhook.header_names,
    }
}

/// `revision` is the webhook's.
fn status_message(status: Status, revision: i64) -> pb::WebhookStatus {
    pb::WebhookStatus {
        stopped: status.is_stopped(revision),
        backlog: status.backlog,
        oldest: status.oldest.and_then(time),
        delivered: status.delivered,
        last_delivery: status.last_delivery.and_then(time),
        last_error: status.last_error,
        last_error_time: status.last_error_time.and_then(time),
        dropped: status.dropped,
    }
}
