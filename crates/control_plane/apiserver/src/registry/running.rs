//! What is asked of a Pod that runs. Its output, commands, streams and ports come through the agent of its node, and so does what it
//! uses.

use std::collections::{BTreeSet, HashMap};
use std::future::ready;
use std::time::Duration;

use api::{ephemeral_containers, status};
use apiserver_core::agents::{LaterWarnings, Logs, Session, WINDOW, log_request};
use apiserver_core::auth::Permit;
use apiserver_core::model::context::RequestContext;
use apiserver_core::model::resource::Target;
use futures::StreamExt;
use proto::core_v1::{Container, Pod};
use proto::raftsman_v1::server_message::Message;
use proto::raftsman_v1::{
    AttachRequest, ContainerUsage, ExecRequest, ForwardRequest, NodeUsage, OutputRequest, UsageRequest,
};

use super::{Freshness, Registry, StatusError};
use crate::registry::subdomains::Names;

/// So many agents are asked at once.
const ASKED_AT_ONCE: usize = 1000;

/// The way to the ports of a Pod.
pub struct Ports {
    pod: String,
    uid: String,
    node: String,
}

impl Registry {
    /// `pods/log`: what a container of the Pod printed. An empty container name means the only one.
    ///
    /// # Errors
    /// 400 for a container that is not named, does not exist or has not started, or a Pod without a node; 403; 404; 410 when the
    /// node has deleted the log; 422 for invalid options; 503 when the agent of the Pod's node is not connected to this API server.
    pub async fn read_output(
        &self,
        ctx: &RequestContext,
        permit: Permit<'_>,
        mut request: OutputRequest,
        warnings: LaterWarnings,
    ) -> Result<Logs, StatusError> {
        log_request::validate(&request)?;
        let pod = self.pod(ctx, permit).await?;
        request.container = container(&pod, &request.container)?;
        self.agents.read_logs(node(&pod)?, &pod, request, warnings).await
    }

    /// `pods/exec`: runs a command in a container of the Pod.
    ///
    /// # Errors
    /// As [`Registry::read_output`]; 500 where the container does not run; 504 where the agent does not answer.
    pub async fn exec(
        &self,
        ctx: &RequestContext,
        permit: Permit<'_>,
        request: ExecRequest,
    ) -> Result<Session, StatusError> {
        let pod = self.pod(ctx, permit).await?;
        let container = container(&pod, &request.container)?;
        let request = ExecRequest { pod_uid: uid(&pod).to_string(), container, window: WINDOW, ..request };
        self.agents.begin(node(&pod)?, Message::Exec(request)).await
    }

    /// `pods/attach`: goes along with what a container of the Pod writes, and reads where `stdin` is asked for. Also
    /// returns whether the end of the session's input closes the container's stdin.
    ///
    /// # Errors
    /// As [`Registry::exec`].
    pub async fn attach(
        &self,
        ctx: &RequestContext,
        permit: Permit<'_>,
        request: AttachRequest,
    ) -> Result<(Session, bool), StatusError> {
        let pod = self.pod(ctx, permit).await?;
        let container = container(&pod, &request.container)?;
        let is_once = |known: &Container| known.name == container && known.stdin_once;
        let has_stdin_once = pod.spec.as_ref().is_some_and(|spec| {
            spec.containers.iter().any(is_once) || ephemeral_containers::containers(spec).any(|known| is_once(&known))
        });
        let ends_input = request.stdin && has_stdin_once;
        let pod_uid = uid(&pod).to_string();
        let request = AttachRequest { pod_uid, container, window: WINDOW, ends_input, ..request };
        Ok((self.agents.begin(node(&pod)?, Message::Attach(request)).await?, ends_input))
    }

    /// `pods/portforward`: leave to connect to the Pod's ports.
    ///
    /// # Errors
    /// 400 for a Pod without a node; 403; 404.
    pub async fn ports(&self, ctx: &RequestContext, permit: Permit<'_>) -> Result<Ports, StatusError> {
        let pod = self.pod(ctx, permit).await?;
        let node = node(&pod)?.to_string();
        Ok(Ports { pod: permit.target().name.to_string(), uid: uid(&pod).to_string(), node })
    }

    /// Checks that this server has a connection to the Pod's node.
    ///
    /// # Errors
    /// 503 if it has none.
    pub fn require_agent(&self, ports: &Ports) -> Result<(), StatusError> {
        self.agents.require(&ports.node)
    }

    /// A connection to one of the ports.
    ///
    /// # Errors
    /// What Kubernetes says of a port that cannot be reached.
    pub async fn connect(&self, ports: &Ports, port: u16) -> Result<Session, StatusError> {
        let request = ForwardRequest { pod_uid: ports.uid.clone(), port: port.into(), window: WINDOW };
        let refused = |error: StatusError| {
            let Ports { pod, uid, .. } = ports;
            let why = format!("error forwarding port {port} to pod {pod}, uid {uid}: {error}");
            status::failure(error.code(), error.reason(), why)
        };
        self.agents.begin(&ports.node, Message::Forward(request)).await.map_err(refused)
    }

    /// What these nodes and their containers use now. Nodes whose agents do not tell are missing.
    pub async fn usage(&self, nodes: BTreeSet<String>) -> HashMap<String, NodeUsage> {
        let asked = nodes
            .into_iter()
            .map(|node| async { self.agents.usage(&node, UsageRequest::default()).await.map(|usage| (node, usage)) });
        futures::stream::iter(asked).buffer_unordered(ASKED_AT_ONCE).filter_map(ready).collect().await
    }

    /// The last samples of the containers that each node is asked for. Those that do not arrive in time are missing.
    pub(crate) async fn samples(&self, nodes: HashMap<String, UsageRequest>, timeout: Duration) -> Vec<ContainerUsage> {
        let ask = |(node, request): (String, UsageRequest)| async move {
            tokio::time::timeout(timeout, self.agents.usage(&node, request)).await.ok().flatten()
        };
        let responses = futures::future::join_all(nodes.into_iter().map(ask)).await;
        responses.into_iter().flatten().flat_map(|usage| usage.containers).collect()
    }

    /// `PodService/Peers`: the Pods that this one finds by name, as encoded answers. They end with the Pod.
    ///
    /// # Errors
    /// 403; 404.
    pub(crate) async fn peers(&self, ctx: &RequestContext, permit: Permit<'_>) -> Result<Names, StatusError> {
        let Target { namespace, name, .. } = permit.target();
        let pod = self.pod(ctx, permit).await?;
        let subdomain = pod.spec.as_ref().map_or("", |spec| &spec.subdomain);
        let (caches, key, uid) = (self.caches.clone(), api::meta::key_of(namespace, name), uid(&pod).to_string());
        let is_there =
            move || caches.kind(apiserver_core::model::resource::pods()).get(&key).is_some_and(|pod| pod.uid() == uid);
        Ok(self.subdomains.follow(namespace, subdomain).take_while(move |_| ready(is_there())).boxed())
    }

    async fn pod(&self, ctx: &RequestContext, permit: Permit<'_>) -> Result<Pod, StatusError> {
        let object = self.get(ctx, permit, Freshness::Consistent).await?.decode();
        object.downcast::<Pod>().ok_or_else(|| status::internal_error("the stored object is not a Pod"))
    }
}

fn uid(pod: &Pod) -> &str {
    pod.metadata.as_ref().map_or("", |metadata| &metadata.uid)
}

/// The node that runs the Pod.
fn node(pod: &Pod) -> Result<&str, StatusError> {
    let node = pod.spec.as_ref().map_or("", |spec| &spec.node_name);
    let name = pod.metadata.as_ref().map_or("", |metadata| &metadata.name);
    match node.is_empty() {
        true => Err(status::bad_request(format!("pod {name} does not have a host assigned"))),
        false => Ok(node),
    }
}

/// The container that is meant.
fn container(pod: &Pod, asked: &str) -> Result<String, StatusError> {
    let spec = pod.spec.clone().unwrap_or_default();
    let name = pod.metadata.as_ref().map_or("", |meta| &meta.name);
    let names: Vec<&str> = spec.containers.iter().map(|container| container.name.as_str()).collect();
    let inits: Vec<&str> = spec.init_containers.iter().map(|container| container.name.as_str()).collect();
    match (asked, names.as_slice()) {
        ("", [only]) => Ok((*only).to_string()),
        ("", _) => {
            let choice = format!("[{}]", names.join(" "));
            let more = if inits.is_empty() {
                String::new()
            } else {
                format!(" or one of the init containers: [{}]", inits.join(" "))
            };
            Err(status::bad_request(format!(
                "a container name must be specified for pod {name}, choose one of: {choice}{more}"
            )))
        }
        (asked, _) if names.contains(&asked) || inits.contains(&asked) => Ok(asked.to_string()),
        (asked, _) if spec.ephemeral_containers.iter().any(|known| ephemeral_containers::name(known) == asked) => {
            Ok(asked.to_string())
        }
        (asked, _) => Err(status::bad_request(format!("container {asked} is not valid for pod {name}"))),
    }
}
