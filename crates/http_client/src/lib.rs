//! The HTTP client for services outside the cluster: registries, S3 and webhook receivers.

mod trust;

use std::net::IpAddr;
use std::time::Duration;

use reqwest::redirect::Policy;
use reqwest::{Client, ClientBuilder, Url};
pub use trust::{CaError, NO_ROOTS, Trust};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug)]
pub enum Proxy {
    /// As `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY` say.
    FromEnvironment,
    Direct,
}

impl Proxy {
    /// A proxy cannot reach this host's loopback addresses.
    pub fn for_url(url: &Url) -> Proxy {
        if url.host_str().is_some_and(is_loopback) { Proxy::Direct } else { Proxy::FromEnvironment }
    }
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
    match proxy {
        Proxy::FromEnvironment => builder,
        Proxy::Direct => builder.no_proxy(),
    }
}

/// Whether `host` is `localhost` or a loopback address, with or without brackets. Names are not resolved.
pub fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_literal_loopback_hosts_count() {
        assert_eq!(["localhost", "127.1.2.3", "::1", "[::1]"].map(is_loopback), [true; 4]);
        assert_eq!(["", "localhost.example", "127.0.0.1.example", "0.0.0.0", "[::]"].map(is_loopback), [false; 5]);
    }
}
