//! How a command ends when it does not end well: one line on stderr and an exit code.

pub mod output;

use std::fmt::Display;
use std::io::Write;
use std::process::ExitCode;

/// What a shell reports for a program that SIGPIPE has killed.
pub const CLOSED_PIPE: u8 = 141;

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
            std::io::ErrorKind::BrokenPipe => Failure::Exit(CLOSED_PIPE, String::new()),
            _ => Failure::Failed(format!("writing to stdout failed: {error}")),
        }
    }

    pub fn is_closed_pipe(&self) -> bool {
        matches!(self, Failure::Exit(CLOSED_PIPE, message) if message.is_empty())
    }

    /// A connection to `server` ("API server", "store") failed with this error.
    pub fn unreachable(error: &str, server: &str) -> Failure {
        Failure::Unreachable(match certificate_problem(error) {
            Some(problem) => format!("{error}; {problem}"),
            // In TLS 1.3, a rejected client certificate often looks like this.
            None if error.to_lowercase().contains("broken pipe") => {
                format!("{error}; is the {server} running, and does it still trust the CA of your certificate?")
            }
            None => format!("{error}; is the {server} running?"),
        })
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
            // A closed stderr must not replace the exit code with that of a panic.
            writeln!(std::io::stderr(), "raftsman: {}", one_line(&message)).ok();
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

/// Explains a TLS error. It goes by rustls' text, because HTTP/2 passes on only the text of an error.
fn certificate_problem(error: &str) -> Option<String> {
    const UNTRUSTED: &str = "is not signed by the CA in use: take all credentials from the same cluster, and after a CA rotation, get a new kubeconfig";
    const PROBLEMS: [(&str, &str); 7] = [
        ("not valid for name", "does not include this address: connect by a name or address that it includes"),
        ("not valid yet", "is not valid yet: check the clocks"),
        ("expired", "has expired: renew it, or check the clocks"),
        ("unknownissuer", UNTRUSTED),
        ("badsignature", UNTRUSTED),
        ("unknownca", UNTRUSTED),
        ("decrypterror", UNTRUSTED),
    ];
    let error = error.to_lowercase();
    let is_client = [
        "invalid client certificate",
        "alert: certificate",
        "alert: badcertificate",
        "alert: unknownca",
        "alert: decrypterror",
    ];
    let whose = if error.contains("invalid peer certificate") {
        "server's"
    } else if is_client.iter().any(|text| error.contains(text)) {
        "client"
    } else {
        return None;
    };
    let problem = PROBLEMS.iter().find(|(text, _)| error.contains(text)).map_or("is invalid", |(_, problem)| problem);
    Some(format!("the {whose} certificate {problem}"))
}

/// Whether the server does not know the CA of a client certificate that the kubeconfig's own CA bundle verifies.
fn is_ca_retired(error: &str) -> bool {
    error.contains("alert: UnknownCA") && !error.contains("invalid client certificate")
}

/// Reports are one line, whatever an error's text brought along.
fn one_line(message: &str) -> String {
    let lines: Vec<&str> = message.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    api::text::printable(&lines.join("; ")).into_owned()
}

impl From<client::Error> for Failure {
    fn from(error: client::Error) -> Failure {
        let text = error.to_string();
        match () {
            () if error.is_unreachable() && is_ca_retired(&text) => Failure::Denied(text).and(
                "this certificate is no longer trusted, because its CA was retired; copy admin.kubeconfig from a server \
                 again, or for a node, run `raftsman certificate readmit`",
            ),
            () if error.is_unreachable() => Failure::unreachable(&text, "API server"),
            () if text == "Unauthorized" => Failure::Denied(text)
                .and("the credential is missing, expired, revoked or from another cluster; ask for a new kubeconfig"),
            () if error.is_servers_fault() && text.contains("etcdserver:") => {
                Failure::Failed(text).and("the cluster may have no quorum; `raftsman status` on a server shows it")
            }
            () if error.is_unauthorized() => Failure::Denied(text),
            () => Failure::Failed(text),
        }
    }
}

/// The innermost reason: the outer ones say only that there is one.
pub fn cause(error: &dyn std::error::Error) -> String {
    let mut innermost = error;
    while let Some(source) = innermost.source() {
        innermost = source;
    }
    innermost.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expired_certificate_is_named() {
        let expired = rustls::CertificateError::ExpiredContext {
            time: rustls::pki_types::UnixTime::now(),
            not_after: rustls::pki_types::UnixTime::since_unix_epoch(std::time::Duration::ZERO),
        };
        let of_server = rustls::Error::InvalidCertificate(expired).to_string();
        assert!(certificate_problem(&of_server).unwrap().starts_with("the server's certificate has expired"));
        let of_client = rustls::Error::AlertReceived(rustls::AlertDescription::CertificateExpired).to_string();
        assert!(certificate_problem(&of_client).unwrap().starts_with("the client certificate has expired"));
        assert_eq!(certificate_problem("tcp connect error: Connection refused"), None);
    }

    #[test]
    fn a_report_is_one_line() {
        assert_eq!(one_line("a\n  b\n\n"), "a; b");
    }
}
