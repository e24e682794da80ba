//! What an agent may not write, though the object is its own. It could make itself more than its node: draw other Pods to it by
//! labels, or lift a taint.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::status::{self, StatusError};
use apiserver_core::auth::is_agent;
use apiserver_core::model::context::Identity;
use apiserver_core::model::object::Object;
use apiserver_core::model::resource::Target;
use apiserver_core::storage::cache::CachedObject;
use proto::authentication_v1::BoundObjectReference;
use proto::core_v1::Node;

/// The labels that an agent says of its node.
const LABELS: [&str; 3] = ["kubernetes.io/arch", "kubernetes.io/hostname", "kubernetes.io/os"];

/// Bytes of an event that an agent tells. Its messages are a line long.
const EVENT_MAX: usize = 4096;

/// Whether an agent may create this object.
///
/// # Errors
/// 403, 409 for the Node of a joined agent, 413 for a large event.
pub(super) fn require_created(identity: &Identity, new: &dyn Object) -> Result<(), StatusError> {
    // Joining created this Node. If it is gone, the credential is revoked, and must not bring it back through a lagging cache.
    if is_agent(identity) && !identity.uid.is_empty() && new.downcast_ref::<Node>().is_some() {
        return Err(status::already_exists(new.kind(), &new.metadata().name));
    }
    let nothing = Node::default();
    require_changed(identity, new, &nothing)
}

/// Whether an agent may make `new` of `old`.
///
/// # Errors
/// 403, 413 for a large event.
pub(super) fn require_changed(identity: &Identity, new: &dyn Object, old: &dyn Object) -> Result<(), StatusError> {
    if !is_agent(identity) {
        return Ok(());
    }
    if new.kind().kind == "Event" && new.encode().len() > EVENT_MAX {
        return Err(status::request_entity_too_large(format!(
            "an event from an agent may not be larger than {EVENT_MAX} bytes"
        )));
    }
    let (Some(node), Some(before)) = (new.downcast_ref::<Node>(), old.downcast_ref::<Node>()) else { return Ok(()) };
    let refuse = |why: &str| Err(status::forbidden(new.kind(), &new.metadata().name, why));
    let mut spec = node.spec.clone().unwrap_or_default();
    // It may disable more of its devices, which it could withhold anyway, but enable none.
    spec.disabled_devices.truncate(api::devices::disabled(before).len());
    if spec != before.spec.clone().unwrap_or_default() {
        return refuse("an agent may not change the spec of its node");
    }
    let (meta, was) = (new.metadata(), old.metadata());
    if meta.owner_references != was.owner_references {
        return refuse("an agent may not change the ownerReferences of its node");
    }
    let hostname = meta.labels.get("kubernetes.io/hostname");
    if hostname.is_some_and(|hostname| *hostname != meta.name) {
        return refuse("the label kubernetes.io/hostname must equal the node name");
    }
    match changed(&meta.labels, &was.labels) {
        Some(label) => refuse(&format!("is not allowed to modify labels: {label}")),
        None => Ok(()),
    }
}

/// A label that differs and is not an agent's to say.
fn changed<'a>(new: &'a BTreeMap<String, String>, old: &'a BTreeMap<String, String>) -> Option<&'a str> {
    let names = new.keys().chain(old.keys()).map(String::as_str);
    { names }.find(|name| !LABELS.contains(name) && new.get(*name) != old.get(*name))
}

/// Whether an agent may have a token for `account` that is bound to this. `pod` finds a Pod of the account's namespace.
///
/// # Errors
/// 403 in Kubernetes' words: an agent speaks for nobody but the Pods of its node. Of others it learns nothing.
pub(super) fn require_bound(
    identity: &Identity,
    account: Target<'_>,
    bound: Option<&BoundObjectReference>,
    pod: impl Fn(&str) -> Option<Arc<CachedObject>>,
) -> Result<(), StatusError> {
    if !is_agent(identity) {
        return Ok(());
    }
    let runs_here = |name: &str| pod(name).is_some_and(|pod| Some(pod.field("spec.nodeName")) == identity.node());
    let why = match bound.filter(|bound| bound.kind == "Pod") {
        None => "node requested token not bound to a pod",
        Some(bound) if bound.u_id.is_empty() => "node requested token with a pod binding without a uid",
        Some(bound) if !runs_here(&bound.name) => "node requested token bound to a pod scheduled on a different node",
        Some(_) => return Ok(()),
    };
    Err(status::forbidden(account.resource.info, account.name, why))
}

#[cfg(test)]
mod tests {
    use apiserver_core::auth::NODES;
    use proto::core_v1::{Event, NodeSpec};
    use proto::meta_v1::ObjectMeta;

    use super::*;

    fn node(labels: &[(&str, &str)]) -> Node {
        let labels = labels.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
        Node { metadata: Some(ObjectMeta { name: "n1".into(), labels, ..ObjectMeta::default() }), ..Node::default() }
    }

    #[test]
    fn an_agent_says_what_its_node_is_and_no_more() {
        let agent = Identity { name: "system:node:n1".into(), groups: vec![NODES.into()], ..Identity::default() };
        let code =
            |new: &dyn Object, old: &dyn Object| require_changed(&agent, new, old).err().map(|error| error.code());
        let labelled = node(&[("pool", "a"), ("kubernetes.io/os", "linux")]);
        assert_eq!(code(&node(&[("pool", "a")]), &labelled), None);
        assert_eq!(code(&node(&[("pool", "b")]), &labelled), Some(403));
        assert_eq!(code(&node(&[]), &labelled), Some(403), "taking one away");
        assert_eq!(code(&node(&[("kubernetes.io/hostname", "n1")]), &node(&[])), None);
        assert_eq!(
            code(&node(&[("kubernetes.io/hostname", "n2")]), &node(&[])),
            Some(403),
            "another's Pods come to it"
        );
        let open = Node { spec: Some(NodeSpec { unschedulable: true, ..NodeSpec::default() }), ..node(&[]) };
        assert_eq!(code(&node(&[]), &open), Some(403));
        let mut planned = node(&[]);
        api::maintenance::cordon(&mut planned, None, Some(Default::default()));
        assert_eq!(code(&node(&[]), &planned), Some(403), "cancelling a planned cordon");
        let without = |device: &str| Node {
            spec: Some(NodeSpec { disabled_devices: vec![device.into()], ..NodeSpec::default() }),
            ..node(&[])
        };
        assert_eq!(code(&without("a/b=0"), &node(&[])), None);
        assert_eq!(code(&node(&[]), &without("a/b=0")), Some(403), "enabling a device");
        assert_eq!(code(&without("a/b=1"), &without("a/b=0")), Some(403));
        assert_eq!(require_created(&agent, &labelled).expect_err("a pool").code(), 403);
        assert!(require_changed(&Identity::internal(), &node(&[("pool", "b")]), &labelled).is_ok());
        let event = |length| Event { message: "x".repeat(length), ..Event::default() };
        assert_eq!((code(&event(1000), &event(1)), code(&event(5000), &event(1))), (None, Some(413)));
    }
}
