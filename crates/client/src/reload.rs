//! Follows the credentials in a kubeconfig, so that a renewed certificate or a rotated CA needs no restart.

use std::sync::Weak;
use std::time::Duration;

use crate::config::Source;
use crate::kubeconfig;
use crate::servers::Servers;

const INTERVAL: Duration = Duration::from_secs(1);

/// Runs until the client is dropped. Unusable content is logged once, and the previous credentials stay in use.
pub(crate) async fn run(servers: Weak<Servers>, source: Source) {
    let (mut parsed, mut last_error) = (None, None);
    loop {
        tokio::time::sleep(INTERVAL).await;
        let Some(servers) = servers.upgrade() else { return };
        let error = match kubeconfig::reread(&source, &mut parsed) {
            Ok(config) => servers.set_credentials(config.ca, config.identity).err().map(|error| error.to_string()),
            Err(error) => Some(error.to_string()),
        };
        if let Some(error) = error.as_ref().filter(|_| error != last_error) {
            tracing::warn!(%error, "cannot reload the kubeconfig; still using the previous credentials");
        }
        last_error = error;
    }
}
