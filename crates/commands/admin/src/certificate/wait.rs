//! Following an operation that the servers carry out.

use std::time::Duration;

use client::Client;
use exit_code::Failure;
use proto::raftsman_v1::CertificateListResponse;
use tokio::time::Instant;

const INTERVAL: Duration = Duration::from_millis(500);
/// What is waited for is reported only if it takes longer than this.
const QUIET: Duration = Duration::from_secs(5);

/// Polls until `remaining`, which says in words what is still missing, returns nothing. Servers may restart meanwhile.
pub async fn until(
    client: &Client,
    deadline: Instant,
    remaining: impl Fn(&CertificateListResponse) -> Option<String>,
) -> Result<CertificateListResponse, Failure> {
    let advice = "the servers carry on by themselves, and `raftsman certificate list` shows the state";
    poll(deadline, advice, || client.list_certificates(), remaining).await
}

/// The same for any request. `advice` follows a timeout.
pub async fn poll<T, F: Future<Output = Result<T, client::Error>>>(
    deadline: Instant,
    advice: &str,
    ask: impl Fn() -> F,
    remaining: impl Fn(&T) -> Option<String>,
) -> Result<T, Failure> {
    let (mut missing, mut reported, mut quiet_until) = ("a server".to_owned(), String::new(), Instant::now() + QUIET);
    loop {
        match tokio::time::timeout_at(deadline.max(Instant::now() + QUIET), ask()).await {
            Ok(Ok(list)) => match remaining(&list) {
                Some(what) => missing = what,
                None => return Ok(list),
            },
            Ok(Err(error)) if error.reason() == "Forbidden" => return Err(error.into()),
            Ok(Err(error)) => missing = format!("a server ({error})"),
            Err(_) => {}
        }
        if Instant::now() >= deadline {
            return Err(Failure::Failed(format!("timed out waiting for {missing}; {advice}")));
        }
        if Instant::now() >= quiet_until && missing != reported {
            eprintln!("Waiting for {missing}");
            (reported, quiet_until) = (missing.clone(), Instant::now() + QUIET);
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// The servers that lag, if there are any.
pub fn pending_servers(list: &CertificateListResponse) -> Option<String> {
    (!list.pending_servers.is_empty()).then(|| format!("servers: {}", list.pending_servers.join(", ")))
}
