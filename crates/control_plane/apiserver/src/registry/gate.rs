//! Version gating of writes: nothing is stored that another server would lose, and no Pod goes to an agent that is too old.

use api::field::{Error, Path};
use api::version::too_new;
use api::{cause, node_features, status};
use apiserver_core::model::object::Object;
use apiserver_core::model::resource::{self, Part, Target};
use apiserver_core::storage::version;
use proto::batch_v1::Job;
use proto::core_v1::{Node, Pod};

use super::{Ask, Registry, StatusError};

impl Registry {
    /// Checks the object that `ask` would store.
    ///
    /// # Errors
    /// 422 for a field and 403 for a kind above the cluster version; 403 for a Pod on a node that lacks a feature.
    pub(super) fn require_supported(&self, ask: &Ask<'_>, object: &dyn Object) -> Result<(), StatusError> {
        if matches!(ask, Ask::Delete { .. }) {
            return Ok(());
        }
        require_version(object, version::current(&self.caches))?;
        let assigns = matches!(ask, Ask::Create { .. } | Ask::Update { part: Part::Binding, .. });
        object.downcast_ref::<Pod>().filter(|_| assigns).map_or(Ok(()), |pod| self.require_node_features(pod))
    }

    /// Causes only repeat their messages, so a status is stored without them rather than rejected. Then schedulers and agents need
    /// not know the cluster version.
    pub(super) fn limit_causes(&self, object: &mut dyn Object) {
        let version = version::current(&self.caches);
        let bytes = if version >= cause::SINCE { cause::BYTES_MAX } else { 0 };
        if let Some(pod) = object.downcast_mut::<Pod>() {
            pod.status.iter_mut().for_each(|status| cause::limit_in_pod(status, bytes));
            // Agents report devices at any cluster version, too.
            let devices = if version >= api::node_health::SINCE { api::devices::LISTED_MAX } else { 0 };
            pod.status.iter_mut().for_each(|status| status.devices.truncate(devices));
            if version < api::requeue::SINCE {
                pod.status.iter_mut().for_each(|status| status.observed_ping.clear());
            }
        } else if let Some(job) = object.downcast_mut::<Job>() {
            job.status.iter_mut().for_each(|status| cause::limit_in_job(status, bytes));
        }
    }

    /// A new agent must be able to report during an upgrade. Its first report afterwards stores these fields.
    pub(super) fn limit_node_status(&self, object: &mut dyn Object) {
        let Some(status) = object.downcast_mut::<Node>().and_then(|node| node.status.as_mut()) else { return };
        let version = version::current(&self.caches);
        if version < api::devices::MESSAGE_SINCE {
            status.devices.iter_mut().for_each(|device| device.message.clear());
        }
        if version < api::maintenance::SINCE {
            status.expire_after_seconds = 0;
            (status.devices, status.recent_pods) = (Vec::new(), None);
        }
    }

    /// The scheduler checks the same, but `spec.nodeName` and other schedulers bypass it.
    fn require_node_features(&self, pod: &Pod) -> Result<(), StatusError> {
        let Some(spec) = pod.spec.as_ref().filter(|spec| !spec.node_name.is_empty()) else { return Ok(()) };
        let required = node_features::needed(spec);
        if required.is_empty() {
            return Ok(());
        }
        let resource = resource::find("", "v1", "nodes").expect("Nodes are served");
        let node = self.cached(Target { resource, namespace: "", name: &spec.node_name });
        let declared =
            node.and_then(|node| node.decode().downcast::<Node>()?.status).unwrap_or_default().declared_features;
        let Some(feature) = node_features::missing(&required, &declared) else { return Ok(()) };
        let meta = Object::metadata(pod);
        let name = if meta.generate_name.is_empty() { &meta.name } else { &meta.generate_name };
        let cause = format!(
            "node {} does not declare the feature {feature}; upgrade its agent or choose another node",
            spec.node_name
        );
        Err(status::forbidden(apiserver_core::model::resource::pods().info, name, &cause))
    }
}

fn require_version(object: &dyn Object, version: u32) -> Result<(), StatusError> {
    if version == proto::CLUSTER_VERSION {
        return Ok(());
    }
    if version > proto::CLUSTER_VERSION {
        return Err(status::service_unavailable(
            "this server does not support the cluster version and is shutting down",
        ));
    }
    let (info, name) = (object.kind(), &object.metadata().name);
    let root = format!("{}/{}", info.api_version(), info.kind);
    let schema = proto::schema::messages().iter().find(|message| message.root == root);
    let schema = schema.ok_or_else(|| status::internal_error(format!("{root} has no schema")))?;
    let Some(found) = too_new(schema, &object.encode(), version) else { return Ok(()) };
    let cause = format!(
        "requires cluster version {0}, but the cluster is at version {version}; upgrade every server (on etcd, then start \
         one with --max-cluster-version {0})",
        found.since
    );
    if found.path.is_empty() {
        return Err(status::forbidden(info, name, &format!("this kind {cause}")));
    }
    Err(status::invalid(info, name, &[Error::forbidden(&Path::new(&found.path), &cause)]))
}
