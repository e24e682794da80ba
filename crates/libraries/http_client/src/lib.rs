//! The HTTP client for services outside the cluster: registries, S3 and webhook receivers.

#[cfg(test)]
mod failure_tests;
mod proxy;
mod trust;

use std::time::Duration;

pub use proxy::is_loopback;
use reqwest::redirect::Policy;
use reqwest::{Client, ClientBuilder};
pub use trust::{CaError, Trust};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The kernel closes a connection whose peer takes no data for this long.
#[cfg(target_os = "linux")]
const SEND_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug)]
pub enum Proxy {
    /// As `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY` say. Loopback addresses are always direct.
    FromEnvironment,
    Direct,
}

/// The client follows no redirects, which could leak credentials. It uses HTTP/1, so parallel downloads have their own
/// connections. The caller adds the timeout for responses.
pub fn builder(trust: &Trust, proxy: Proxy) -> ClientBuilder {
    let builder = Client::builder()
        .tls_backend_preconfigured(trust.tls())
        .http1_only()
        .redirect(Policy::none())
        .connect_timeout(CONNECT_TIMEOUT)
        .user_agent(concat!("raftsman/", env!("CARGO_PKG_VERSION")));
    #[cfg(target_os = "linux")]
    let builder = builder.tcp_user_timeout(SEND_TIMEOUT);
    match proxy {
        Proxy::FromEnvironment => {
            builder.proxy(reqwest::Proxy::custom(|url| proxy::choose(url, |name| std::env::var(name).ok())))
        }
        Proxy::Direct => builder.no_proxy(),
    }
}
