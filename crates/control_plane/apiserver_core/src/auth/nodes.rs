//! What an agent may do: see and report what is its node's (node authorizer and node restriction in one).

use api::kind::{self, Objects};
use proto::core_v1::{Event, LocalObjectReference, Pod, Volume};

use super::authorizer::Reach;
use super::{Deed, NODES, OWN_GROUP, SIMULATED_NODES};
use crate::model::context::Identity;
use crate::model::resource::Target;
use crate::storage::cache::{CachedObject, Caches};

/// For whom an agent speaks.
#[derive(Clone, Copy, Debug)]
pub(super) enum Agent<'a> {
    /// For the node of this name.
    Of(&'a str),
    /// For all simulated nodes.
    Simulated,
}

impl<'a> Agent<'a> {
    /// `None` for who is no agent.
    pub fn of(identity: &'a Identity) -> Option<Self> {
        if identity.in_group(NODES) {
            return identity.node().map(Agent::Of);
        }
        identity.in_group(SIMULATED_NODES).then_some(Agent::Simulated)
    }

    /// Whether an object with the node's name is the agent's. One that is not known yet is asked about again.
    fn reach(self, name: Option<&str>) -> Option<Reach> {
        match (self, name) {
            (Agent::Simulated, _) => Some(Reach::All),
            (Agent::Of(_), None | Some("")) => Some(Reach::Own),
            (Agent::Of(node), Some(name)) => (name == node).then_some(Reach::All),
        }
    }
}

/// How far an agent may do this; `None`: not at all. Each kind says what agents may do with it.
pub(super) fn may(agent: Agent<'_>, deed: &Deed<'_>) -> Option<Reach> {
    if deed.group == OWN_GROUP {
        return match (deed.resource, deed.subresource) {
            ("commits", "") => Some(Reach::All),
            // Only before the body is read. The file service then checks the Pod that the request names.
            (api::files::RESOURCE, "") if deed.namespace.is_none() && matches!(agent, Agent::Of(_)) => {
                matches!(deed.verb, "get" | "create").then_some(Reach::Own)
            }
            ("agents" | "networkviews", "") => agent.reach(deed.name),
            _ => None,
        };
    }
    let mut kinds = kind::ALL.iter().copied().chain([&kind::EVENT_V1]);
    let kind = kinds.find(|kind| kind.resource == deed.resource && kind.group == deed.group)?;
    let mut rights = kind.agents.iter().filter(|right| right.subresource == deed.subresource);
    match rights.find(|right| right.verbs.contains(&deed.verb))?.objects {
        Objects::All => Some(Reach::All),
        Objects::OfNode => Some(Reach::Own),
        // A list over all namespaces asks for more than this one.
        Objects::Named(namespace) if deed.namespace.is_none_or(|asked| asked == namespace) => agent.reach(deed.name),
        Objects::Named(_) => None,
    }
}

/// Whether an object, as it is stored, is the agent's.
pub(super) fn owns(caches: &Caches, agent: Agent<'_>, target: Target<'_>, stored: Option<&CachedObject>) -> bool {
    let info = target.resource.info;
    match (info.resource, agent) {
        ("pods", Agent::Of(node)) => stored.is_some_and(|pod| pod.field("spec.nodeName") == node),
        ("pods", Agent::Simulated) => stored.is_some_and(|pod| !pod.field("spec.nodeName").is_empty()),
        ("events", Agent::Of(node)) => stored.is_some_and(|event| told_by(event) == Some(node.to_string())),
        ("events", Agent::Simulated) => true,
        ("configmaps" | "secrets", Agent::Of(node)) => {
            referenced(caches, node, info.resource, target.namespace, target.name)
        }
        ("configmaps", Agent::Simulated) => true,
        ("persistentvolumeclaims", Agent::Of(node)) => {
            crate::storage::node_volumes::needs_claim(caches, node, target.namespace, target.name)
        }
        ("persistentvolumes", Agent::Of(node)) => crate::storage::node_volumes::needs_volume(caches, node, stored),
        ("serviceaccounts", Agent::Of(node)) => {
            caches
                .kind(crate::model::resource::pods())
                .any_on_node(node, target.namespace, |pod| pod.field("spec.serviceAccountName") == target.name)
        }
        _ => false,
    }
}

/// Whether all objects are the agent's that a list or watch selects; `exact` is the value that it fixes a field to.
pub(super) fn owns_all<'a>(
    agent: Agent<'_>,
    target: Target<'_>,
    exact: impl Fn(&'static str) -> Option<&'a str>,
) -> bool {
    let Agent::Of(node) = agent else { return matches!(target.resource.info.resource, "pods" | "nodes" | "leases") };
    match target.resource.info.resource {
        "pods" => exact("spec.nodeName") == Some(node),
        "persistentvolumes" => exact(api::volumes::DELETION_NODE_FIELD) == Some(node),
        "nodes" | "leases" => exact("metadata.name") == Some(node),
        _ => false,
    }
}

/// The host that an event names as its source.
fn told_by(event: &CachedObject) -> Option<String> {
    let source = event.decode().downcast_ref::<Event>()?.source.clone()?;
    Some(source.host)
}

/// Whether a Pod of this node in that namespace needs the ConfigMap or Secret.
fn referenced(caches: &Caches, node: &str, resource: &str, namespace: &str, name: &str) -> bool {
    let pods = caches.kind(crate::model::resource::pods());
    pods.any_on_node(node, namespace, |object| {
        object.decode().downcast_ref::<Pod>().is_some_and(|pod| names(pod, resource, name))
    })
}

fn names(pod: &Pod, resource: &str, name: &str) -> bool {
    let Some(spec) = &pod.spec else { return false };
    let is = |reference: Option<&str>| reference == Some(name);
    let secret = resource == "secrets";
    let ephemeral: Vec<_> = api::ephemeral_containers::containers(spec).collect();
    let containers = spec.containers.iter().chain(&spec.init_containers).chain(&ephemeral);
    let in_containers = containers.into_iter().any(|container| {
        let from_env = container.env.iter().filter_map(|env| env.value_from.as_ref()).any(|source| {
            let secret_key = source.secret_key_ref.as_ref().and_then(|key| key.local_object_reference.as_ref());
            let map_key = source.config_map_key_ref.as_ref().and_then(|key| key.local_object_reference.as_ref());
            is((if secret { secret_key } else { map_key }).map(|reference| reference.name.as_str()))
        });
        let env_from = container.env_from.iter().any(|source| {
            let secret_ref = source.secret_ref.as_ref().and_then(|source| source.local_object_reference.as_ref());
            let map_ref = source.config_map_ref.as_ref().and_then(|source| source.local_object_reference.as_ref());
            is((if secret { secret_ref } else { map_ref }).map(|reference| reference.name.as_str()))
        });
        from_env || env_from
    });
    let pulls = secret && spec.image_pull_secrets.iter().any(|reference| reference.name == name);
    in_containers || pulls || spec.volumes.iter().any(|volume| mounts(volume, secret, name))
}

fn mounts(volume: &Volume, secret: bool, name: &str) -> bool {
    let Some(source) = &volume.volume_source else { return false };
    let is = |reference: Option<&LocalObjectReference>| reference.is_some_and(|reference| reference.name == name);
    let mut projected = source.projected.iter().flat_map(|projected| &projected.sources);
    if secret {
        return source.secret.as_ref().is_some_and(|secret| secret.secret_name == name)
            || projected.filter_map(|one| one.secret.as_ref()).any(|one| is(one.local_object_reference.as_ref()));
    }
    source.config_map.as_ref().is_some_and(|map| is(map.local_object_reference.as_ref()))
        || projected.any(|one| one.config_map.as_ref().is_some_and(|map| is(map.local_object_reference.as_ref())))
}

#[cfg(test)]
mod tests {
    use proto::core_v1::{
        ConfigMapProjection, PodSpec, ProjectedVolumeSource, SecretProjection, VolumeProjection, VolumeSource,
    };

    use super::*;

    #[test]
    fn a_projected_volume_names_what_it_is_made_of() {
        let named = |name: &str| Some(LocalObjectReference { name: name.into() });
        let secret = SecretProjection { local_object_reference: named("s"), ..SecretProjection::default() };
        let map = ConfigMapProjection { local_object_reference: named("m"), ..ConfigMapProjection::default() };
        let sources = vec![
            VolumeProjection { secret: Some(secret), ..VolumeProjection::default() },
            VolumeProjection { config_map: Some(map), ..VolumeProjection::default() },
        ];
        let projected = ProjectedVolumeSource { sources, ..ProjectedVolumeSource::default() };
        let source = VolumeSource { projected: Some(projected), ..VolumeSource::default() };
        let volumes = vec![Volume { name: "v".into(), volume_source: Some(source) }];
        let pod = Pod { spec: Some(PodSpec { volumes, ..PodSpec::default() }), ..Pod::default() };
        assert!(names(&pod, "secrets", "s") && names(&pod, "configmaps", "m"));
        assert!(!names(&pod, "secrets", "m") && !names(&pod, "configmaps", "s"));
    }
}
