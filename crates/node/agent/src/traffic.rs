//! The requests that a simulated node normally omits. Benchmarks turn them on, so that it costs the servers what a real one does.

use std::time::Duration;

use agent_network::{cluster_view, network};
use api::meta::Object;
use images::{Event, Image, Refused};
use proto::core_v1::{Container, Pod, ServiceAccountTokenProjection};
use tokio::sync::watch;

use crate::runtime::Runtime;
use crate::sandbox::Sandboxes;
use crate::shared::Shared;
use crate::types::spec;
use crate::volumes::token;

const TOKEN_RETRY: Duration = Duration::from_secs(1);

/// The network state in the Node's status. Only a node that reports a Pod network gets a subnet and appears in the view.
pub fn reported_network(runtime: &dyn Runtime, sandboxes: &Sandboxes) -> watch::Receiver<network::State> {
    if runtime.simulates_traffic() {
        return watch::channel(network::State { mode: Some(network::Mode::Pod), ..Default::default() }).1;
    }
    sandboxes.network_state()
}

/// Follows the network view and the node's PersistentVolumes.
pub async fn hold_streams(shared: &Shared, node: &str) {
    if shared.containers.runtime.simulates_traffic() {
        let volumes = shared.containers.sandboxes.volumes.run(node, None);
        tokio::join!(cluster_view::receive_and_discard(&shared.client, node), volumes);
    }
}

/// The image of a simulated container. By this point, a real node has requested the Pod's token and recorded an Event.
pub async fn obtain_image(shared: &Shared, pod: &Pod, container: &Container) -> Result<Image, Refused> {
    if shared.containers.runtime.simulates_traffic() {
        let request = token::request(pod, &ServiceAccountTokenProjection::default());
        // Boxed, so that it does not enlarge every worker.
        Box::pin(shared.client.create_token(pod.namespace(), &spec(pod).service_account_name, request))
            .await
            .map_err(|error| Refused { reason: "FailedMount", message: error.to_string(), again: TOKEN_RETRY })?;
        let message = format!("Container image {:?} already present on machine", container.image);
        shared.teller.image(pod, container, Event { is_warning: false, reason: "Pulled", message });
    }
    Ok(Image::default())
}
