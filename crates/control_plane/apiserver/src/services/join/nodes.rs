//! A node joins: the server creates its Node and issues a certificate that is bound to the Node's uid.

use api::field::quote;
use api::names;
use api::status::{self, StatusError};
use apiserver_core::auth::{Certificate, revocation};
use apiserver_core::model::object::AnyObject;
use apiserver_core::model::resource::{Part, Target};
use pki::join_token::Kind;
use proto::core_v1::Node;
use proto::raftsman_v1::{CheckNodeRequest, JoinNodeRequest, JoinNodeResponse};

use super::record::{JoinToken, Reservation};
use super::{Joins, failpoint, taint, taken};
use crate::registry::WriteOptions;

/// The hash of the public key with which the node joined. The holder of that key may join under this name again.
const JOIN_KEY: &str = "raftsman.io/join-key";
/// The labels that come from the machine and not from its token.
pub(super) const OWN_LABELS: [&str; 3] = ["kubernetes.io/hostname", "kubernetes.io/os", "kubernetes.io/arch"];

/// A request whose token is authenticated.
struct Applicant<'a> {
    name: &'a str,
    key_hash: String,
    token: &'a JoinToken,
    request: &'a JoinNodeRequest,
}

impl Joins {
    pub(crate) async fn join_node(&self, request: &JoinNodeRequest) -> Result<JoinNodeResponse, StatusError> {
        let keyring = self.keyring()?;
        let token = self.authenticate(&request.token, Kind::Agent).await?;
        let name = choose_name(request, &token)?;
        apiserver_core::auth::audit::name(name);
        let key_hash = pki::csr_key_hash(&request.csr).map_err(|error| status::bad_request(error.to_string()))?;
        let applicant = Applicant { name, key_hash: hex::encode(key_hash), token: &token, request };
        let uid = self.register(&applicant).await?;
        failpoint("join-node-registered");
        // Before the certificate exists. Otherwise its holder could return on the same use after the Node is deleted.
        self.settle(&token.id, &applicant.key_hash).await?;
        failpoint("join-node-settled");
        let certificate =
            keyring.issue_node(&request.csr, name, &uid, self.registry.now()).map_err(status::internal_error)?;
        if let Some(issued) = Certificate::from_pem(certificate.as_bytes()) {
            apiserver_core::auth::audit::issued(&issued.identity.proof.id);
        }
        tracing::info!(node = name, token = token.id, "a node has joined");
        Ok(JoinNodeResponse { name: name.to_owned(), certificate, ca_bundle: keyring.api.bundle() })
    }

    pub(crate) async fn is_registered(&self, request: &CheckNodeRequest) -> Result<bool, StatusError> {
        self.registry.caches.consistent().await?;
        Ok(self.registry.cached(self.target(&request.name)).is_some_and(|node| node.uid() == request.uid))
    }

    /// Returns the uid of the applicant's Node, which it creates or takes over if necessary.
    async fn register(&self, applicant: &Applicant<'_>) -> Result<String, StatusError> {
        let Applicant { name, key_hash, token, .. } = applicant;
        let existing = self.registry.cached(self.target(name)).map(|node| node.decode());
        if let Some(node) = &existing {
            let is_revoked =
                || revocation::affects(&self.registry.caches, &format!("system:node:{name}"), token.created);
            if node.metadata().annotations.get(JOIN_KEY) == Some(key_hash) && !is_revoked() {
                return Ok(node.metadata().uid.clone());
            }
            if token.node_name.is_none() && !token.is_used_up() {
                return Err(name_taken(name));
            }
            if token.node_name.is_none() {
                return Err(super::tokens::used_up(token));
            }
        }
        self.reserve(&token.id, Reservation { holder: key_hash.clone(), ..Reservation::default() }).await?;
        failpoint("join-node-reserved");
        match self.write_node(applicant, existing.is_some()).await {
            // After these codes the Node may exist, and a repeated request finds it.
            Err(error) if !matches!(error.code(), 503 | 504) => {
                self.release(&token.id, key_hash).await;
                Err(if error.is_already_exists() { name_taken(name) } else { error })
            }
            result => result,
        }
    }

    async fn write_node(&self, applicant: &Applicant<'_>, exists: bool) -> Result<String, StatusError> {
        let (registry, target) = (&self.registry, self.target(applicant.name));
        let ctx = registry.internal_context();
        let options = WriteOptions::default();
        let write = async {
            if !exists {
                let node = Box::new(applicant.apply_to(Node::default()));
                return registry.create(&ctx, registry.permit(&ctx, "create", target, "")?, node, &options).await;
            }
            let modify = |old: &AnyObject| -> Result<AnyObject, StatusError> {
                Ok(Box::new(applicant.apply_to(old.downcast_ref::<Node>().cloned().unwrap_or_default())))
            };
            let permit = registry.permit(&ctx, "update", target, "")?;
            registry.update(&ctx, permit, Part::Main, Box::new(modify), &options).await
        };
        Ok(write.await?.object.metadata().uid.clone())
    }

    fn target<'a>(&self, name: &'a str) -> Target<'a> {
        let resource = self.registry.resource("", "v1", "nodes").expect("Nodes are always served");
        Target { resource, namespace: "", name }
    }
}

impl Applicant<'_> {
    fn apply_to(&self, mut node: Node) -> Node {
        let meta = node.metadata.get_or_insert_default();
        meta.name = self.name.to_owned();
        meta.annotations.insert(JOIN_KEY.to_owned(), self.key_hash.clone());
        let own = OWN_LABELS.into_iter().zip([self.name, &self.request.os, &self.request.arch]);
        meta.labels.extend(own.map(|(key, value)| (key.to_owned(), value.to_owned())));
        meta.labels.extend(self.token.labels.clone());
        let taints = &mut node.spec.get_or_insert_default().taints;
        // They were validated when the token was created.
        for new in self.token.taints.iter().filter_map(|text| taint::parse(text).ok()) {
            taints.retain(|old| !taint::collide(old, &new));
            taints.push(new);
        }
        node
    }
}

fn choose_name<'a>(request: &'a JoinNodeRequest, token: &'a JoinToken) -> Result<&'a str, StatusError> {
    match &token.node_name {
        Some(name) if request.name_is_default || *name == request.name => Ok(name),
        Some(name) => {
            let message = format!("join token {} is only for node {name}, not for {}", token.id, quote(&request.name));
            Err(status::failure(403, "Forbidden", message))
        }
        None => validate_name(&request.name).map(|()| request.name.as_str()),
    }
}

/// The name is also the value of the label `kubernetes.io/hostname`.
pub(super) fn validate_name(name: &str) -> Result<(), StatusError> {
    match names::dns_subdomain(name).into_iter().chain(names::label_value(name)).next() {
        Some(problem) => Err(status::bad_request(format!("invalid node name {}: {problem}", quote(name)))),
        None => Ok(()),
    }
}

fn name_taken(name: &str) -> StatusError {
    taken(format!(
        "node {name} already exists; choose another --node-name, or, to replace that node, delete it (kubectl delete \
         node {name}) or use a token from `raftsman join-token create --node {name}`"
    ))
}
