//! The console of `raftsman dev`: the loopback proxy of `raftsman ui`, and a link that signs in as the admin.

use std::io::Write;
use std::path::Path;
use std::time::Duration;

use client::{Client, Config};
use console_proxy::{Proxy, Upstream};
use exit_code::Failure;

use super::components::Components;
use crate::daemon::flags::LogFormat;

/// The cluster starts without a sign-in link rather than wait longer for one.
const CODE_TIMEOUT: Duration = Duration::from_secs(10);

/// Serves `proxy` until the process stops, and tells the user where.
pub async fn start(
    components: &mut Components,
    proxy: Proxy,
    kubeconfig: &Path,
    log_format: LogFormat,
) -> Result<(), Failure> {
    let url = proxy.url();
    let connect = || Ok::<_, Failure>(Client::connect(&Config::from_kubeconfig(kubeconfig).map_err(Failure::failed)?)?);
    // The user may have edited this file, and the cluster does not depend on it.
    let upstream = match connect() {
        Ok(client) => Upstream::new(client, None),
        Err(error) => {
            tracing::warn!("cannot serve the console at {url}: {error}");
            return Ok(());
        }
    };
    let renew = format!("raftsman ui --kubeconfig {} --url {url}", kubeconfig.display());
    // JSON logs go to a collector, which must not get a code.
    let code = match log_format {
        LogFormat::Text => {
            tokio::time::timeout(CODE_TIMEOUT, upstream.code()).await.ok().and_then(Result::ok).flatten()
        }
        LogFormat::Json => None,
    };
    let serve = |ready: tokio::sync::oneshot::Sender<()>, stop| {
        ready.send(()).ok();
        proxy.serve(upstream, stop)
    };
    components.start("console proxy", serve).await?;
    match code {
        Some(code) => {
            let link = console_proxy::link(&url, "/ui/", Some(&code));
            let text =
                format!("Console: {link}\nThe link signs in once, within 10 minutes. For another one: {renew}\n");
            // Stdout has only the `ready` line.
            std::io::stderr().write_all(text.as_bytes()).ok();
        }
        None => tracing::info!("the console is at {url}/ui/; for a sign-in link, run `{renew}`"),
    }
    Ok(())
}
