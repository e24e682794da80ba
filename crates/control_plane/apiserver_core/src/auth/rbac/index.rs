//! Keeps a [`Policy`] equal to the roles and bindings in the watch cache.
//!
//! Every read first applies the changes that the cache has received, so a decision is never older than the cache. Only whole
//! revisions are applied: a Commit that replaces one binding by another leaves no gap.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use proto::rbac_v1::{ClusterRole, ClusterRoleBinding, Role, RoleBinding, RoleRef, Subject};
use tokio::sync::watch;

use super::policy::{Binding, Policy};
use crate::model::resource::{Resource, resource_of};
use crate::storage::cache::{CachedObject, Caches, Since};

/// The pause between two rounds of rechecking open streams, which bounds that work while many bindings are written.
const ANNOUNCE_EVERY: Duration = Duration::from_millis(100);

/// Roles come first: they are cheaper to add while no binding refers to them.
fn resources() -> [&'static Resource; 4] {
    [
        resource_of::<ClusterRole>(),
        resource_of::<Role>(),
        resource_of::<ClusterRoleBinding>(),
        resource_of::<RoleBinding>(),
    ]
}

/// The policy of one API server.
pub struct Index {
    caches: Arc<Caches>,
    /// The revision of each kind's last change.
    changes: [watch::Receiver<i64>; 4],
    state: RwLock<State>,
    announced: watch::Sender<()>,
}

#[derive(Default)]
struct State {
    policy: Policy,
    /// The policy has all changes up to this one; 0 if it may lack some.
    last_change: i64,
    cursors: [Cursor; 4],
}

/// How far the changes of one kind have been applied.
#[derive(Clone, Copy, Default)]
struct Cursor {
    revision: i64,
    epoch: u64,
}

impl Index {
    pub fn new(caches: Arc<Caches>) -> Self {
        let changes = resources().map(|resource| caches.kind(resource).subscribe());
        Index { caches, changes, state: RwLock::default(), announced: watch::Sender::new(()) }
    }

    /// Whether the stored roles and bindings have been read. Until then the policy is empty.
    pub fn is_loaded(&self) -> bool {
        self.caches.ready()
    }

    /// The current policy. Do not call this again while the guard is held.
    pub fn policy(&self) -> impl std::ops::Deref<Target = Policy> {
        let mut state = self.state.read();
        if state.last_change != self.last_change() {
            drop(state);
            let mut writing = self.state.write();
            self.catch_up(&mut writing);
            state = RwLockWriteGuard::downgrade(writing);
        }
        RwLockReadGuard::map(state, |state| &state.policy)
    }

    /// Wakes soon after roles or bindings have changed.
    pub fn subscribe(&self) -> watch::Receiver<()> {
        self.announced.subscribe()
    }

    /// Applies changes as they come, so that requests seldom have to, and announces them.
    pub async fn follow(self: Arc<Self>) {
        let mut changes = self.changes.clone();
        loop {
            changes.iter_mut().for_each(watch::Receiver::mark_unchanged);
            // A timeout only delays the change until the next request applies it.
            self.caches.reached(self.last_change()).await.ok();
            let index = self.clone();
            // The first load of 50,000 bindings takes too long for an async task.
            if let Err(error) = threads::blocking(move || drop(index.policy())).await {
                tracing::error!(%error, "cannot update the RBAC index");
            }
            self.announced.send_replace(());
            tokio::time::sleep(ANNOUNCE_EVERY).await;
            let waiting = changes.iter_mut().map(|changes| Box::pin(changes.changed()));
            if futures::future::select_all(waiting).await.0.is_err() {
                return;
            }
        }
    }

    fn last_change(&self) -> i64 {
        self.changes.iter().map(|changed| *changed.borrow()).max().unwrap_or_default()
    }

    fn catch_up(&self, state: &mut State) {
        // In this order: every kind has received `complete`, so the changes up to it are all visible below.
        let (complete, last_change) = (self.caches.revision(), self.last_change());
        if complete == 0 {
            return;
        }
        if !self.apply_changes(state, complete) {
            self.reload(state, complete);
        }
        state.last_change = if last_change <= complete { last_change } else { 0 };
    }

    /// Returns false if the cache no longer has the changes.
    fn apply_changes(&self, state: &mut State, complete: i64) -> bool {
        for (resource, cursor) in resources().into_iter().zip(&mut state.cursors) {
            let Since::Batches(batches) = self.caches.kind(resource).since(cursor.revision, cursor.epoch) else {
                return false;
            };
            for batch in batches.iter().take_while(|batch| batch.revision <= complete) {
                for step in &batch.changes {
                    match (&step.before, &step.after) {
                        (_, Some(object)) => apply(&mut state.policy, object, true),
                        (Some(object), None) => apply(&mut state.policy, object, false),
                        (None, None) => {}
                    }
                }
                cursor.revision = batch.revision;
            }
        }
        true
    }

    fn reload(&self, state: &mut State, complete: i64) {
        state.policy = Policy::default();
        for (resource, cursor) in resources().into_iter().zip(&mut state.cursors) {
            let cache = self.caches.kind(resource);
            let epoch = cache.epoch();
            let view = cache.view("", complete);
            view.objects.iter().for_each(|object| apply(&mut state.policy, object, true));
            *cursor = Cursor { revision: view.revision, epoch };
        }
    }
}

/// Puts a role or binding into the policy or, unless it `exists`, takes it out.
fn apply(policy: &mut Policy, cached: &CachedObject, exists: bool) {
    let (namespace, name) = (cached.namespace(), cached.name());
    let binding = |role: &mut Option<RoleRef>, subjects: &mut Vec<Subject>| {
        let (role, subjects) = (role.take().unwrap_or_default(), std::mem::take(subjects));
        exists.then(|| Binding { namespace: namespace.to_owned(), name: name.to_owned(), role, subjects })
    };
    let mut object = cached.decode();
    if let Some(role) = object.downcast_mut::<Role>() {
        policy.set_role(namespace, name, exists.then(|| std::mem::take(&mut role.rules)));
    } else if let Some(role) = object.downcast_mut::<ClusterRole>() {
        policy.set_role(namespace, name, exists.then(|| std::mem::take(&mut role.rules)));
    } else if let Some(stored) = object.downcast_mut::<RoleBinding>() {
        policy.set_binding(namespace, name, binding(&mut stored.role_ref, &mut stored.subjects));
    } else if let Some(stored) = object.downcast_mut::<ClusterRoleBinding>() {
        policy.set_binding(namespace, name, binding(&mut stored.role_ref, &mut stored.subjects));
    }
}
