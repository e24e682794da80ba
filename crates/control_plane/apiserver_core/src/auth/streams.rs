//! The permissions that an open stream depends on: a watch, a followed log, or an exec, attach or port-forward session.
//!
//! The authorizer notes them in a task-local while the request's handler runs, so no handler can forget to.

use std::cell::RefCell;

use api::status::StatusError;

use super::authorizer::Reach;
use super::{Authorizer, Deed};
use crate::model::context::Identity;

tokio::task_local! {
    static NOTED: RefCell<Permissions>;
}

/// A [`Deed`] that outlives its request, and how far it was allowed.
#[derive(Clone)]
struct Permission {
    verb: String,
    group: String,
    resource: String,
    subresource: String,
    namespace: Option<String>,
    name: Option<String>,
    reach: Reach,
}

/// What must stay allowed for a stream to go on. Empty if no role can take it away.
#[derive(Clone, Default)]
pub struct Permissions(Vec<(Authorizer, Identity, Permission)>);

impl Permissions {
    /// Runs a request's handler, and returns what it was allowed to keep open.
    pub async fn collect<T>(handler: impl Future<Output = T>) -> (T, Permissions) {
        NOTED.scope(RefCell::default(), async { (handler.await, NOTED.with(RefCell::take)) }).await
    }

    /// What has been noted for the current request so far.
    pub fn current() -> Permissions {
        NOTED.try_with(|noted| noted.borrow().clone()).unwrap_or_default()
    }

    /// Notes an allowed request, if it is one that stays open.
    pub(super) fn note(authorizer: &Authorizer, identity: &Identity, deed: &Deed<'_>, reach: Reach) {
        let stays_open = deed.verb == "watch"
            || matches!(
                (deed.resource, deed.subresource),
                ("pods", "log" | "exec" | "attach" | "portforward" | "peers") | ("agents", "")
            );
        if !stays_open {
            return;
        }
        let permission = Permission {
            verb: deed.verb.to_owned(),
            group: deed.group.to_owned(),
            resource: deed.resource.to_owned(),
            subresource: deed.subresource.to_owned(),
            namespace: deed.namespace.map(str::to_owned),
            name: deed.name.map(str::to_owned),
            reach,
        };
        // There is no task-local when the server acts by itself, or while a stream is rechecked.
        NOTED.try_with(|noted| noted.borrow_mut().0.push((authorizer.clone(), identity.clone(), permission))).ok();
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Authorizes everything again, the most specific request first.
    ///
    /// # Errors
    /// The 403 that the request would get now.
    pub fn check(&self) -> Result<(), StatusError> {
        self.0.iter().rev().try_for_each(|(authorizer, identity, permission)| {
            let Permission { verb, group, resource, subresource, namespace, name, reach } = permission;
            let (namespace, name) = (namespace.as_deref(), name.as_deref());
            authorizer.require_still(identity, &Deed { verb, group, resource, subresource, namespace, name }, *reach)
        })
    }

    /// Returns once a permission has been removed.
    pub async fn removed(self) -> StatusError {
        if let Some((authorizer, identity, _)) = self.0.first() {
            let mut changes = authorizer.index().subscribe();
            loop {
                if let Err(error) = self.check() {
                    return error;
                }
                tokio::select! {
                    biased;
                    changed = changes.changed() => if changed.is_err() { break },
                    // A block of the impersonated user changes no role.
                    () = tokio::time::sleep(std::time::Duration::from_secs(5)), if identity.impersonation.is_some() => {}
                }
            }
        }
        std::future::pending().await
    }
}
