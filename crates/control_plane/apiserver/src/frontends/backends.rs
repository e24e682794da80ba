//! What the frontends call.

use std::sync::Arc;

use apiserver_core::auth::Authenticator;
use apiserver_files::files::Files;
use apiserver_files::log_archive::LogArchive;

use crate::registry::Registry;
use crate::services::advertiser::ApiServers;
use crate::services::certificates::Certificates;
use crate::services::network_view::NetworkViews;
use crate::services::status::monitor::Findings;

/// The routers are built from this. Each handler keeps only the handles that it uses.
pub(crate) struct Backends {
    pub registry: Arc<Registry>,
    pub authenticator: Arc<Authenticator>,
    pub certificates: Arc<Certificates>,
    pub api_servers: Arc<ApiServers>,
    pub network_views: Arc<NetworkViews>,
    pub log_archive: Arc<LogArchive>,
    pub files: Arc<Files>,
    pub findings: Findings,
    /// `gitVersion` of `/version`.
    pub version: String,
}
