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
    /// 422 for a field and 403 for a kind above the cluster version; 403 for a Pod on a node that is outdated or lacks a feature.
    pub(super) fn require_supported(&self, ask: &Ask<'_>, object: &dyn Object) -> Result<(), StatusError> {
        if matches!(ask, Ask::Delete { .. }) {
            return Ok(());
        }
        require_version(object, version::current(&self.caches))?;
        let assigns = matches!(ask, Ask::Create { .. } | Ask::Update { part: Part::Binding, .. });
        object.downcast_ref::<Pod>().filter(|_| assigns).map_or(Ok(()), |pod| self.require_node_features(pod))
    }

    /// Causes only repeat their messages, so a status is stored with fewer of them rather than rejected.
    pub(super) fn limit_causes(&self, object: &mut dyn Object) {
        if let Some(pod) = object.downcast_mut::<Pod>() {
            if let Some(status) = &mut pod.status {
                cause::limit_in_pod(status);
                status.devices.truncate(api::devices::LISTED_MAX);
            }
        } else if let Some(job) = object.downcast_mut::<Job>() {
            job.status.iter_mut().for_each(cause::limit_in_job);
        }
    }

    /// The scheduler checks the same, but `spec.nodeName` and other schedulers bypass it.
    fn require_node_features(&self, pod: &Pod) -> Result<(), StatusError> {
        let Some(spec) = pod.spec.as_ref().filter(|spec| !spec.node_name.is_empty()) else { return Ok(()) };
        let name = &spec.node_name;
        let node = self.cached(Target { resource: resource::resource_of::<Node>(), namespace: "", name });
        let required = node_features::required(spec);
        let problem = if node.as_ref().is_some_and(|node| node.is_outdated_node) {
            format!("has an agent older than {}", proto::BASELINE_RELEASE)
        } else if required.is_empty() {
            return Ok(());
        } else {
            let status = node.and_then(|node| node.decode().downcast::<Node>()?.status).unwrap_or_default();
            let Some(feature) = node_features::missing(required, &status.declared_features) else { return Ok(()) };
            format!("does not declare the feature {feature}")
        };
        let meta = Object::metadata(pod);
        let pod_name = if meta.generate_name.is_empty() { &meta.name } else { &meta.generate_name };
        let cause = format!("node {name} {problem}; upgrade its agent or choose another node");
        Err(status::forbidden(resource::pods().info, pod_name, &cause))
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
        "requires cluster version {}, but the cluster is at version {version}; upgrade every server, without \
         --max-cluster-version",
        found.since
    );
    if found.path.is_empty() {
        return Err(status::forbidden(info, name, &format!("this kind {cause}")));
    }
    Err(status::invalid(info, name, &[Error::forbidden(&Path::new(&found.path), &cause)]))
}
