//! Follows the credentials of a kubeconfig or a ServiceAccount, so that a renewed certificate or token, or a rotated CA, needs no restart.

use std::sync::Weak;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::config::Source;
use crate::error::decode_details;
use crate::servers::{Server, Servers};
use crate::{in_cluster, kubeconfig};

const INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a credential plugin has failed in the background.
const PLUGIN_RETRY: Duration = Duration::from_secs(5);
/// How long a call waits for a credential plugin to replace an expired token: the first one, and those of a command that is
/// under way.
const FIRST_WAIT: Duration = Duration::from_secs(3);
const WAIT: Duration = Duration::from_secs(120);
/// How long a rejected call waits for the plugin to run again. A slower one is probably waiting for a browser.
const RERUN_WAIT: Duration = Duration::from_secs(20);
/// With a wrong clock, every new token has expired too.
const TOKENS_MAX: u32 = 3;

/// If `status` rejects a token, gives `server` the next one. Returns whether to send the call again, which was not executed.
pub(crate) async fn await_token(servers: &Servers, server: &mut Server, status: &tonic::Status, tried: u32) -> bool {
    if status.code() != tonic::Code::Unauthenticated || tried >= TOKENS_MAX {
        return false;
    }
    if tried == 0 && !has_cause(status, api::status::USER_BLOCKED) {
        tokio::time::timeout(RERUN_WAIT, Box::pin(rerun_plugin(servers, server))).await.ok();
    }
    if !is_expired(status) && (tried > 0 || servers.current().authorization == server.authorization) {
        return false;
    }
    let limit = if servers.has_responded.load(Ordering::Relaxed) { WAIT } else { FIRST_WAIT };
    let mut changes = servers.changes();
    let replaced =
        async { while servers.current().authorization == server.authorization && changes.changed().await.is_ok() {} };
    let is_replaced = tokio::time::timeout(limit, replaced).await.is_ok();
    server.authorization = servers.current().authorization;
    is_replaced
}

/// As in kubectl, a 401 invalidates what a plugin has returned, whatever its expiry. Calls that fail together run it once.
async fn rerun_plugin(servers: &Servers, rejected: &Server) {
    let mut known = servers.kubeconfig.lock().await;
    if let Some(source) = servers.config().source.filter(|source| source.service_account().is_none())
        && !rejected.is_superseded()
    {
        known.issued = None;
        // The caller reports the 401, and `run` logs an error that persists.
        if let Ok(config) = kubeconfig::reread(&source, &mut known).await
            && known.has_plugin
        {
            servers.set_credentials(config.ca, config.identity).ok();
        }
    }
}

pub(crate) fn is_expired(status: &tonic::Status) -> bool {
    status.code() == tonic::Code::Unauthenticated && has_cause(status, api::status::TOKEN_EXPIRED)
}

fn has_cause(status: &tonic::Status, reason: &str) -> bool {
    decode_details(status.details()).is_some_and(|status| api::status::has_cause(&status, reason))
}

/// Runs until the client is dropped. Unusable content is logged once, and the previous credentials stay in use.
pub(crate) async fn run(servers: Weak<Servers>, source: Source) {
    let (mut pause, mut last_error) = (INTERVAL, None);
    loop {
        tokio::time::sleep(pause).await;
        let Some(servers) = servers.upgrade() else { return };
        let mut known = servers.kubeconfig.lock().await;
        let reread = match source.service_account() {
            None => kubeconfig::reread(&source, &mut known).await.map_err(|error| error.to_string()),
            Some(directory) => in_cluster::credentials(directory).map_err(|error| error.to_string()),
        };
        let error = match reread {
            Ok(config) => servers.set_credentials(config.ca, config.identity).err().map(|error| error.to_string()),
            Err(error) => Some(error),
        };
        if let Some(error) = error.as_ref().filter(|_| error != last_error) {
            tracing::warn!(%error, "cannot reload the credentials; still using the previous ones");
        }
        pause = if known.has_plugin && error.is_some() { PLUGIN_RETRY } else { INTERVAL };
        last_error = error;
    }
}
