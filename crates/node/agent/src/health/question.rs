//! How a container is asked whether it is well: by a command in it, by HTTP, TCP or gRPC. Hooks tell it of its start and end the same
//! way.

use std::sync::LazyLock;
use std::time::Duration;

use proto::core_v1::{Container, GrpcAction, HttpGetAction, ProbeHandler, TcpSocketAction};
use proto::intstr::IntOrString;
use reqwest::header::{HeaderMap, HeaderName, HeaderValue, USER_AGENT};
use reqwest::redirect::Policy;
use tokio::net::TcpStream;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

use crate::runtime::{Runtime, exec};
use crate::types::StartId;

/// What came back, in a kubelet's words.
#[derive(Debug, PartialEq)]
pub enum Answer {
    Good,
    Bad(String),
    /// It could not be asked, so nothing follows.
    Unknown(String),
}

/// Who is asked.
#[derive(Clone, Copy)]
pub struct Asked<'a> {
    pub runtime: &'a dyn Runtime,
    pub id: &'a StartId,
    pub container: &'a Container,
    /// The Pod's address.
    pub ip: &'a str,
}

const REDIRECTS_MAX: usize = 10;

impl Asked<'_> {
    /// Asks once; an answer that takes longer than `within` is a bad one.
    pub async fn ask(&self, how: &ProbeHandler, within: Duration) -> Answer {
        if let Some(exec) = &how.exec {
            return self.exec(&exec.command, within).await;
        }
        let asked = if let Some(get) = &how.http_get {
            self.http_get(get, within).await
        } else if let Some(socket) = &how.tcp_socket {
            self.connect(socket, within).await
        } else if let Some(grpc) = &how.grpc {
            self.grpc(grpc, within).await
        } else {
            Err("missing probe handler".to_owned())
        };
        asked.unwrap_or_else(Answer::Unknown)
    }

    async fn exec(&self, command: &[String], within: Duration) -> Answer {
        let wanted = exec::Command { args: command.to_vec(), ..exec::Command::default() };
        let ended = match self.runtime.exec(&self.id.pod_uid, &self.id.container, &wanted).await {
            Ok(Some(process)) => process.output(within).await,
            Ok(None) => return Answer::Unknown("the container is not running".to_owned()),
            Err(error) => Err(error),
        };
        match ended {
            Ok(Some((0, _))) => Answer::Good,
            Ok(Some((_, output))) => Answer::Bad(String::from_utf8_lossy(&output).into_owned()),
            Ok(None) => {
                let command = command.join(" ");
                Answer::Bad(format!("command timed out: {command:?} timed out after {within:?}"))
            }
            Err(error) => Answer::Unknown(error.to_string()),
        }
    }

    async fn http_get(&self, get: &HttpGetAction, within: Duration) -> Result<Answer, String> {
        let host = if get.host.is_empty() { self.ip } else { &get.host };
        let address = address(host, self.port(get.port.as_ref())?);
        let scheme = if get.scheme.eq_ignore_ascii_case("https") { "https" } else { "http" };
        let url = format!("{scheme}://{address}/{}", get.path.trim_start_matches('/'));
        let client = HTTP.as_ref().map_err(Clone::clone)?;
        let request = client.get(&url).headers(headers(get)?).timeout(within);
        let answer = match request.send().await {
            Ok(answer) if answer.status().as_u16() < 400 => Answer::Good,
            Ok(answer) => Answer::Bad(format!("HTTP probe failed with statuscode: {}", answer.status().as_u16())),
            Err(error) if error.is_timeout() => Answer::Bad(format!(
                "Get {url:?}: context deadline exceeded (Client.Timeout exceeded while awaiting headers)"
            )),
            Err(error) if error.is_connect() => {
                Answer::Bad(format!("Get {url:?}: dial tcp {address}: connect: {}", innermost(&error)))
            }
            Err(error) => Answer::Bad(format!("Get {url:?}: {}", innermost(&error))),
        };
        Ok(answer)
    }

    async fn connect(&self, socket: &TcpSocketAction, within: Duration) -> Result<Answer, String> {
        let host = if socket.host.is_empty() { self.ip } else { &socket.host };
        let address = address(host, self.port(socket.port.as_ref())?);
        Ok(match tokio::time::timeout(within, TcpStream::connect(&address)).await {
            Ok(Ok(_)) => Answer::Good,
            Ok(Err(error)) => Answer::Bad(format!("dial tcp {address}: connect: {}", innermost(&error))),
            Err(_) => Answer::Bad(format!("dial tcp {address}: i/o timeout")),
        })
    }

    async fn grpc(&self, grpc: &GrpcAction, within: Duration) -> Result<Answer, String> {
        let port = u16::try_from(grpc.port).map_err(|_| format!("invalid port number: {}", grpc.port))?;
        let address = address(self.ip, port);
        let service = grpc.service.clone().unwrap_or_default();
        let endpoint =
            tonic::transport::Endpoint::from_shared(format!("http://{address}")).map_err(|error| error.to_string())?;
        let asked = async {
            let channel = endpoint.connect().await.map_err(|error| innermost(&error))?;
            let answer = HealthClient::new(channel).check(HealthCheckRequest { service }).await;
            answer.map(|answer| answer.into_inner().status()).map_err(|status| status.message().to_owned())
        };
        Ok(match tokio::time::timeout(within, asked).await {
            Ok(Ok(status)) if status.as_str_name() == "SERVING" => Answer::Good,
            Ok(Ok(status)) => Answer::Bad(format!("service unhealthy (responded with {:?})", status.as_str_name())),
            Ok(Err(error)) => Answer::Bad(format!("error: failed to connect service {address:?}: {error}")),
            Err(_) => Answer::Bad(format!("timeout: failed to connect service {address:?} within {within:?}")),
        })
    }

    /// A port by its number, or by the name that the container gives it.
    fn port(&self, port: Option<&IntOrString>) -> Result<u16, String> {
        let port = port.cloned().unwrap_or_default();
        let named = || self.container.ports.iter().find(|own| own.name == port.str_val).map(|own| own.container_port);
        let number = if port.str_val.is_empty() { Some(port.int_val) } else { named().or(port.str_val.parse().ok()) };
        let number = number.ok_or_else(|| format!("couldn't find port: {}", port.str_val))?;
        u16::try_from(number).ok().filter(|port| *port > 0).ok_or_else(|| format!("invalid port number: {number}"))
    }
}

/// No certificate is checked, as with a kubelet: containers have none that a node could know.
static HTTP: LazyLock<Result<reqwest::Client, String>> = LazyLock::new(|| {
    let redirects = Policy::custom(|attempt| {
        let is_elsewhere = attempt.previous().first().is_some_and(|first| first.host_str() != attempt.url().host_str());
        match attempt.previous().len() {
            REDIRECTS_MAX.. => attempt.error("stopped after 10 redirects"),
            // It was answered, and that is all we want to know.
            _ if is_elsewhere => attempt.stop(),
            _ => attempt.follow(),
        }
    });
    let builder = reqwest::Client::builder().http1_only().no_proxy().pool_max_idle_per_host(0).redirect(redirects);
    builder.danger_accept_invalid_certs(true).build().map_err(|error| error.to_string())
});

fn headers(get: &HttpGetAction) -> Result<HeaderMap, String> {
    let mut headers = HeaderMap::new();
    headers.insert(USER_AGENT, HeaderValue::from_static("kube-probe/1.36"));
    for header in &get.http_headers {
        let wrong = || format!("invalid header {:?}", header.name);
        let name: HeaderName = header.name.parse().map_err(|_| wrong())?;
        headers.insert(name, header.value.parse().map_err(|_| wrong())?);
    }
    Ok(headers)
}

fn address(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// The cause of all, as other programs print it: lower case, without the number.
fn innermost(error: &(dyn std::error::Error + 'static)) -> String {
    let text = connection_error::root(error).to_string();
    text.split(" (os error").next().unwrap_or(&text).to_lowercase()
}

#[cfg(test)]
#[path = "question_tests.rs"]
mod tests;
