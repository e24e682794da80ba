//! How a command ends when it does not end well: one line on stderr and an exit code.

pub mod output;

use std::fmt::Display;
use std::io::ErrorKind;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};

pub use connection_error::Cause;
use connection_error::Defect;

/// What a shell reports for a program that SIGPIPE has killed.
pub const CLOSED_PIPE: u8 = 141;

static USES_SERVICE_ACCOUNT: AtomicBool = AtomicBool::new(false);

/// Notes that this process authenticates as its Pod's ServiceAccount, which changes the advice after a 401 or a 403.
pub fn advise_for_service_account() {
    USES_SERVICE_ACCOUNT.store(true, Ordering::Relaxed);
}

/// What to do if the server has rejected a Pod's ServiceAccount. Quotas and policies also cause a 403.
fn service_account_advice(error: &client::Error) -> &'static str {
    if error.reason() == "Forbidden" {
        "if the Pod's ServiceAccount lacks a permission, run the Job with `--service-account NAME`, and grant that account a \
         role: `kubectl create rolebinding NAME -n NAMESPACE --clusterrole edit --serviceaccount NAMESPACE:NAME`"
    } else {
        "the Pod's ServiceAccount token is no longer valid; check that the account still exists, and run the Job again"
    }
}

/// A failed command. Each variant is an exit code that scripts may rely on.
#[derive(Debug)]
pub enum Failure {
    /// 1: what was asked for did not work, or a watched Job failed.
    Failed(String),
    /// 2: wrong usage; nothing was tried.
    Usage(String),
    /// 2: clap's own report, which has its own layout (and is exit 0 for `--help`).
    Clap(Box<clap::Error>),
    /// 3: no server could be reached.
    Unreachable(String),
    /// 4: the server knows the caller and refuses, or does not know it.
    Denied(String),
    /// Any other code: `job run` passes on that of its command.
    Exit(u8, String),
}

impl Failure {
    /// The usual failure, from any error that says what happened.
    pub fn failed(error: impl Display) -> Failure {
        Failure::Failed(error.to_string())
    }

    /// A write to stdout failed. A closed pipe gets no message, because it is the normal end of `raftsman job list | head`.
    pub fn stdout(error: std::io::Error) -> Failure {
        match error.kind() {
            ErrorKind::BrokenPipe => Failure::Exit(CLOSED_PIPE, String::new()),
            _ => Failure::Failed(format!("writing to stdout failed: {error}")),
        }
    }

    pub fn is_closed_pipe(&self) -> bool {
        matches!(self, Failure::Exit(CLOSED_PIPE, message) if message.is_empty())
    }

    /// A connection to `server` ("API server", "store") failed with this error.
    pub fn unreachable(error: &str, cause: Cause, server: &str) -> Failure {
        let advice = match cause {
            Cause::ServerCertificate(defect) => format!("the server's certificate {}", explain(defect)),
            Cause::ClientCertificate(defect) | Cause::Rejected(defect) => {
                format!("the client certificate {}", explain(defect))
            }
            // In TLS 1.3, a rejected client certificate often looks like this.
            Cause::Io(ErrorKind::BrokenPipe) => {
                format!("is the {server} running, and does it still trust the CA of your certificate?")
            }
            _ => match ignored_proxy() {
                Some(name) => format!("is the {server} running? {name} was ignored: raftsman connects to it directly"),
                None => format!("is the {server} running?"),
            },
        };
        Failure::Unreachable(format!("{error}; {advice}"))
    }

    /// Appends what the caller should also know, such as what has been done so far. The exit code stays the same.
    pub fn and(mut self, more: &str) -> Failure {
        match &mut self {
            Failure::Clap(_) => {}
            Failure::Failed(message)
            | Failure::Usage(message)
            | Failure::Unreachable(message)
            | Failure::Denied(message)
            | Failure::Exit(_, message) => *message += &format!("{}{more}", if message.is_empty() { "" } else { "; " }),
        }
        self
    }

    /// Prints the report and turns into the process's exit code.
    pub fn exit(self) -> ExitCode {
        let (code, message) = match self {
            Failure::Clap(error) => {
                return match error.print() {
                    Err(lost) if !error.use_stderr() => Failure::stdout(lost).exit(),
                    _ => ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(2)),
                };
            }
            Failure::Failed(message) => (1, message),
            Failure::Usage(message) => (2, message),
            Failure::Unreachable(message) => (3, message),
            Failure::Denied(message) => (4, message),
            Failure::Exit(code, message) => (code, message),
        };
        if !message.is_empty() {
            output::stderr(format_args!("raftsman: {}\n", one_line(&message)));
        }
        ExitCode::from(code)
    }
}

impl Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Failure::Clap(error) => error.fmt(f),
            Failure::Failed(message)
            | Failure::Usage(message)
            | Failure::Unreachable(message)
            | Failure::Denied(message)
            | Failure::Exit(_, message) => f.write_str(message),
        }
    }
}

/// The variable that makes kubectl use a proxy, if it is set.
fn ignored_proxy() -> Option<&'static str> {
    ["HTTPS_PROXY", "https_proxy"]
        .into_iter()
        .find(|name| std::env::var_os(name).is_some_and(|value| !value.is_empty()))
}

/// Completes "the certificate ...".
fn explain(defect: Defect) -> &'static str {
    match defect {
        Defect::WrongName => "does not include this address: connect by a name or address that it includes",
        Defect::NotYetValid => "is not valid yet: check the clocks",
        Defect::Expired => "has expired: renew it, or check the clocks",
        Defect::UnknownIssuer | Defect::BadSignature => {
            "is not signed by the CA in use: take all credentials from the same cluster, and after a CA rotation, get a \
             new kubeconfig"
        }
        Defect::IsCa | Defect::Other => "is invalid",
    }
}

/// Reports are one line, whatever an error's text brought along.
fn one_line(message: &str) -> String {
    let lines: Vec<&str> = message.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    api::text::printable(&lines.join("; ")).into_owned()
}

impl From<client::Error> for Failure {
    fn from(error: client::Error) -> Failure {
        let text = error.to_string();
        match &error {
            client::Error::Transport { status, .. } => match Cause::of(&**status) {
                // The kubeconfig's own CA bundle verifies the certificate, or the cause would be `ClientCertificate`.
                Cause::Rejected(Defect::UnknownIssuer) => Failure::Denied(text).and(
                    "this certificate is no longer trusted, because its CA was retired; copy admin.kubeconfig from a \
                     server again, or for a node, run `raftsman certificate readmit`",
                ),
                cause => Failure::unreachable(&text, cause, "API server"),
            },
            _ if error.is_unauthorized() && USES_SERVICE_ACCOUNT.load(Ordering::Relaxed) => {
                Failure::Denied(text).and(service_account_advice(&error))
            }
            // A 401 that only repeats its reason explains nothing.
            _ if error.is_unauthorized() && text == api::status::unauthorized().reason() => Failure::Denied(text)
                .and("the credential is missing, expired, revoked or from another cluster; ask for a new kubeconfig"),
            _ if error.is_store_unavailable() => {
                Failure::Failed(text).and("the cluster may have no quorum; `raftsman status` on a server shows it")
            }
            _ if error.is_unauthorized() => Failure::Denied(text),
            _ => Failure::Failed(text),
        }
    }
}

#[cfg(test)]
mod tests {
    use connection_error::InvalidClientCertificate;
    use rustls::{AlertDescription, CertificateError};

    use super::*;

    /// The server's name has words that TLS errors have too.
    fn failure(error: impl std::error::Error + Send + Sync + 'static) -> Failure {
        let status = Box::new(tonic::Status::from_error(Box::new(error)));
        client::Error::Transport { server: "https://expired.unknownca.example".to_owned(), status }.into()
    }

    #[test]
    fn the_advice_follows_the_type_of_the_error() {
        let alert = rustls::Error::AlertReceived;
        let of_server = rustls::Error::InvalidCertificate;
        for (failure, advice) in [
            (failure(of_server(CertificateError::Expired)), "; the server's certificate has expired"),
            (failure(of_server(CertificateError::UnknownIssuer)), "; the server's certificate is not signed"),
            (failure(alert(AlertDescription::CertificateExpired)), "; the client certificate has expired"),
            (
                failure(InvalidClientCertificate(CertificateError::UnknownIssuer)),
                "; the client certificate is not signed",
            ),
            (failure(std::io::Error::new(ErrorKind::BrokenPipe, "")), "does it still trust the CA"),
            (failure(std::io::Error::from(ErrorKind::ConnectionRefused)), "; is the API server running?"),
        ] {
            assert!(matches!(&failure, Failure::Unreachable(text) if text.contains(advice)), "{failure:?}");
        }
        assert!(
            matches!(failure(alert(AlertDescription::UnknownCA)), Failure::Denied(text) if text.contains("retired"))
        );
    }

    #[test]
    fn only_an_unexplained_401_and_a_failure_of_the_store_get_advice() {
        let has_advice = |error: api::status::StatusError| {
            Failure::from(client::Error::Api { status: error.status().clone().into() }).to_string() != error.message()
        };
        assert!(has_advice(api::status::unauthorized()) && has_advice(api::status::no_quorum()));
        assert!(has_advice(api::status::timeout("etcdserver: request timed out", 1)));
        assert!(!has_advice(api::status::failure(401, "Unauthorized", "the credential was revoked")));
        assert!(!has_advice(api::status::service_unavailable("the node is not connected")));
    }

    #[test]
    fn a_report_is_one_line() {
        assert_eq!(one_line("a\n  b\n\n"), "a; b");
    }
}
