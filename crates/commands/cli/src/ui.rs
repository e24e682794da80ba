//! `raftsman ui`: opens the web console, signed in as the kubeconfig's user.

use clap::Args;
use console_proxy::{Proxy, Upstream};
use exit_code::Failure;
use tokio_util::sync::CancellationToken;

use super::connection::Connection;
use super::name;

pub const HELP: &str = "\
Examples:
  # Open the console in a browser
  raftsman ui

  # Open the page of one Job
  raftsman ui -n analytics nightly-report

  # On a remote machine: print the link, and forward the port with ssh -L 6480:127.0.0.1:6480
  raftsman ui --no-browser

  # Get a new link for a console that is already reachable
  raftsman ui --url https://raftsman.example.com:6443

The link signs in once, within 10 minutes, with your permissions. Do not share it.";

#[derive(Debug, Args)]
pub struct UiArgs {
    /// Name of a Job, or a path in the console such as /crons
    #[arg(value_name = "JOB|PATH")]
    page: Option<String>,
    /// Loopback address to serve the console on; port 0 picks a free port [default: 127.0.0.1:6480, or a free port]
    #[arg(long, value_name = "HOST:PORT")]
    listen: Option<String>,
    /// Print the link without opening a browser
    #[arg(long)]
    no_browser: bool,
    /// Only print a link to the console at this address, and exit
    #[arg(long, value_name = "URL", conflicts_with = "listen", value_parser = origin)]
    url: Option<String>,
    #[command(flatten)]
    connection: Connection,
}

impl UiArgs {
    /// Serves until the token that `on_signals` returns is cancelled.
    pub fn run(self, on_signals: OnSignals) -> Result<(), Failure> {
        crate::dispatch::block_on(run(self, on_signals))
    }
}

type OnSignals = fn() -> std::io::Result<CancellationToken>;

async fn run(args: UiArgs, on_signals: OnSignals) -> Result<(), Failure> {
    let session = args.connection.open()?;
    let path = path(args.page.as_deref(), &session.namespace, args.connection.namespace_flag().is_some())?;
    let upstream = Upstream::new(session.client, args.connection.config()?.server_name);
    if let Some(url) = &args.url {
        let (code, token_expires) = upstream.code_with_expiry().await?;
        println!("{}", console_proxy::link(url, &path, code.as_deref()));
        // Plain HTTP leads to a proxy, which renews the session.
        if let Some(end) = token_expires.filter(|_| url.starts_with("https:")) {
            eprintln!(
                "Warning: this link and its session end with your ID token, at {}. For a longer session, choose \
                 \"Use single sign-on\" at {url}/ui/, or run `raftsman ui` without --url.",
                api::text::printable(&end)
            );
        }
        return Ok(());
    }
    let mut proxy = Proxy::bind("--listen", args.listen.as_deref()).await?;
    let (url, code) = (proxy.url(), upstream.code().await?);
    let stop = on_signals().map_err(Failure::failed)?;
    println!("{}", console_proxy::link(&url, &path, code.as_deref()));
    exit_code::output::check()?;
    let is_open = !args.no_browser && proxy.open_browser(&path);
    eprintln!("{}", if is_open { "Opening the console in your browser." } else { "Open this link in a browser." });
    if code.is_some() {
        eprintln!("The link signs in once, within 10 minutes. For another one, run `raftsman ui --url {url}`.");
    }
    eprintln!("The console works while this command runs. Press Ctrl-C to stop.");
    proxy.serve(upstream, stop.cancelled()).await.map_err(Failure::failed)
}

/// The page's path and query. `is_named`: the namespace comes from `--namespace`.
fn path(page: Option<&str>, namespace: &str, is_named: bool) -> Result<String, Failure> {
    let invalid = |what: &str, text: &str, why: &str| Failure::Usage(format!("invalid {what} {text:?}: {why}"));
    if let Some(problem) = api::names::dns_label(namespace).first() {
        return Err(invalid("namespace", namespace, problem));
    }
    match page {
        None if is_named => Ok(format!("/ui/jobs?ns={namespace}")),
        None | Some("/ui") => Ok("/ui/".to_owned()),
        Some(path) if path.starts_with('/') => {
            if !path.chars().all(|character| character.is_ascii_graphic() && character != '#') {
                return Err(invalid("path", path, "percent-encode spaces, # and non-ASCII characters"));
            }
            Ok(if path.starts_with("/ui/") { path.to_owned() } else { format!("/ui{path}") })
        }
        Some(text) => {
            let job =
                name::job(text).map_err(|error| invalid("Job", text, &format!("{error}; a path starts with /")))?;
            match api::names::dns_subdomain(&job).first() {
                Some(problem) => Err(invalid("Job", text, problem)),
                None => Ok(format!("/ui/jobs/{namespace}/{job}")),
            }
        }
    }
}

/// The scheme, host and port of a console's URL.
fn origin(text: &str) -> Result<String, &'static str> {
    const EXPECTED: &str = "expected https://HOST[:PORT], or http:// with a loopback address";
    let uri: http::Uri = text.parse().map_err(|_| EXPECTED)?;
    let (scheme, authority) = uri.scheme_str().zip(uri.authority()).ok_or(EXPECTED)?;
    let is_safe = scheme == "https" || (scheme == "http" && api::browser::is_loopback(authority.host()));
    let is_root = matches!(uri.path().trim_end_matches('/'), "" | "/ui");
    (is_safe && is_root).then(|| format!("{scheme}://{authority}")).ok_or(EXPECTED)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_is_a_job_or_a_path() {
        let page = |text| path(Some(text), "team", false).ok();
        assert_eq!(page("job/a.b").unwrap(), "/ui/jobs/team/a.b");
        assert_eq!(page("/crons").unwrap(), "/ui/crons");
        assert_eq!(page("/ui/jobs?state=failed").unwrap(), "/ui/jobs?state=failed");
        assert_eq!(path(None, "team", true).unwrap(), "/ui/jobs?ns=team");
        for text in ["", "A", "cj/a", "/a b", "/a#code=x", "/\x1b[2J"] {
            assert_eq!(page(text), None, "{text:?}");
        }
    }

    #[test]
    fn a_code_is_never_linked_to_a_remote_plaintext_url() {
        assert_eq!(origin("https://example.com:6443/ui/").unwrap(), "https://example.com:6443");
        assert_eq!(origin("http://[::1]:6480").unwrap(), "http://[::1]:6480");
        for text in ["", "example.com", "http://example.com", "ftp://localhost", "https://example.com/prefix"] {
            assert!(origin(text).is_err(), "{text}");
        }
    }
}
