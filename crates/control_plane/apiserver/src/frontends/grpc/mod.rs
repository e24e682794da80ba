//! The gRPC face: one service a kind, and the few that are about more than one object. It contains no rule.

mod agent;
mod certificate;
mod cluster;
mod commit;
mod compression;
mod credential;
mod election;
mod encryption;
mod explain;
mod files;
mod follow;
mod health;
mod history;
mod incoming;
mod join;
mod key;
mod kinds;
mod log_archive;
mod manifest;
mod messages;
pub(crate) mod methods;
mod namespace;
mod network_view;
mod output;
mod pod_files;
pub(crate) mod progress;
mod queue;
mod review;
mod runs;
mod tasks;
mod unbuffered;
mod unknown;
mod usage;
mod user;
mod warnings;
mod watch;
mod webhook;

use std::sync::Arc;

use apiserver_core::model::context::{Identity, RequestContext};
use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::middleware::Next;
use chrono::Utc;
use http::Request;
use proto::raftsman_v1::agent_service_server::AgentServiceServer;
use proto::raftsman_v1::certificate_service_server::CertificateServiceServer;
use proto::raftsman_v1::cluster_service_server::ClusterServiceServer;
use proto::raftsman_v1::credential_service_server::CredentialServiceServer;
use proto::raftsman_v1::election_service_server::ElectionServiceServer;
use proto::raftsman_v1::encryption_service_server::EncryptionServiceServer;
use proto::raftsman_v1::history_service_server::HistoryServiceServer;
use proto::raftsman_v1::key_service_server::KeyServiceServer;
use proto::raftsman_v1::manifest_service_server::ManifestServiceServer;
use proto::raftsman_v1::output_service_server::OutputServiceServer;
use proto::raftsman_v1::review_service_server::ReviewServiceServer;
use proto::raftsman_v1::status_service_server::StatusServiceServer;
use proto::raftsman_v1::usage_service_server::UsageServiceServer;
use proto::raftsman_v1::user_service_server::UserServiceServer;
use proto::raftsman_v1::watch_service_server::WatchServiceServer;
use tonic::Status;
use tonic::service::Routes;
use tonic_health::pb::health_server::HealthServer;

use crate::frontends::backends::Backends;
use crate::frontends::grpc_status::{self, grpc};
use crate::registry::{Registry, WriteOptions};
use crate::services::certificates::{self, Manager};
use crate::services::credentials::Credentials;
use crate::services::explain::Explainer;
use crate::services::join::Joins;
use crate::services::tasks::Tasks;

/// Bytes of a question about the services. Everybody may ask, and the answer repeats it.
const QUESTION: usize = 4096;
/// Bytes of a request for a review or a user token.
const SMALL_MAX: usize = 64 << 10;
/// Bytes of the largest message that stock clients accept, and that this server accepts.
const MESSAGE_MAX: usize = 4 << 20;
/// Bytes of objects in one message. The rest is for what surrounds them.
const OBJECTS_MAX: usize = MESSAGE_MAX - (16 << 10);

const MANAGEMENT: [&str; 12] = [
    "Certificate",
    "Cluster",
    "Credential",
    "Encryption",
    "Join",
    "JoinToken",
    "Key",
    "Member",
    "Review",
    "Status",
    "User",
    "Webhook",
];

/// All gRPC services as routes of the API port.
///
/// # Errors
/// When the descriptors of reflection are damaged, which is a fault of the build.
pub(crate) fn router(backends: &Backends) -> Result<Router, tonic_reflection::server::Error> {
    let Backends { registry, log_archive: archive, .. } = backends;
    let health = HealthServer::new(health::Service::new(registry.clone(), services(registry)));
    let routes = Routes::new(health.max_decoding_message_size(QUESTION))
        .add_service(reflection(registry).build_v1()?.max_decoding_message_size(QUESTION))
        .add_service(reflection(registry).build_v1alpha()?.max_decoding_message_size(QUESTION))
        .add_service(ElectionServiceServer::new(election::Service::new(registry)))
        .add_service(WatchServiceServer::new(progress::Service(registry.clone())))
        .add_service(
            ManifestServiceServer::new(manifest::Service(registry.clone())).max_decoding_message_size(MESSAGE_MAX),
        )
        .add_service(HistoryServiceServer::new(history::Service(registry.clone())).max_decoding_message_size(QUESTION))
        .add_service(queue::server(registry))
        .add_service(pod_files::server(registry))
        .add_service(UsageServiceServer::new(usage::Service(registry.clone())).max_decoding_message_size(MESSAGE_MAX))
        .add_service(OutputServiceServer::new(output::Service(registry.clone())))
        .add_service(AgentServiceServer::new(agent::Service(registry.clone())).max_decoding_message_size(MESSAGE_MAX));
    let routes = add_management(routes, backends);
    let task_tables = Tasks::new(registry.clone(), archive.clone(), backends.files.clone());
    let router = routes
        .into_axum_router()
        .reset_fallback()
        .merge(kinds::router(registry))
        .merge(commit::router(registry))
        .merge(network_view::router(backends))
        .merge(log_archive::router(archive))
        .merge(files::router(&backends.files))
        .merge(tasks::router(task_tables.clone()))
        .merge(explain::router(Explainer::new(registry.clone(), archive.clone(), task_tables)));
    Ok(router.layer(axum::middleware::from_fn_with_state(registry.clone(), enter)))
}

/// Adds the services for servers, credentials and keys.
fn add_management(routes: Routes, backends: &Backends) -> Routes {
    let Backends { registry, authenticator, certificates, api_servers, .. } = backends;
    let manager = Manager { registry: registry.clone(), state: certificates.clone() };
    let credentials = credential::Service(Credentials::new(registry, authenticator));
    let users = user::Service(registry.clone(), Credentials::new(registry, authenticator));
    let routes = routes
        .add_service(CredentialServiceServer::new(credentials).max_decoding_message_size(QUESTION))
        .add_service(KeyServiceServer::new(key::Service(manager.clone())).max_decoding_message_size(QUESTION))
        .add_service(
            CertificateServiceServer::new(certificate::Service(manager))
                .max_decoding_message_size(certificates::REQUEST_MAX),
        )
        .add_service(
            ClusterServiceServer::new(cluster::Service(registry.clone(), api_servers.clone()))
                .max_decoding_message_size(QUESTION),
        )
        .add_service(
            EncryptionServiceServer::new(encryption::Service(registry.clone())).max_decoding_message_size(QUESTION),
        )
        .add_service(
            ReviewServiceServer::new(review::Service(registry.clone(), authenticator.clone()))
                .max_decoding_message_size(SMALL_MAX),
        )
        .add_service(
            StatusServiceServer::new(encryption::Service(registry.clone())).max_decoding_message_size(QUESTION),
        )
        .add_service(UserServiceServer::new(users).max_decoding_message_size(SMALL_MAX));
    join::add_to(routes.add_service(webhook::server(registry)), Joins::new(registry.clone(), certificates.clone()))
}

/// Sends away who may not call this method at all, before the call's message is read.
async fn enter(State(registry): State<Arc<Registry>>, request: Request<Body>, next: Next) -> http::Response<Body> {
    let (mut parts, body) = request.into_parts();
    match methods::enter(&registry, &parts) {
        Ok(ctx) => {
            parts.extensions.insert(ctx);
            // Health and reflection are open to everybody.
            let limit = if parts.uri.path().starts_with("/grpc.") { QUESTION } else { MESSAGE_MAX };
            let body = compression::decompressed(&mut parts.headers, body, limit);
            let mut response = unbuffered::attach(next.run(Request::from_parts(parts, body)).await);
            if let Some(now) = registry.committer.storage().told_time() {
                response.headers_mut().insert(proto::TIME_HEADER, now.timestamp_micros().into());
            }
            grpc_status::correct_too_large(response, limit)
        }
        Err(error) => grpc(error).into_http(),
    }
}

/// Reflection of what this port serves; the store's services have the same descriptors, but another port.
fn reflection(registry: &Registry) -> tonic_reflection::server::Builder<'static> {
    let builder = tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(proto::FILE_DESCRIPTOR_SET)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET);
    services(registry).into_iter().fold(builder, |builder, name| builder.with_service_name(name))
}

/// The full names of this port's services.
fn services(registry: &Registry) -> Vec<String> {
    let kinds = registry.resources().iter().map(|resource| resource.info.kind);
    let ours = [
        "Agent",
        "Commit",
        "Election",
        "Explain",
        "File",
        "FilePeer",
        "History",
        "LogArchive",
        "LogPeer",
        "Manifest",
        "NetworkView",
        "Output",
        "PodFile",
        "Queue",
        "Task",
        "Usage",
        "Watch",
    ]
    .into_iter()
    .chain(MANAGEMENT)
    .chain(kinds);
    let ours = ours.map(|name| format!("raftsman.v1.{name}Service"));
    std::iter::once("grpc.health.v1.Health".to_owned()).chain(ours).collect()
}

/// The request's surroundings, as [`enter`] has put them there.
fn context(extensions: &http::Extensions) -> RequestContext {
    let anonymous = || RequestContext::new(Arc::new(Identity::anonymous()), Utc::now());
    extensions.get().cloned().unwrap_or_else(anonymous)
}

/// `dry_run: ["All"]`.
fn dry_run(asked: &[String]) -> Result<bool, Status> {
    match api::validate::dry_run(asked).first() {
        Some(error) => Err(grpc_status::invalid_argument(error)),
        None if asked.is_empty() => Ok(false),
        None => {
            apiserver_core::auth::audit::dry_run();
            Ok(true)
        }
    }
}

/// The options of a write, validated as REST validates its query parameters.
fn write_options(asked_dry_run: &[String], field_manager: String) -> Result<WriteOptions, Status> {
    let mut errors = Vec::new();
    api::validate::field_manager(&field_manager, &api::field::Path::new("field_manager"), &mut errors);
    match errors.first() {
        Some(error) => Err(grpc_status::invalid_argument(error)),
        None => Ok(WriteOptions { dry_run: dry_run(asked_dry_run)?, field_manager }),
    }
}
